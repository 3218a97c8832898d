//! Carries the packets between a driver and a node, in both processes.
//!
//! Each connection has two halves. The event loop holds the [`Socket`], and only fills its queue,
//! so it never waits for the network. A task runs the [`Transfer`], which reads and writes the
//! network and reports each [`SocketEvent`] to the event loop.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::timeout;

/// Path of the HTTP request that connects a node.
pub const CONNECT_PATH: &str = "/v1/exchange/connect";

/// The value of the header `Upgrade` with which a node asks for a stream of packets.
pub const PROTOCOL: &str = "leasehold-exchange";

/// Time to send the last bytes of a connection, and for the other process to close its side.
pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Bytes per read.
const READ_BUFFER_BYTES: usize = 64 * 1024;

/// Maximum number of reads that wait for the event loop to process them.
const MAX_PENDING_READS: usize = 4;

/// An event of a socket.
#[derive(Debug)]
pub enum SocketEvent {
    /// Bytes have arrived. Dropping the permit allows to read more.
    Received(Bytes, OwnedSemaphorePermit),
    /// This number of bytes was written.
    Sent(usize),
    /// The connection is closed.
    Closed,
}

/// The event loop's side of a socket. Dropping it closes the connection after all queued bytes are
/// written.
#[derive(Debug)]
pub struct Socket {
    queue: UnboundedSender<Vec<u8>>,
    queued_bytes: usize,
    _close_on_drop: oneshot::Sender<()>,
}

/// The network's side of a socket.
#[derive(Debug)]
pub struct Transfer {
    outgoing: UnboundedReceiver<Vec<u8>>,
    closed: oneshot::Receiver<()>,
}

impl Socket {
    /// Both sides of a socket for a new connection.
    pub fn new() -> (Self, Transfer) {
        let (queue, outgoing) = unbounded_channel();
        let (close_on_drop, closed) = oneshot::channel();
        let socket = Self {
            queue,
            queued_bytes: 0,
            _close_on_drop: close_on_drop,
        };
        (socket, Transfer { outgoing, closed })
    }

    /// Number of bytes that are not written yet.
    pub fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    /// Queues packets while there are some and fewer than `max_bytes` are queued. Returns whether
    /// there is room left.
    pub fn fill(
        &mut self,
        max_bytes: u64,
        mut next_packet: impl FnMut() -> Option<Vec<u8>>,
    ) -> bool {
        while (self.queued_bytes as u64) < max_bytes {
            let Some(bytes) = next_packet() else {
                return true;
            };
            self.queued_bytes += bytes.len();
            // If the connection is closed, `SocketEvent::Closed` follows.
            let _ = self.queue.send(bytes);
        }
        false
    }

    /// Handles [`SocketEvent::Sent`].
    pub fn on_sent(&mut self, bytes: usize) {
        self.queued_bytes = self.queued_bytes.saturating_sub(bytes);
    }
}

impl Transfer {
    /// Transfers bytes until the event loop or the other process closes the connection.
    pub async fn run(
        self,
        stream: impl AsyncRead + AsyncWrite,
        post: &(dyn Fn(SocketEvent) + Sync),
    ) {
        let (reader, writer) = tokio::io::split(stream);
        let mut transfer = pin!(async {
            tokio::try_join!(write(writer, self.outgoing, post), read(reader, post))
        });
        tokio::select! {
            _ = &mut transfer => {}
            // The event loop has dropped the socket. Go on for a short time, so that the queued
            // bytes are still sent and those on their way are still received.
            _ = self.closed => drop(timeout(CLOSE_TIMEOUT, transfer).await),
        }
        post(SocketEvent::Closed);
    }
}

async fn write(
    mut writer: impl AsyncWrite + Unpin,
    mut outgoing: UnboundedReceiver<Vec<u8>>,
    post: &(dyn Fn(SocketEvent) + Sync),
) -> io::Result<()> {
    while let Some(bytes) = outgoing.recv().await {
        writer.write_all(&bytes).await?;
        writer.flush().await?;
        post(SocketEvent::Sent(bytes.len()));
    }
    writer.shutdown().await
}

/// Posts the received bytes until the connection ends. It pauses while [`MAX_PENDING_READS`] reads
/// wait for the event loop, so that a fast sender can't fill the memory.
async fn read(
    mut reader: impl AsyncRead + Unpin,
    post: &(dyn Fn(SocketEvent) + Sync),
) -> io::Result<()> {
    let permits = Arc::new(Semaphore::new(MAX_PENDING_READS));
    let mut buffer = BytesMut::new();
    loop {
        buffer.reserve(READ_BUFFER_BYTES);
        if reader.read_buf(&mut buffer).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let permit = Arc::clone(&permits)
            .acquire_owned()
            .await
            .map_err(io::Error::other)?;
        post(SocketEvent::Received(buffer.split().freeze(), permit));
    }
}

/// Name of this machine.
#[cfg(unix)]
pub fn host_name() -> String {
    let system = rustix::system::uname();
    system.nodename().to_string_lossy().into_owned()
}

/// Name of this machine.
#[cfg(not(unix))]
pub fn host_name() -> String {
    std::env::var("COMPUTERNAME").unwrap_or_else(|_| "localhost".to_owned())
}

//! Transfers data between the socket of another process and the event loop.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Semaphore;
use tokio::sync::mpsc::Receiver;
use tokio::time::timeout;

use crate::daemon::commands::{Command, CommandQueue};
use crate::daemon::message_stream::{MessageReader, encode_messages};
use crate::daemon::sockets::{PeerKind, Socket, SocketData, SocketEvent};
use crate::exchange::endpoint::ConnectionId;

/// Bytes per read.
const READ_BUFFER_BYTES: usize = 64 * 1024;

/// Number of received parts that the event loop has not processed yet.
const MAX_PENDING_PARTS: usize = 4;

/// Maximum number of messages in a received part. The event loop handles a part at once.
const MAX_MESSAGES_PER_PART: usize = 64;

/// Maximum number of queued parts that are written at once.
const MAX_PARTS_PER_WRITE: usize = 1_024;

/// Time to send the last bytes of a connection, and for the other process to close its side.
pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Transfers data until the event loop or the other process closes the connection. `messages` decodes the data of
/// a driver or of the process of the nodes. `None` for a node: its packets are passed on unchanged. Returns why the
/// connection has ended.
pub async fn transfer(
    stream: impl AsyncRead + AsyncWrite,
    id: ConnectionId,
    peer: PeerKind,
    messages: Option<MessageReader>,
    commands: &CommandQueue,
) -> String {
    let (socket, outgoing, closed) = Socket::new();
    let connected = SocketEvent::Connected(peer, socket);
    commands.send(Command::Socket(id, connected));
    let (reader, writer) = tokio::io::split(stream);
    let write = write(writer, outgoing, commands, id);
    let read = read(reader, messages, commands, id);
    let mut transfer = pin!(async { tokio::try_join!(write, read) });
    let error = tokio::select! {
        result = &mut transfer => result.err(),
        _ = closed => {
            // Sends queued data and receives that on its way, which would otherwise be lost.
            let _ = timeout(CLOSE_TIMEOUT, transfer).await;
            None
        }
    };
    commands.send(Command::Socket(id, SocketEvent::Closed));
    error.map_or("closed by this process".to_owned(), |it| it.to_string())
}

/// Writes data of the event loop until it closes the connection.
async fn write(
    mut writer: impl AsyncWrite + Unpin,
    mut outgoing: Receiver<SocketData>,
    commands: &CommandQueue,
    id: ConnectionId,
) -> io::Result<()> {
    let mut parts = Vec::new();
    while outgoing.recv_many(&mut parts, MAX_PARTS_PER_WRITE).await > 0 {
        let mut messages = Vec::new();
        for part in parts.drain(..) {
            match part {
                SocketData::Packets(packets) => {
                    writer.write_all(&packets).await?;
                    commands.send(Command::Socket(id, SocketEvent::Sent(packets.len())));
                }
                SocketData::Messages(part) => messages.extend(part),
            }
        }
        if !messages.is_empty() {
            let messages = encode_messages(&messages).map_err(io::Error::other)?;
            writer.write_all(&messages).await?;
        }
        writer.flush().await?;
    }
    writer.shutdown().await
}

/// Reads data for the event loop. Pauses while it has not processed the last [`MAX_PENDING_PARTS`].
async fn read(
    mut reader: impl AsyncRead + Unpin,
    mut messages: Option<MessageReader>,
    commands: &CommandQueue,
    id: ConnectionId,
) -> io::Result<()> {
    let permits = Arc::new(Semaphore::new(MAX_PENDING_PARTS));
    let send = async |data| {
        let permit = Arc::clone(&permits).acquire_owned().await;
        let received = SocketEvent::Received(data, permit.map_err(io::Error::other)?);
        commands.send(Command::Socket(id, received));
        io::Result::Ok(())
    };
    let mut buffer = BytesMut::new();
    loop {
        if let Some(messages) = &mut messages {
            while let Some(part) =
                (messages.read(MAX_MESSAGES_PER_PART)).map_err(io::Error::other)?
            {
                send(SocketData::Messages(part)).await?;
            }
        }
        buffer.reserve(READ_BUFFER_BYTES);
        if reader.read_buf(&mut buffer).await? == 0 {
            return Err(io::Error::other("closed by the other process"));
        }
        let bytes = buffer.split().freeze();
        match &mut messages {
            Some(messages) => messages.feed(&bytes),
            None => send(SocketData::Packets(bytes)).await?,
        }
    }
}

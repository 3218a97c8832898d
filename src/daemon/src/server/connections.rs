//! Accepts the TCP connections of the HTTP server, and limits their number, buffers and time-outs.
//! It also runs the TLS handshakes.
//!
//! Each connection takes one of a fixed number of *slots*. When all slots are taken, a new
//! connection replaces an existing one. Idle connections, half-sent requests and clients that never
//! read therefore cannot keep others out.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::future::pending;
use std::io;
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::HeaderName;
use axum::http::header::CONNECTION;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use leasehold_embed::BoxFuture;
use leasehold_embed::tls::Tls;
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tokio_io_timeout::TimeoutWriter;
use tracing::{debug, warn};

use crate::server::app::ShutdownSignal;
use crate::server::extract::PeerAddress;
use crate::server::peer_user::PeerUser;

/// Maximum number of open connections. Those that have [released](ConnectionSlot::release) their
/// slot, such as event streams, don't count.
const MAX_CONNECTIONS: usize = 512;

/// Time for a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Time for the head of a request. Also closes idle connections.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);

/// Closes a connection whose client reads nothing for this long.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum size of the request line and the headers of a request together, bytes. hyper also
/// refuses more than 100 headers.
const MAX_HEAD_BYTES: usize = 64 * 1024;

/// Buffer of a connection in each direction, bytes. It must hold the head of a request.
const MAX_BUFFER: usize = MAX_HEAD_BYTES;

/// Time for which the rest of a refused request is read and dropped.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of unsent bytes in the kernel's send buffer of a connection. The default is
/// megabytes, which the server would fill for clients that never read.
#[cfg(target_os = "linux")]
const MAX_UNSENT: u32 = 128 * 1024;

/// Maximum number of connections that wait in the kernel to be accepted.
#[cfg(target_os = "linux")]
const LISTEN_BACKLOG: i32 = 1_024;

/// Time for requests in progress when the server shuts down. It is short because no lease is
/// renewed until the next driver has started. See the test
/// `slow_clients_do_not_delay_the_end_of_a_driver`.
pub(crate) const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(150);

/// Pause after an error of `accept`, such as too many open files.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Serves requests until `shutdown` completes, then waits briefly for requests in progress.
/// Does not wait for upgraded connections.
pub(crate) async fn serve_connections(
    listener: TcpListener,
    tls: Tls,
    router: Router,
    mut shutdown: BoxFuture<'_, ()>,
) {
    // Tokio listens with a backlog of only 128. On Linux, calling `listen` again raises it.
    #[cfg(target_os = "linux")]
    if let Err(error) = socket2::SockRef::from(&listener).listen(LISTEN_BACKLOG) {
        debug!(%error, "listen backlog not increased");
    }
    let slots = ConnectionSlots::new(MAX_CONNECTIONS);
    let (stop, signal) = ShutdownSignal::new();
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_header_size(MAX_HEAD_BYTES)
        .max_buf_size(MAX_BUFFER);
    loop {
        let (stream, peer) = tokio::select! {
            accepted = accept(&listener, &slots) => accepted,
            () = &mut shutdown => break,
        };
        let (slot, replaced) = slots.take(peer);
        let router = TowerToHyperService::new(router.clone());
        let (http, tls) = (http.clone(), tls.clone());
        let mut signal = signal.clone();
        tokio::spawn(async move {
            let user = PeerUser::of(&stream);
            let mut stream = TimeoutWriter::new(stream);
            stream.set_timeout(Some(WRITE_TIMEOUT));
            let mut replaced = pin!(replaced);
            let handshake = tokio::select! {
                biased;
                result = timeout(HANDSHAKE_TIMEOUT, tls.accept(Box::pin(stream))) => result,
                () = &mut replaced => return,
                () = signal.wait() => return,
            };
            let (stream, names) = match handshake.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                Ok(accepted) => accepted,
                Err(error) => {
                    debug!(%peer, %error, "TLS handshake failed");
                    return slot.free();
                }
            };
            let service = service_fn(|mut request: Request<Incoming>| {
                slot.on_request();
                request.extensions_mut().insert(slot.clone());
                request.extensions_mut().insert(PeerAddress(peer));
                request.extensions_mut().insert(user);
                if let Some(names) = &names {
                    request.extensions_mut().insert(names.clone());
                }
                router.call(request)
            });
            let connection = http.serve_connection(TokioIo::new(stream), service);
            let mut connection = connection.with_upgrades();
            let mut serving = Pin::new(&mut connection);
            let result = tokio::select! {
                result = serving.as_mut() => result,
                () = &mut replaced => {
                    debug!("connection closed: another one needs its slot");
                    Ok(())
                }
                () = signal.wait() => {
                    serving.as_mut().graceful_shutdown();
                    serving.await
                }
            };
            if let Err(error) = result {
                debug!(%error, "connection failed");
                // Closing a socket with unread bytes resets the connection, and a client that is
                // still sending would never see the refusal. See the test
                // `head_above_its_limit_is_refused`.
                if error.is_parse_too_large()
                    && let Some(parts) = connection.into_parts()
                {
                    let (mut rest, mut sink) = (parts.io.into_inner(), tokio::io::sink());
                    tokio::select! {
                        _ = timeout(DISCARD_TIMEOUT, tokio::io::copy(&mut rest, &mut sink)) => {}
                        () = replaced => {}
                    }
                }
            }
            slot.free();
        });
    }
    drop((listener, signal));
    let _ = stop.send(true);
    // Each open connection holds a clone of the shutdown signal, so `closed` completes when the
    // last connection has ended.
    let _ = timeout(SHUTDOWN_TIMEOUT, stop.closed()).await;
}

#[allow(clippy::disallowed_methods, reason = "pauses after a failed accept")]
async fn accept(listener: &TcpListener, slots: &ConnectionSlots) -> (TcpStream, IpAddr) {
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => {
                // Turn off Nagle's algorithm. Responses are short, and would otherwise wait for the
                // TCP acknowledgement of earlier bytes.
                let _ = stream.set_nodelay(true);
                #[cfg(target_os = "linux")]
                let _ = socket2::SockRef::from(&stream).set_tcp_notsent_lowat(MAX_UNSENT);
                return (stream, peer.ip().to_canonical());
            }
            // The client has closed the connection already.
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::ConnectionRefused
                        | io::ErrorKind::ConnectionAborted
                        | io::ErrorKind::ConnectionReset
                ) => {}
            // Most likely the process has too many open files. Closing another connection frees one
            // for the next attempt.
            Err(error) if slots.close_one() => {
                debug!(%error, "accept failed: closed another connection");
                sleep(Duration::from_millis(1)).await;
            }
            Err(error) => {
                warn!(%error, "accept failed");
                sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

/// The connections that a new one can replace.
#[derive(Debug)]
struct ConnectionSlots {
    limit: usize,
    connections: Mutex<Connections>,
}

#[derive(Debug, Default)]
struct Connections {
    /// A counter that grows with each new connection and each request. It provides the ids of
    /// connections, and the order of their last requests.
    sequence: u64,
    open: HashMap<u64, Connection>,
}

#[derive(Debug)]
struct Connection {
    peer: IpAddr,
    last_request: u64,
    close: oneshot::Sender<()>,
}

impl ConnectionSlots {
    fn new(limit: usize) -> Arc<Self> {
        let connections = Mutex::default();
        Arc::new(Self { limit, connections })
    }

    /// Takes a slot for a new connection. The connection must close when the returned future
    /// completes.
    fn take(self: &Arc<Self>, peer: IpAddr) -> (ConnectionSlot, impl Future<Output = ()> + use<>) {
        let (close, closed) = oneshot::channel();
        let mut connections = self.connections.lock();
        if connections.open.len() >= self.limit {
            connections.close_one();
        }
        let id = connections.next_sequence();
        let connection = Connection {
            peer,
            last_request: id,
            close,
        };
        connections.open.insert(id, connection);
        drop(connections);
        let slots = Arc::clone(self);
        let replaced = async {
            if closed.await.is_err() {
                // The connection has released its slot, and stays open.
                pending::<()>().await;
            }
        };
        (ConnectionSlot { slots, id }, replaced)
    }

    /// Closes the connection that a new one would replace. False if there is none.
    fn close_one(&self) -> bool {
        self.connections.lock().close_one()
    }
}

impl Connections {
    fn next_sequence(&mut self) -> u64 {
        self.sequence += 1;
        self.sequence
    }

    /// Closes one connection of the IP address that has the most connections: the one whose last
    /// request is the oldest. A client that opens many connections thus replaces its own.
    fn close_one(&mut self) -> bool {
        let mut count_by_peer = HashMap::<_, usize>::new();
        for connection in self.open.values() {
            *count_by_peer.entry(connection.peer).or_default() += 1;
        }
        let replaced = self.open.iter().min_by_key(|(_, connection)| {
            let count = count_by_peer.get(&connection.peer).copied();
            (Reverse(count), connection.last_request)
        });
        let replaced = replaced.map(|(id, _)| *id);
        let closed = replaced.and_then(|id| self.open.remove(&id));
        closed.is_some_and(|connection| connection.close.send(()).is_ok())
    }
}

/// The slot of one connection. Each request carries it as an extension.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionSlot {
    slots: Arc<ConnectionSlots>,
    id: u64,
}

impl ConnectionSlot {
    fn on_request(&self) {
        let mut connections = self.slots.connections.lock();
        let sequence = connections.next_sequence();
        if let Some(connection) = connections.open.get_mut(&self.id) {
            connection.last_request = sequence;
        }
    }

    fn free(&self) {
        self.slots.connections.lock().open.remove(&self.id);
    }

    /// Gives up the slot before a long response, such as an event stream, so that no new connection
    /// replaces this one. The caller must limit the number of such responses itself. It must also
    /// add the returned headers to the response. They close the connection afterwards, and tell
    /// nginx to pass on each part at once instead of filling its buffer first.
    #[must_use]
    pub(crate) fn release(&self) -> [(HeaderName, &'static str); 2] {
        self.free();
        let buffering = HeaderName::from_static("x-accel-buffering");
        [(CONNECTION, "close"), (buffering, "no")]
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use super::*;

    fn is_ready(future: impl Future) -> bool {
        let mut context = Context::from_waker(Waker::noop());
        pin!(future).poll(&mut context).is_ready()
    }

    #[test]
    fn oldest_request_is_replaced_first() {
        let peer = IpAddr::from([127, 0, 0, 1]);
        let slots = ConnectionSlots::new(3);
        let [(a, a_closed), (b, b_closed), (_c, c_closed)] = [peer; 3].map(|peer| slots.take(peer));
        a.on_request();
        b.free();
        let (_d, d_closed) = slots.take(peer);
        let (_e, e_closed) = slots.take(peer);
        assert!(is_ready(c_closed));
        for open in [is_ready(a_closed), is_ready(d_closed), is_ready(e_closed)] {
            assert!(!open);
        }
        assert!(
            !is_ready(b_closed),
            "a connection without a slot was closed"
        );
    }

    #[test]
    fn address_with_most_connections_is_replaced_first() {
        let [one, many] = [1, 2].map(|last| IpAddr::from([10, 0, 0, last]));
        let slots = ConnectionSlots::new(3);
        let (_, oldest) = slots.take(one);
        let [first, second] = [many; 2].map(|peer| slots.take(peer).1);
        let [third, fourth] = [many; 2].map(|peer| slots.take(peer).1);
        assert!(is_ready(first) && is_ready(second));
        assert!(!is_ready(oldest) && !is_ready(third) && !is_ready(fourth));
    }
}

//! Finds out whether a connection comes from the user who runs this process, like the peer
//! authentication of PostgreSQL. Linux knows the owner of each TCP socket, and reports it through
//! `sock_diag(7)`. On other systems the user is always unknown.

use std::io;
use std::net::SocketAddr;

use tokio::net::TcpStream;
use tracing::debug;

/// The user of the operating system at the other end of a connection. Each request carries it as an
/// extension.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum PeerUser {
    /// The user who runs this process.
    Same,
    /// Another user of this machine.
    Other,
    /// The request has come through a proxy, so the owner of the connection is not its sender.
    BehindProxy,
    /// The client has no loopback address, has closed its socket, or the system does not tell.
    #[default]
    Unknown,
}

impl PeerUser {
    /// Looks up the user of an accepted connection. It does not block.
    pub(crate) fn of(stream: &TcpStream) -> Self {
        let look_up = || -> io::Result<Self> {
            let (client, server) = (stream.peer_addr()?, stream.local_addr()?);
            if !client.ip().is_loopback() {
                Ok(Self::Unknown)
            } else if is_own_socket(client, server)? {
                Ok(Self::Same)
            } else {
                Ok(Self::Other)
            }
        };
        look_up().unwrap_or_else(|error| {
            debug!(%error, "the user of a connection is unknown");
            Self::Unknown
        })
    }
}

/// Whether our user owns the socket that has the address `client` and is connected to `server`.
#[cfg(target_os = "linux")]
fn is_own_socket(client: SocketAddr, server: SocketAddr) -> io::Result<bool> {
    use std::io::Read;

    use leasehold_stores::users::is_own_user;
    use netlink_packet_core::{NLM_F_REQUEST, NetlinkHeader, NetlinkMessage, NetlinkPayload};
    use netlink_packet_sock_diag::SockDiagMessage;
    use netlink_packet_sock_diag::constants::{AF_INET, AF_INET6, AF_NETLINK, IPPROTO_TCP};
    use netlink_packet_sock_diag::inet::{ExtensionFlags, InetRequest, SocketId, StateFlags};
    use socket2::{Domain, Protocol, Socket, Type};

    const NETLINK_SOCK_DIAG: i32 = 4;
    /// Makes the kernel select the socket by its addresses alone.
    const NO_COOKIE: [u8; 8] = [0xff; 8];

    let query = SockDiagMessage::InetRequest(InetRequest {
        family: if client.is_ipv4() { AF_INET } else { AF_INET6 },
        protocol: IPPROTO_TCP,
        extensions: ExtensionFlags::empty(),
        states: StateFlags::all(),
        socket_id: SocketId {
            source_address: client.ip(),
            source_port: client.port(),
            destination_address: server.ip(),
            destination_port: server.port(),
            interface_id: 0,
            cookie: NO_COOKIE,
        },
    });
    let mut request = NetlinkMessage::new(NetlinkHeader::default(), query.into());
    request.header.flags = NLM_F_REQUEST;
    request.finalize();
    let mut bytes = vec![0; request.buffer_len()];
    request.serialize(&mut bytes);

    // The kernel queues its reply before `send` returns.
    let mut kernel = Socket::new(
        Domain::from(i32::from(AF_NETLINK)),
        Type::DGRAM.nonblocking(),
        Some(Protocol::from(NETLINK_SOCK_DIAG)),
    )?;
    kernel.send(&bytes)?;
    let mut reply = [0; 4096];
    let length = kernel.read(&mut reply)?;
    let reply = NetlinkMessage::deserialize(&reply[..length]).map_err(io::Error::other)?;
    let NetlinkPayload::InnerMessage(SockDiagMessage::InetResponse(found)) = reply.payload else {
        return Err(io::ErrorKind::NotFound.into());
    };
    // A socket that its process has closed has no inode, and can appear to belong to root. If the
    // connection is gone, the kernel may report a socket that listens on the client's port. See the
    // test `closed_socket_has_no_user`.
    let socket = found.header;
    if socket.inode == 0 || socket.socket_id.destination_port != server.port() {
        return Err(io::ErrorKind::NotConnected.into());
    }
    // In a user namespace, even our own id can stand for other users too.
    if socket.uid == rustix::process::geteuid().as_raw() && !is_own_user(socket.uid) {
        return Err(io::Error::other("the user namespace hides the user"));
    }
    Ok(is_own_user(socket.uid))
}

#[cfg(not(target_os = "linux"))]
fn is_own_socket(_client: SocketAddr, _server: SocketAddr) -> io::Result<bool> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn closed_socket_has_no_user() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = listener.local_addr().unwrap();
        let client = TcpStream::connect(server).await.unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        assert_eq!(PeerUser::of(&accepted), PeerUser::Same);
        drop(client);
        assert_eq!(PeerUser::of(&accepted), PeerUser::Unknown);

        let unconnected = TcpListener::bind("127.0.0.1:0").await.unwrap();
        assert!(is_own_socket(unconnected.local_addr().unwrap(), server).is_err());
    }
}

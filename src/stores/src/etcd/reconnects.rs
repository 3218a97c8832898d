//! Notices when a reply of etcd comes over a new connection.
//!
//! etcd has no mark of a restore: its cluster id, its term and even its revision can look as they
//! did before. But a restore breaks all connections, so the first reply of a restored etcd comes
//! over a connection that is newer than all those that have replied before. tonic reconnects
//! without telling its caller, so the connections are numbered as they are opened.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use hyper_util::client::legacy::connect::HttpConnector;
use tonic::transport::{Channel, Endpoint};
use tower::ServiceExt;

/// Numbers the connections of a store to all members of etcd, in the order in which they are
/// opened.
#[derive(Debug, Default)]
pub(crate) struct ConnectionCounter {
    opened: AtomicU64,
    newest_with_reply: AtomicU64,
}

/// The number of the connection that a channel has opened last.
#[derive(Clone, Debug, Default)]
pub(crate) struct ConnectionNumber(Arc<AtomicU64>);

impl ConnectionCounter {
    /// Creates a channel that connects when it is first used, and again whenever its connection has
    /// broken.
    pub(crate) fn open_channel(
        self: &Arc<Self>,
        endpoint: &Endpoint,
    ) -> (Channel, ConnectionNumber) {
        let mut connector = HttpConnector::new();
        // tonic adds TLS around this connector.
        connector.enforce_http(false);
        connector.set_nodelay(true);
        let number = ConnectionNumber::default();
        let (counter, latest) = (Arc::clone(self), number.clone());
        let connector = connector.map_response(move |stream| {
            let next = counter.opened.fetch_add(1, Ordering::SeqCst) + 1;
            latest.0.store(next, Ordering::SeqCst);
            stream
        });
        (endpoint.connect_with_connector_lazy(connector), number)
    }

    /// Records that a reply has come over a channel. Call it before the reply is used.
    pub(crate) fn record_reply(&self, number: &ConnectionNumber) {
        self.newest_with_reply
            .fetch_max(number.0.load(Ordering::SeqCst), Ordering::SeqCst);
    }

    /// The number of the newest connection over which a reply has come.
    pub(crate) fn newest_with_reply(&self) -> u64 {
        self.newest_with_reply.load(Ordering::SeqCst)
    }
}

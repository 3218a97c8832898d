//! Invalid replies of nodes: the driver reports an error, keeps the last statistics, and still
//! polls the other nodes.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use leasehold_daemon::node_client::poller::PollingConfig;
use leasehold_daemon::node_loads::NodeLoad;
use leasehold_embed::statistics::Windows;
use leasehold_format::model::ids::Incarnation;
use leasehold_format::model::time::ClusterTime;
use leasehold_sketch::encoding::{Encoding, chunks};
use leasehold_sketch::statistics::KeySnapshot;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::polling::{Driver, config, peer, peer_at};
use crate::test_node::{TestNode, incarnation, snapshot};

/// What the server does after a reply.
#[derive(Clone, Copy)]
enum Then {
    Close,
    /// Keep the connection open and send nothing.
    Wait,
    /// Send one byte every 10 ms.
    SendSlowly,
    /// Send without end.
    SendEndlessly,
}

/// The reply to a request for the list of windows, and the reply to a request for one window.
type Replies = [(Vec<u8>, Then); 2];

async fn serve(replies: Replies) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let replies = Arc::new(replies);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(handle_connection(stream, Arc::clone(&replies)));
        }
    });
    address
}

/// Replies until the client closes the connection.
async fn handle_connection(mut stream: TcpStream, replies: Arc<Replies>) -> Option<()> {
    loop {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.ok()?);
        }
        let (reply, then) = if head.starts_with(b"GET /v1/key-statistics HTTP") {
            &replies[0]
        } else {
            &replies[1]
        };
        stream.write_all(reply).await.ok()?;
        match then {
            Then::Close if reply.windows(10).any(|bytes| bytes == b"keep-alive") => {}
            Then::Close => return None,
            Then::Wait => tokio::time::sleep(Duration::from_secs(60)).await,
            Then::SendSlowly => loop {
                tokio::time::sleep(Duration::from_millis(10)).await;
                stream.write_all(b" ").await.ok()?;
            },
            Then::SendEndlessly => loop {
                stream.write_all(&[b' '; 65_536]).await.ok()?;
            },
        }
    }
}

fn response(kind: &str, body: &[u8]) -> Vec<u8> {
    let length = body.len();
    let head = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: {kind}\r\nContent-Length: {length}\r\nConnection: keep-alive\r\n\r\n"
    );
    [head.as_bytes(), body].concat()
}

/// The beginning of a response without a length.
fn unfinished(kind: &str, body: &[u8]) -> Vec<u8> {
    let head = format!("HTTP/1.1 200 OK\r\nContent-Type: {kind}\r\nConnection: close\r\n\r\n");
    [head.as_bytes(), body].concat()
}

fn window_list(snapshot: &KeySnapshot) -> (Vec<u8>, Then) {
    let windows = Windows::of(&[Arc::new(snapshot.clone())]);
    (
        response(JSON, &serde_json::to_vec(&windows).unwrap()),
        Then::Close,
    )
}

fn complete(kind: &str, body: &[u8]) -> (Vec<u8>, Then) {
    (response(kind, body), Then::Close)
}

fn no_reply() -> (Vec<u8>, Then) {
    (Vec::new(), Then::Close)
}

fn redirect() -> (Vec<u8>, Then) {
    let text = "HTTP/1.1 302 Found\r\nLocation: /healthz\r\nContent-Length: 0\r\n\r\n";
    (text.into(), Then::Close)
}

const BINARY: &str = "application/octet-stream";
const JSON: &str = "application/json";

/// Valid statistics of window 9.
struct Valid {
    node: Incarnation,
    snapshot: KeySnapshot,
    binary: Vec<u8>,
    json: Vec<u8>,
}

fn bytes(snapshot: &KeySnapshot, encoding: Encoding) -> Vec<u8> {
    let chunks = chunks(Arc::new(snapshot.clone()), None, encoding);
    chunks.flat_map(|chunk| chunk.to_vec()).collect()
}

impl Valid {
    fn of(node: Incarnation) -> Self {
        let snapshot = snapshot(&node, 9);
        Self {
            binary: bytes(&snapshot, Encoding::Binary),
            json: bytes(&snapshot, Encoding::Json),
            snapshot,
            node,
        }
    }

    fn truncated(&self) -> &[u8] {
        &self.binary[..self.binary.len() / 2]
    }

    fn corrupted(&self) -> Vec<u8> {
        let mut corrupted = self.binary.clone();
        corrupted[self.binary.len() / 2] ^= 4;
        corrupted
    }
}

/// The replies of a node, and the error that the driver reports.
type Case = (fn(&Valid) -> Replies, &'static str);

/// The cases in which a node never completes its reply, so that the driver's request times out.
const SLOW_CASES: &[Case] = &[
    (|_| [(Vec::new(), Then::Wait), no_reply()], "took longer"),
    (
        |_| [(unfinished(JSON, b"{"), Then::SendSlowly), no_reply()],
        "took longer",
    ),
    (
        |sample| {
            [
                window_list(&sample.snapshot),
                (unfinished(BINARY, sample.truncated()), Then::SendSlowly),
            ]
        },
        "",
    ),
];

/// Replies that the driver refuses without waiting for a time-out.
const INVALID_CASES: &[Case] = &[
    (
        |_| [(unfinished(JSON, b"{"), Then::SendEndlessly), no_reply()],
        "length limit",
    ),
    (
        |_| [(unfinished(JSON, b"{"), Then::Close), no_reply()],
        "makes no sense",
    ),
    (|_| [redirect(), no_reply()], "302"),
    (
        |sample| [window_list(&snapshot(&sample.node, 8)), no_reply()],
        "not measured the last 10 s",
    ),
    (|sample| [window_list(&sample.snapshot), redirect()], "302"),
    (
        |sample| [window_list(&sample.snapshot), no_reply()],
        "does not answer",
    ),
    (
        |sample| {
            [
                window_list(&sample.snapshot),
                complete("text/html", &sample.json),
            ]
        },
        "type `text/html`",
    ),
    (
        |sample| {
            [
                window_list(&sample.snapshot),
                complete(BINARY, &sample.corrupted()),
            ]
        },
        "can't be read",
    ),
    (
        |sample| {
            [
                window_list(&sample.snapshot),
                (unfinished(BINARY, sample.truncated()), Then::SendEndlessly),
            ]
        },
        "can't be read",
    ),
    (
        |sample| {
            [
                window_list(&sample.snapshot),
                (unfinished(JSON, &sample.json), Then::SendEndlessly),
            ]
        },
        "can't be read",
    ),
    (
        |sample| {
            [
                window_list(&sample.snapshot),
                complete(JSON, &bytes(&snapshot(&incarnation(99), 9), Encoding::Json)),
            ]
        },
        "`node99` answers",
    ),
    (
        |sample| {
            [
                window_list(&sample.snapshot),
                complete(BINARY, &bytes(&snapshot(&sample.node, 8), Encoding::Binary)),
            ]
        },
        "not measured the last 10 s",
    ),
];

#[tokio::test(flavor = "multi_thread")]
async fn invalid_replies_are_reported_and_other_nodes_are_polled() {
    assert_errors_are_reported(INVALID_CASES, config()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_replies_are_reported_and_other_nodes_are_polled() {
    let config = PollingConfig {
        timeout: Duration::from_millis(1_500),
        ..config()
    };
    assert_errors_are_reported(SLOW_CASES, config).await;
}

/// Polls one healthy node, and one node for each case.
async fn assert_errors_are_reported(cases: &[Case], config: PollingConfig) {
    let driver = Driver::start(None, config);
    let healthy = TestNode::start(1_000, true).await;
    healthy.add_window(9);
    let mut peers = vec![peer(&healthy)];
    for (number, (replies, _)) in (1..).zip(cases) {
        let valid = Valid::of(incarnation(number));
        peers.push(peer_at(&valid.node, serve(replies(&valid)).await));
        // The statistics of window 8 were received before.
        driver.view.set_load(NodeLoad {
            snapshot: Arc::new(snapshot(&valid.node, 8)),
            received_at: ClusterTime::from_millis(1),
            error: None,
        });
    }
    driver.set_peers(peers);
    driver.end_window(9);
    driver.wait_for_window("node1000", 9).await;
    for (number, (_, expected)) in (1..).zip(cases) {
        let name = incarnation(number).name;
        let load = driver.wait_for_error(&name, expected).await;
        assert_eq!(
            (load.snapshot.load.window, load.received_at),
            (8, ClusterTime::from_millis(1))
        );
    }
}

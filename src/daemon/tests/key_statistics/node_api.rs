//! The HTTP API of a node: key statistics and requests of clients.

use std::time::Duration;

use leasehold_embed::statistics::Windows;
use leasehold_format::model::ids::ObjectId;
use leasehold_sketch::encoding::{Decoder, Encoding};
use leasehold_sketch::statistics::KeySnapshot;
use serde_json::{Value, json};

use crate::test_node::TestNode;

/// Maximum size of decoded statistics, bytes.
const MAX_SIZE: usize = 16 * 1024 * 1024;

/// Status, content type and body.
type Response = (u16, String, Vec<u8>);

async fn send(node: &TestNode, method: &str, path: &str, body: &str) -> Response {
    let request = ureq::http::Request::builder()
        .method(method)
        .uri(format!("http://{}{path}", node.address))
        .body(body.to_owned())
        .unwrap();
    let response = tokio::task::spawn_blocking(move || {
        let agent = ureq::Agent::config_builder().http_status_as_error(false);
        let agent: ureq::Agent = agent.build().into();
        let mut response = agent.run(request).unwrap();
        let kind = response.headers()["content-type"].to_str().unwrap();
        (
            response.status().as_u16(),
            kind.to_owned(),
            response.body_mut().read_to_vec().unwrap(),
        )
    });
    response.await.unwrap()
}

fn decode((status, kind, body): &Response) -> KeySnapshot {
    assert_eq!(*status, 200, "{}", String::from_utf8_lossy(body));
    let mut decoder = Decoder::new(Encoding::from_content_type(kind).unwrap(), MAX_SIZE);
    decoder.push(body).unwrap();
    decoder.finish().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn last_three_windows_are_listed_with_their_sizes() {
    let node = TestNode::start(1, true).await;
    let (status, _, body) = send(&node, "GET", "/v1/key-statistics", "").await;
    let none: Value = serde_json::from_slice(&body).unwrap();
    assert_eq!((status, none), (200, json!({"node": null, "windows": []})));
    let loads: Vec<_> = (7..=10).map(|window| node.add_window(window)).collect();
    let (_, _, body) = send(&node, "GET", "/v1/key-statistics", "").await;
    let all: Windows = serde_json::from_slice(&body).unwrap();
    assert_eq!(all.node.as_ref(), Some(&node.incarnation));
    let windows: Vec<_> = all.windows.iter().map(|window| window.window).collect();
    assert_eq!(windows, [8, 9, 10]);
    let window = &all.windows[2];
    assert_eq!(window.cost, loads[3].total());
    let tables: Vec<_> = window
        .tables
        .iter()
        .map(|table| (table.table, table.cost))
        .collect();
    let table = ObjectId::table;
    assert_eq!(
        tables,
        [(table(1), 500), (table(2), 1_500), (table(3), 2_500)]
    );
    assert!(window.bytes > 3_000 && window.tables.iter().all(|table| table.bytes > 1_000));
}

#[tokio::test(flavor = "multi_thread")]
async fn window_has_the_requested_encoding_if_the_node_supports_it() {
    for supports_binary in [true, false] {
        let node = TestNode::start(1, supports_binary).await;
        let load = node.add_window(9);
        let binary = if supports_binary {
            "application/octet-stream"
        } else {
            "application/json"
        };
        for (query, kind) in [
            ("", "application/json"),
            ("?sketchEncoding=JSON", "application/json"),
            ("?sketchEncoding=OCTET_STREAM", binary),
            ("?sketchEncoding=OCTET", binary),
            ("?sketchEncoding=XML", "application/json"),
        ] {
            let path = format!("/v1/key-statistics/9{query}");
            let response = send(&node, "GET", &path, "").await;
            assert_eq!(response.1, kind, "{path}");
            let snapshot = decode(&response);
            assert_eq!(snapshot.load, load);
            assert_eq!(snapshot.keys.tables().len(), 3);
        }
        let path = "/v1/key-statistics/9?sketchEncoding=OCTET_STREAM&table=table/3,table/1";
        let part = decode(&send(&node, "GET", path, "").await);
        let tables: Vec<_> = part.keys.tables().keys().copied().collect();
        assert_eq!(tables, [ObjectId::table(1), ObjectId::table(3)]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_requests_get_an_error_that_names_the_problem() {
    let too_large = " ".repeat(1024 * 1024 + 1);
    let node = TestNode::start(1, true).await;
    node.add_window(9);
    for (method, path, body, expected, part) in [
        ("GET", "/v1/key-statistics/8", "", 404, "the latest is 9"),
        ("GET", "/v1/key-statistics/last", "", 400, "`latest`"),
        ("GET", "/v1/key-statistics/9?table=7", "", 400, "table: "),
        (
            "GET",
            "/v1/key-statistics/9?encoding=JSON",
            "",
            400,
            "unknown field `encoding`",
        ),
        ("GET", "/v1/status", "", 404, "this is a node"),
        ("POST", "/v1/requests", "{}", 400, "request body"),
        ("POST", "/v1/requests", &too_large, 413, ""),
        (
            "POST",
            "/v1/requests",
            r#"[{"group":"table/7","key":"a"}]"#,
            400,
            "`table/7`",
        ),
    ] {
        let (status, kind, body) = send(&node, method, path, body).await;
        let problem: Value = serde_json::from_slice(&body).unwrap();
        assert_eq!(
            (status, &*kind),
            (expected, "application/problem+json"),
            "{path}: {problem}"
        );
        let detail = problem["detail"].as_str().unwrap();
        assert!(detail.contains(part), "{path}: {detail}");
    }
    let locked = TestNode::with_token(1, true, Some("0123456789abcdef")).await;
    assert_eq!(send(&locked, "GET", "/v1/key-statistics", "").await.0, 401);
    assert_eq!(send(&locked, "POST", "/v1/requests", "[]").await.0, 401);
    assert_eq!(send(&locked, "GET", "/v1/leases", "").await.0, 401);
    // This node has no event loop that updates its summary, so the health check would report it as
    // stalled 3 s after its start.
    locked
        .handle
        .summaries()
        .send_modify(|summary| summary.updated_at += Duration::from_secs(3_600));
    assert_eq!(send(&locked, "GET", "/healthz", "").await.0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn health_fails_when_the_event_loop_stands_still() {
    let node = TestNode::start(1, true).await;
    node.handle
        .summaries()
        .send_modify(|summary| summary.updated_at -= Duration::from_secs(4));
    let (status, _, body) = send(&node, "GET", "/healthz", "").await;
    let health: Value = serde_json::from_slice(&body).unwrap();
    assert_eq!((status, &health["served"]), (503, &Value::Null), "{health}");
    assert!(health["error"].as_str().unwrap().contains("stood still"));
    for path in ["/livez", "/readyz"] {
        assert_eq!(send(&node, "GET", path, "").await.0, 503);
    }
}

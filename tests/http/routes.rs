//! Routes that read batches and leases, errors, and the shutdown of the server.

use std::io::Write;
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use leasehold_daemon::view::View;
use leasehold_metastorage::memory::MemoryStore;
use serde_json::{Value, json};

use crate::client::{assert_errors, call, get, open, status_of};
use crate::support::cluster;
use crate::support::server::{TestServer, serve_simulation};

#[test]
fn batches_are_listed_oldest_first_with_a_summary() {
    let server = serve_simulation(180);
    let url = &server.url;
    let all = get(url, "/v1/batches?since=0");
    let rows = all["rows"].as_array().unwrap();
    let column =
        |name: &str| -> Vec<u64> { rows.iter().map(|row| row[name].as_u64().unwrap()).collect() };
    assert!(column("revision").is_sorted() && column("time").is_sorted());
    assert!(rows.len() > 60, "{}", rows.len());
    let summary = &all["summary"];
    assert_eq!(summary["rows"], rows.len());
    let stored_bytes: u64 = column("stored_bytes").iter().sum();
    assert_eq!(summary["stored_bytes"], stored_bytes);
    assert!(summary["longest_renewal_gap_ms"].as_u64().unwrap() <= 3_000);

    let since = column("time")[5];
    for (query, expected) in [
        ("last=3".to_owned(), &rows[rows.len() - 3..]),
        (format!("since={since}"), &rows[5..]),
        (format!("since={since}&last=1"), &rows[rows.len() - 1..]),
        // Fewer rows than the default number.
        (String::new(), rows),
        ("since=2200-01-01".to_owned(), &[]),
    ] {
        let page = get(url, &format!("/v1/batches?{query}"));
        assert_eq!(page["rows"].as_array().unwrap()[..], *expected, "{query}");
    }
}

#[test]
fn sizes_are_summed_up_in_buckets() {
    let server = serve_simulation(180);
    let url = &server.url;
    let summary = &get(url, "/v1/batches?since=0")["summary"];
    for (query, by_ms) in [("", 5_000), ("max_buckets=5", 60_000), ("by=7000", 7_000)] {
        let report = get(url, &format!("/v1/sizes?{query}"));
        assert_eq!(
            (&report["by_ms"], &report["summary"]),
            (&json!(by_ms), summary)
        );
    }
    let first = summary["first_time"].as_u64().unwrap();
    let range = get(url, &format!("/v1/time-range?until={first}"));
    assert_eq!(
        range,
        json!({"since_ms": null, "until_ms": first, "is_final": true})
    );
    for query in ["since=0", "until=1s", "until=2999-01-01"] {
        assert_eq!(
            get(url, &format!("/v1/time-range?{query}"))["is_final"],
            false
        );
    }
    let one = get(url, &format!("/v1/sizes?since={first}&until={}", first + 1));
    assert_eq!(one["buckets"][0]["batches"], 1);
    assert_errors(
        url,
        &[
            ("/v1/sizes?by=0", 400, "at least 1s"),
            ("/v1/sizes?max_buckets=0", 400, "max_buckets"),
            (
                "/v1/sizes?since=2026-03-21&until=2026-03-20",
                400,
                "`since` must not be after",
            ),
        ],
    );
}

#[test]
fn leases_are_listed_in_pages() {
    let server = serve_simulation(180);
    let url = &server.url;
    let all = get(url, "/v1/leases");
    assert_eq!(all["leases"].as_array().unwrap().len(), cluster::GROUPS);
    assert_eq!(all["next"], Value::Null);
    let mut leases = Vec::new();
    let mut path = "/v1/leases?limit=20".to_owned();
    for _ in 0..3 {
        let page = get(url, &path);
        leases.extend(page["leases"].as_array().unwrap().clone());
        if let Some(next) = page["next"].as_str() {
            path = format!("/v1/leases?limit=20&after={next}");
        }
    }
    assert_eq!(leases, *all["leases"].as_array().unwrap());
    let held = get(url, "/v1/leases?holder=node1");
    let held = held["leases"].as_array().unwrap();
    assert!((5..40).contains(&held.len()), "{}", held.len());
    let mut holders = held.iter().map(|entry| &entry["lease"]["holder_name"]);
    assert!(holders.all(|holder| holder == "node1"));
}

#[test]
fn lease_is_valid_until_it_expires() {
    let server = serve_simulation(180);
    let path = "/v1/leases/zone/1/3";
    let lease = get(&server.url, path);
    assert_eq!(lease["valid"], true);
    assert_eq!(lease["state"], "accepted");
    assert_eq!(lease["lease"]["group"]["partition_id"], 3);
    assert_eq!(
        lease["revision"],
        get(&server.url, "/v1/leases")["revision"]
    );
    server.view.update_status(|status| status.time += 10_000);
    let lease = get(&server.url, path);
    assert_eq!(lease["valid"], false);
    assert_eq!(lease["state"], "expired");
}

#[test]
fn health_check_reports_errors() {
    let server = serve_simulation(60);
    assert_eq!(get(&server.url, "/healthz")["status"], "ok");
    let error = Some("the disk is full".to_owned());
    server.view.update_status(|status| status.error = error);
    let response = call(&server.url, "GET", "/healthz", "");
    assert_eq!(response.status, 503);
    assert!(response.body.contains("the disk is full"));
}

#[test]
fn errors_name_the_problem() {
    let server = serve_simulation(180);
    assert_errors(
        &server.url,
        &[
            ("/v1/batches?last=0", 400, "last: "),
            ("/v1/batches?last=-1", 400, "last: "),
            ("/v1/batches?since=yesterday", 400, "since: "),
            ("/v1/batches?since=1774000000", 400, "since: "),
            ("/v1/outages?until=202603200946", 400, "until: "),
            ("/v1/sizes?since=20260320", 400, "since: "),
            ("/v1/batches?latest=3", 400, "unknown field `latest`"),
            ("/v1/batches?last=3&last=4", 400, "duplicate field `last`"),
            ("/v1/leases?after=table/7", 400, "`table/7` is not a group"),
            ("/v1/leases?limit=99999999999999999999", 400, "limit: "),
            ("/v1/leases/table/x/3", 400, "`table/x/3` is not a group"),
            ("/v1/leases/index/1/3", 400, "`index/1/3`"),
            ("/v1/leases/table/1/%ff", 400, "UTF-8"),
            ("/v1/leases/table/99/0", 404, "table/99/0 has no lease"),
            ("/v1/leases/table/1", 404, "no route /v1/leases/table/1"),
            ("/v2", 404, "/openapi.json"),
            ("/v1/batches/x", 400, "`latest`"),
            (
                "/v1/batches/latest?format=gzip",
                400,
                "`gzip` is not a format",
            ),
            ("/v1/batches/999999", 404, "does not exist yet"),
            ("/v1/tables?after=7", 400, "table/7"),
            ("/v1/primary/table/1/0?wait=long", 400, "wait: "),
            ("/v1/primary/table/1/0?at=1", 404, "?revision=R"),
            ("/v1/primary/table/99/0", 404, "table/99/0 does not exist"),
            ("/page/none.js", 404, "no such file"),
        ],
    );
    let response = call(
        &server.url,
        "POST",
        "/v1/operations",
        r#"{"do":"crash-node"}"#,
    );
    assert_eq!(response.status, 403, "{response:?}");
    assert!(response.body.contains("--allow-faults"));
}

#[test]
fn foreign_host_names_are_refused() {
    let server = serve_simulation(60);
    for (host, status) in [("127.0.0.1:7117", "200"), ("example.org:7117", "403")] {
        let (head, _) = open(&server.url, "/healthz", host);
        assert_eq!(head.split(' ').nth(1), Some(status), "{host}");
    }
}

#[test]
fn silent_connections_do_not_delay_the_shutdown() {
    let mut server = serve_simulation(60);
    let connect = || TcpStream::connect(server.url.trim_start_matches("http://")).unwrap();
    let (idle, mut half_open) = (connect(), connect());
    half_open.write_all(b"GET /v1/leases HTT").unwrap();
    // The server accepts connections in their order, so it has both when it answers a third one.
    get(&server.url, "/healthz");
    server.stop_within(Duration::from_secs(5));
    drop((idle, half_open));
}

#[test]
fn server_responds_before_the_first_batch() {
    let store = Arc::new(MemoryStore::new());
    let server = TestServer::start(View::new(store, Default::default()));
    assert_eq!(get(&server.url, "/v1/batches")["rows"], json!([]));
    let leases = get(&server.url, "/v1/leases");
    assert_eq!(leases["leases"], json!([]));
    assert_eq!(leases["revision"], 0);
    assert_errors(&server.url, &[("/v1/leases/table/1/0", 404, "no lease")]);
}

#[test]
fn head_above_its_limit_is_refused() {
    const LIMIT: usize = 64 * 1024;

    let server = serve_simulation(60);
    let status = |query: &str, headers: &str| {
        let request = format!("GET /livez{query} HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n");
        status_of(&server.url, &request)
    };
    let fixed_bytes = "GET /livez HTTP/1.1\r\nHost: localhost\r\nCookie: \r\n\r\n".len();
    // The largest head does not fit into the buffers of the sockets.
    for (bytes, expected) in [(LIMIT, 200), (LIMIT + 1, 431), (20_000_000, 431)] {
        let cookie = format!("Cookie: {}\r\n", "a".repeat(bytes - fixed_bytes));
        assert_eq!(status("", &cookie), expected, "{bytes}");
    }
    assert_eq!(status("", &"Cookie: a\r\n".repeat(99)), 200);
    assert_eq!(status("", &"Cookie: a\r\n".repeat(100)), 431);
    assert_eq!(status(&format!("?{}", "a".repeat(LIMIT)), ""), 431);
}

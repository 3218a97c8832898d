//! The servers of `leasehold driver` and `leasehold node`.

use std::sync::Arc;

use leasehold_daemon::status::Status;
use leasehold_daemon::view::View;
use leasehold_embed::sockets::CONNECT_PATH;
use leasehold_metastorage::memory::MemoryStore;
use leasehold_test_util::{eventually, wait_until};
use serde_json::json;

use crate::client::{assert_errors, call, get};
use crate::support::owner::as_owner;
use crate::support::processes::{Instance, Node};
use crate::support::server::{TestServer, serve_simulation};
use crate::support::slow_clients::{connect, repeated_request};

#[test]
fn simulated_cluster_refuses_nodes_and_driver_refuses_faults() {
    let server = serve_simulation(60);
    assert_errors(&server.url, &[(CONNECT_PATH, 409, "`leasehold driver`")]);
    let driver = Instance::start(&["--nodes", "1"]);
    let _node = Node::start(&driver, "node1", &[]);
    driver.until_held();
    for fault in [
        json!({"do": "crash-node", "node": "node1"}),
        json!({"do": "pause-node", "node": "a", "for": "1s"}),
        json!({"do": "crash-driver"}),
    ] {
        let request = ureq::post(format!("{}/v1/operations", driver.url))
            .header("authorization", as_owner(&driver.url));
        let request = request.config().http_status_as_error(false).build();
        let mut response = request.send_json(fault).unwrap();
        let body = response.body_mut().read_to_string().unwrap();
        assert_eq!(response.status(), 409, "{body}");
        assert!(body.contains("real processes"), "{body}");
    }
}

#[test]
fn starting_driver_is_not_taken_for_a_simulation() {
    for (command, reason) in [("driver", "is starting"), ("run", "simulated cluster")] {
        let status = Status {
            command: command.to_owned(),
            ..Status::default()
        };
        let server = TestServer::start(View::new(Arc::new(MemoryStore::new()), status));
        let response = call(&server.url, "POST", "/v1/init", "{}");
        assert_eq!(response.status, 409, "{response:?}");
        assert!(response.body.contains(reason), "{response:?}");
    }
}

#[test]
fn node_has_metrics_and_lists_its_leases_in_pages() {
    // A stall of the machine ends none of these leases.
    let driver = Instance::start(&[
        "--nodes",
        "1",
        "--lease-interval",
        "60s",
        "--detection",
        "60s",
    ]);
    let node = Node::start(&driver, "a", &[]);
    driver.until_held();
    let url = node.url();
    let connected = format!("leasehold_node_connected{{driver=\"{}\"}} 1", driver.url);
    let expected = [
        "leasehold_node_partitions_served 40",
        "leasehold_degraded 0",
        &connected,
    ];
    // The node learns of its leases after the driver.
    eventually(&format!("the metrics contain {expected:?}"), || {
        let metrics = call(&url, "GET", "/metrics", "").body;
        let has_line = |line: &&str| metrics.lines().any(|other| other == *line);
        expected.iter().all(has_line).then_some(()).ok_or(metrics)
    });
    let (mut after, mut pages) = (Some(String::new()), Vec::new());
    while let Some(query) = after {
        let page = get(&url, &format!("/v1/leases?limit=20{query}"));
        after = page["next"].as_str().map(|next| format!("&after={next}"));
        let leases = page["leases"].as_array().unwrap().iter();
        pages.push(
            leases
                .map(|lease| lease["group"].clone())
                .collect::<Vec<_>>(),
        );
    }
    let stored = driver.get("/v1/leases");
    let stored = stored["leases"].as_array().unwrap().iter();
    let stored: Vec<_> = stored
        .map(|entry| entry["lease"]["group"].clone())
        .collect();
    assert_eq!(pages, [&stored[..20], &stored[20..]]);
    assert_errors(
        &url,
        &[
            ("/v1/leases?limit=0", 400, "limit"),
            ("/v1/leases?after=x", 400, "after"),
        ],
    );
}

#[test]
#[ignore = "slow"]
fn clients_that_never_read_do_not_delay_a_node() {
    let driver = Instance::start(&["--nodes", "1", "--lease-interval", "5s"]);
    let _clients = connect(&driver.url, 520, &repeated_request("/openapi.json"));
    let _node = Node::start(&driver, "a", &[]);
    let before = driver.until_held().renewals;
    let _more_clients = connect(&driver.url, 200, &repeated_request("/v1/leases"));
    let status = driver.until("leases are renewed", |status| status.renewals > before + 2);
    assert_eq!((status.served, status.expired), (40, 0));
}

#[test]
fn driver_is_ready_without_nodes_and_node_is_alive_without_drivers() {
    let probes =
        |url: &str| ["/livez", "/readyz", "/healthz"].map(|path| call(url, "GET", path, "").status);
    let mut driver = Instance::start(&["--nodes", "1"]);
    wait_until("only /healthz fails", || {
        probes(&driver.url) == [200, 200, 503]
    });
    // Each probe fails for a moment after a stall of the machine.
    eventually("the driver lists its checks", || {
        let lines = call(&driver.url, "GET", "/readyz?verbose", "").body;
        let is_ready = lines == "[+]event_loop ok\n[+]store ok\nok\n";
        is_ready.then_some(()).ok_or(lines)
    });
    let node = Node::start(&driver, "a", &[]);
    let url = node.url();
    wait_until("the node is ready", || probes(&url) == [200; 3]);
    driver.kill();
    wait_until("the node is only alive", || probes(&url) == [200, 503, 503]);
    eventually("the node names the check that fails", || {
        let response = call(&url, "GET", "/readyz?verbose", "");
        let has_reason = response.body.contains("[-]leases failed: no connection");
        (response.status == 503 && has_reason)
            .then_some(())
            .ok_or(response.body)
    });
    wait_until("the node is ready without that check", || {
        call(&url, "GET", "/readyz?exclude=leases&exclude=store", "").status == 200
    });
}

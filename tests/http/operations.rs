//! Routes that change a running cluster.

use std::sync::Arc;

use leasehold_daemon::clock::Speed;
use leasehold_daemon::status::{DriverState, NodeState};
use leasehold_daemon::store_client::OpenStore;
use leasehold_metadata::records::cluster::read_catalog;
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::mvcc::Limits;
use serde_json::{Value, json};

use crate::client::{call, get};
use crate::support::live::Live;

const SMALL: &str = "[cluster]\ntables = 4\npartitions = 5";

/// Sends a request, checks the status, and returns the response.
fn send(live: &Live, method: &str, path: &str, body: &Value, status: u16) -> String {
    let response = call(&live.server.url, method, path, &body.to_string());
    assert_eq!(
        response.status, status,
        "{method} {path} {body}: {response:?}"
    );
    response.body
}

#[test]
fn crashed_node_loses_its_leases_until_it_starts() {
    let live = Live::start(SMALL);
    let before = live.server.view.status();
    assert!(before.nodes[1].leases > 0);
    let crash = json!({"do": "crash-node", "node": "node2"});
    send(&live, "POST", "/v1/operations", &crash, 202);
    live.until("the node is down", |view| {
        view.status().nodes[1].state == NodeState::Down
    });
    live.until("the other nodes have its leases", |view| {
        let nodes = view.status().nodes;
        nodes[1].leases == 0 && nodes[0].leases + nodes[2].leases == 20
    });
    send(&live, "POST", "/v1/operations", &crash, 409);
    let start = json!({"do": "start-node", "node": "node2"});
    send(&live, "POST", "/v1/operations", &start, 202);
    live.until("the node is up", |view| {
        view.status().nodes[1].state == NodeState::Up
    });
    let after = live.server.view.status();
    assert_ne!(after.nodes[1].id, before.nodes[1].id);
    assert_eq!(after.nodes[1].starts, 2);
}

#[test]
fn node_can_be_paused() {
    let live = Live::start(SMALL);
    let pause = json!({"do": "pause-node", "node": "node1", "for": "60s"});
    send(&live, "POST", "/v1/operations", &pause, 202);
    let end_ms = live.server.view.status().elapsed_ms + 60_000;
    live.until("the node is up after its pause", |view| {
        let status = view.status();
        status.elapsed_ms >= end_ms && status.nodes[0].state == NodeState::Up
    });

    // This pause outlasts the test, so the test can't miss it.
    let pause = json!({"do": "pause-node", "node": "node1", "for": "1d"});
    send(&live, "POST", "/v1/operations", &pause, 202);
    live.until("the node is paused", |view| {
        view.status().nodes[0].state == NodeState::Paused
    });
}

#[test]
fn node_with_a_wrong_clock_is_shown_and_keeps_its_leases() {
    let live = Live::start(&format!(
        "{SMALL}\n[clocks]\nclock-skew = '0s'\nclock-bound = '5s'"
    ));
    let step = json!({"do": "step-clock", "target": "node3", "step": "700ms"});
    send(&live, "POST", "/v1/operations", &step, 202);
    live.until("its clock is shown", |view| {
        let node = &view.status().nodes[2];
        node.state == NodeState::WrongClock && node.leases > 0
    });
    let metrics = call(&live.server.url, "GET", "/metrics", "").body;
    let ahead = "\nleasehold_node_clock_ahead_seconds{node=\"node3\"} 0.7\n";
    assert!(metrics.contains(ahead), "{metrics}");
}

#[test]
fn tables_are_created_and_dropped() {
    let live = Live::start(SMALL);
    let new = json!({"count": 2, "partitions": 3});
    let created = send(&live, "POST", "/v1/tables", &new, 201);
    assert_eq!(created, r#"{"first":5,"last":6}"#);
    let url = &live.server.url;
    let primary = get(url, "/v1/primary/table/5/2?wait=30s");
    assert_eq!(primary["lease"]["accepted"], true);
    live.until("the new tables have leases", |view| {
        view.status().accepted == 26
    });
    let tables = get(url, "/v1/tables?after=table/4");
    assert_eq!(tables["tables"][0]["holders"].as_array().unwrap().len(), 3);
    send(&live, "DELETE", "/v1/tables/5", &json!({}), 202);
    send(&live, "DELETE", "/v1/tables/5", &json!({}), 404);
    live.until("its leases are removed", |view| view.status().leases == 23);
    let first_page = get(url, "/v1/tables?limit=3");
    let last_page = get(
        url,
        &format!("/v1/tables?after={}", first_page["next"].as_str().unwrap()),
    );
    let ids: Vec<_> = last_page["tables"]
        .as_array()
        .unwrap()
        .iter()
        .map(|table| table["id"].as_i64().unwrap())
        .collect();
    assert_eq!((ids, &last_page["next"]), (vec![4, 6], &Value::Null));
}

#[test]
fn all_pages_show_the_revision_of_the_first_or_fail() {
    let live = Live::start(SMALL);
    let url = &live.server.url;
    let next_of = |path: &str| {
        let first = get(url, &format!("{path}?limit=1"));
        let next = format!("{path}?after={}", first["next"].as_str().unwrap());
        (first["revision"].as_u64().unwrap(), next)
    };
    let listings = ["/v1/leases", "/v1/tables"].map(next_of);
    let newest = listings[1].0;
    live.until("the leases are renewed", |view| {
        view.leases().unwrap().revision > newest
    });
    for (revision, next) in &listings {
        assert_eq!(get(url, next)["revision"], *revision, "{next}");
    }
    let (revision, next) = &listings[0];
    let leases_of = |path: &str| -> Vec<Value> {
        let entries = get(url, path)["leases"].as_array().unwrap().clone();
        entries.iter().map(|entry| entry["lease"].clone()).collect()
    };
    assert_eq!(
        leases_of(next),
        leases_of(&format!("/v1/leases?revision={revision}"))[1..]
    );

    let store = live.server.view.store();
    store.compact(store.revision().unwrap()).unwrap();
    for (_, next) in &listings {
        let response = call(url, "GET", next, "");
        assert!(
            response.status == 404 && response.body.contains("from its first page"),
            "{response:?}"
        );
    }
}

#[test]
fn released_lease_goes_to_the_candidate() {
    let live = Live::start(SMALL);
    let url = &live.server.url;
    let path = "/v1/leases/table/2/3";
    let stop = &format!("{path}/stop");
    let before = get(url, path);
    let candidate = match before["lease"]["holder_name"].as_str() {
        Some("node1") => "node2",
        _ => "node1",
    };
    send(&live, "POST", stop, &json!({"candidate": candidate}), 202);
    live.until("the candidate has the lease", |_| {
        let now = get(url, path);
        now["lease"]["holder_name"] == candidate && now["valid"] == true
    });
    let after = get(url, path);
    assert!(after["changed"].as_u64() > before["changed"].as_u64());
    send(&live, "POST", stop, &json!({"candidate": "node9"}), 400);
    send(&live, "POST", "/v1/leases/table/9/0/stop", &json!({}), 404);
}

#[test]
fn store_settings_change_while_running() {
    let live = Live::start(SMALL);
    let url = &live.server.url;
    let newest_format = || get(url, "/v1/batches?last=1")["rows"][0]["format"].clone();
    let full = json!({"format": "compact-v2", "layout": "full"});
    send(&live, "PATCH", "/v1/store", &full, 202);
    live.until("the format is in use", |_| newest_format() == "compact-v2");
    assert_eq!(get(url, "/v1/status")["layout"], "full");
    let delta = json!({"format": "columnar", "layout": "delta", "snapshot_every": 500});
    send(&live, "PATCH", "/v1/store", &delta, 202);
    live.until("deltas are stored", |_| newest_format() == "delta");
    let requested_at = live.server.view.status().time;
    send(&live, "POST", "/v1/snapshot", &json!({}), 202);
    live.until("a snapshot is stored", |_| {
        let rows = get(url, &format!("/v1/batches?since={requested_at}"));
        let mut rows = rows["rows"].as_array().unwrap().iter();
        rows.any(|row| {
            row["cause"].as_str().unwrap().contains("snapshot") && row["format"] == "columnar"
        })
    });
    live.until("deltas follow it", |_| newest_format() == "delta");
    assert_eq!(live.server.view.status().accepted, 20);
}

#[test]
fn requests_without_an_effect_are_refused() {
    let live = Live::start(&format!("{SMALL}\nreplicas = 1"));
    let lease = get(&live.server.url, "/v1/leases/table/2/3");
    let is_first = lease["lease"]["holder_name"] == "node1";
    let other = json!({"candidate": if is_first { "node2" } else { "node1" }});
    let refusal = send(&live, "POST", "/v1/leases/table/2/3/stop", &other, 409);
    assert!(refusal.contains("has no replica"), "{refusal}");
    for (operation, status) in [
        (json!({"do": "pause-driver", "target": "node1"}), 400),
        (json!({"do": "leave-node"}), 409),
        (json!({"do": "crash-driver", "down": "1000d"}), 202),
        (json!({"do": "pause-driver"}), 409),
    ] {
        send(&live, "POST", "/v1/operations", &operation, status);
    }
    let unknown = call(&live.server.url, "GET", "/v1/leases?holder=node9", "");
    assert_eq!(unknown.status, 404);
    let reversed = call(
        &live.server.url,
        "GET",
        "/v1/batches?since=2026-03-21&until=2026-03-20",
        "",
    );
    assert_eq!(reversed.status, 400);
}

#[test]
fn invalid_changes_are_refused() {
    let live = Live::start(SMALL);
    for (method, path, body, message) in [
        ("POST", "/v1/operations", json!({}), "missing field `do`"),
        (
            "POST",
            "/v1/operations",
            json!({"do": "explode"}),
            "unknown variant `explode`",
        ),
        (
            "POST",
            "/v1/operations",
            json!({"do": "crash-node", "at": "1s"}),
            "`at` is for scenario",
        ),
        (
            "POST",
            "/v1/operations",
            json!({"do": "crash-node", "node": "node7"}),
            "`node7`",
        ),
        (
            "POST",
            "/v1/operations",
            json!({"do": "crash-node", "ppm": 3}),
            "`ppm`",
        ),
        (
            "POST",
            "/v1/operations",
            json!({"do": "crash-store"}),
            "leasehold check",
        ),
        ("POST", "/v1/tables", json!({"count": 0}), ""),
        (
            "POST",
            "/v1/tables",
            json!({"count": 4_000_000_000_u32}),
            "16777216",
        ),
        ("POST", "/v1/tables", json!([1]), "request body"),
        ("DELETE", "/v1/tables/x", json!({}), "`x`"),
        (
            "PATCH",
            "/v1/store",
            json!({"format": "gzip"}),
            "`gzip` is not a format",
        ),
        (
            "PATCH",
            "/v1/store",
            json!({"snapshot_every": 1}),
            "outside 2..=",
        ),
    ] {
        let problem = send(&live, method, path, &body, 400);
        assert!(
            problem.contains(message),
            "{method} {path} {body}: {problem}"
        );
    }
    let large = Value::String("x".repeat(100_000));
    send(&live, "POST", "/v1/operations", &large, 413);
    assert_eq!(live.server.view.status().accepted, 20);
}

#[test]
fn changed_format_is_stored() {
    let live = Live::start(SMALL);
    send(
        &live,
        "PATCH",
        "/v1/store",
        &json!({"format": "naive"}),
        202,
    );
    let store = &**live.server.view.store();
    let stored = read_catalog(store).unwrap().unwrap();
    assert_eq!(stored.settings().store.format.name(), "naive");
}

#[test]
fn instance_is_degraded_as_soon_as_no_node_runs() {
    // These leases last for at least 30 s of real time.
    let scenario = format!("{SMALL}\n[timings]\nlease-interval = '120s'");
    let live = Live::start_at_speed(&scenario, Speed::Times(2.0));
    for node in ["node1", "node2", "node3"] {
        let crash = json!({"do": "crash-node", "node": node});
        send(&live, "POST", "/v1/operations", &crash, 202);
    }
    live.until("no partition is served", |view| {
        view.status().error.as_deref() == Some("no partition is served")
    });
    // The leases are still valid.
    assert_eq!(live.server.view.status().accepted, 20);
    assert_eq!(call(&live.server.url, "GET", "/healthz", "").status, 503);
}

#[test]
fn full_store_leads_to_expired_leases() {
    let live = Live::start(SMALL);
    let url = &live.server.url;
    let is_healthy = || call(url, "GET", "/healthz", "").status == 200;
    live.until("the server is healthy", |_| is_healthy());
    let full = json!({"do": "fill-store", "for": "60s"});
    send(&live, "POST", "/v1/operations", &full, 202);
    live.until("all leases count as expired", |view| {
        view.status().expired >= 20
    });
    live.until_held();
    live.until("the server is healthy again", |_| is_healthy());

    // This fault outlasts the test, so the test can't miss it.
    let full = json!({"do": "fill-store", "for": "1d"});
    send(&live, "POST", "/v1/operations", &full, 202);
    live.until("all leases have expired", |view| {
        view.status().accepted == 0
    });
    assert_eq!(call(url, "GET", "/healthz", "").status, 503);
    let primary = call(url, "GET", "/v1/primary/table/1/0", "");
    assert_eq!(primary.status, 404, "{primary:?}");
    let nodes = live.server.view.status().nodes;
    assert!(nodes.iter().all(|node| node.leases == 0));
}

#[test]
fn format_that_exceeds_the_value_limit_is_refused() {
    let limits = Limits {
        max_value_bytes: 8_000,
        ..Limits::default()
    };
    let store = OpenStore::new(Arc::new(MemoryStore::with_limits(limits)));
    let scenario = format!("format = 'columnar'\n{SMALL}");
    let live = Live::start_with(store, &scenario, Speed::Times(20.0), |store| store);
    live.until_held();
    let naive = json!({"format": "naive", "layout": "delta"});
    assert!(send(&live, "PATCH", "/v1/store", &naive, 400).contains("8000 bytes"));
    live.until("the previous settings are in use", |view| {
        let status = view.status();
        status.layout == "delta" && status.format == "columnar" && status.batches > 5
    });
    let before = live.server.view.status();
    live.until("leases are renewed", |view| {
        view.status().renewals > before.renewals + 2
    });
    assert_eq!(live.server.view.status().accepted, 20);
}

#[test]
fn faults_of_the_network_and_of_drivers_are_shown() {
    let live = Live::start(SMALL);
    live.until("all partitions are served", |view| {
        view.status().first_all_served.is_some()
    });
    let cut = json!({"do": "partition", "from": "node1", "to": "all", "for": "1d"});
    send(&live, "POST", "/v1/operations", &cut, 202);
    live.until("the other nodes have taken over", |view| {
        let status = view.status();
        let node = &status.nodes[0];
        status.outages == 1 && node.state == NodeState::CutOff && node.leases == 0
    });

    let cut = json!({"do": "partition", "from": "driver1", "to": "store", "for": "1d"});
    let pause = json!({"do": "pause-driver", "target": "driver1", "for": "1d"});
    for (fault, state) in [(cut, DriverState::CutOff), (pause, DriverState::Paused)] {
        send(&live, "POST", "/v1/operations", &fault, 202);
        live.until("the driver's fault is shown", |view| {
            view.status().drivers[0] == state
        });
    }
}

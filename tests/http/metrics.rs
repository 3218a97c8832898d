//! `/metrics`, and the metrics that the monitoring files in `docs/` use.

use std::collections::BTreeSet;

use leasehold_daemon::format_sampler::FormatSampler;
use serde_json::json;

use crate::client::call;
use crate::support::live::Live;
use crate::support::server::serve_simulation;
use crate::support::{exchange, load};

fn scrape(url: &str) -> String {
    let response = call(url, "GET", "/metrics", "");
    assert!(
        response
            .content_type
            .starts_with("application/openmetrics-text")
    );
    assert!(response.body.ends_with("# EOF\n"));
    response.body
}

/// The value of a series.
fn value(metrics: &str, series: &str) -> f64 {
    let value = metrics.lines().find_map(|line| line.strip_prefix(series));
    let value = value.unwrap_or_else(|| panic!("no {series} in {metrics}"));
    value.trim().parse().unwrap()
}

#[test]
fn metrics_follow_the_cluster() {
    let live = Live::start("[cluster]\ntables = 4\npartitions = 5");
    let url = &live.server.url;
    let before = scrape(url);
    assert_eq!(
        value(&before, r#"leasehold_leases{state="accepted"}"#),
        20.0
    );
    assert_eq!(value(&before, "leasehold_partitions"), 20.0);
    let accepted = r#"leasehold_negotiations_total{result="accepted"}"#;
    assert_eq!(value(&before, accepted), 20.0);
    let naive = value(&before, r#"leasehold_batch_bytes{format="naive"}"#);
    assert!(naive > value(&before, r#"leasehold_batch_bytes{format="columnar"}"#));
    let crash = json!({"do": "crash-node", "node": "node1"}).to_string();
    call(url, "POST", "/v1/operations", &crash);
    live.until("the other nodes have its leases", |view| {
        let nodes = view.status().nodes;
        nodes[0].leases == 0 && nodes[1].leases + nodes[2].leases == 20
    });
    let after = scrape(url);
    assert_eq!(value(&after, r#"leasehold_leases_held{node="node1"}"#), 0.0);
    for counter in [
        "leasehold_leases_expired_total",
        "leasehold_leases_granted_total",
        "leasehold_renewals_total",
        "leasehold_renewal_margin_seconds_count",
        r#"leasehold_batch_writes_total{result="committed"}"#,
    ] {
        let (before, after) = (value(&before, counter), value(&after, counter));
        assert!(after > before, "{counter}");
    }
}

#[test]
fn dashboards_and_alerts_use_existing_metrics() {
    let live = Live::start("[cluster]\ntables = 1\npartitions = 1");
    let data = tempfile::tempdir().unwrap();
    std::fs::create_dir(data.path().join("store")).unwrap();
    let path = data.path().display().to_string();
    let view = &live.server.view;
    view.update_status(|status| status.data = Some(path));
    FormatSampler::start(view.clone()).unwrap().finish();
    call(&live.server.url, "GET", "/v1/status", "");
    // Another server has the metrics of node processes and client requests.
    let other = serve_simulation(60);
    exchange::show(&other.view, 1);
    load::show(&other.view);
    let metrics = scrape(&live.server.url) + &scrape(&other.url);
    // Names of series and, for histograms, of metrics.
    let existing: BTreeSet<&str> = metrics
        .lines()
        .map(|line| line.strip_prefix("# TYPE ").unwrap_or(line))
        .filter_map(|line| line.split(['{', ' ']).next())
        .collect();
    let mut used = BTreeSet::new();
    for file in [
        include_str!("../../docs/grafana.json"),
        include_str!("../../docs/prometheus-rules.yml"),
        include_str!("../../docs/OPERATIONS.md"),
    ] {
        let words = file.split(|c: char| !(c.is_ascii_alphanumeric() || "_:".contains(c)));
        used.extend(
            words.filter(|word| word.starts_with("leasehold_") || word.starts_with("process_")),
        );
    }
    assert!(used.len() > 25, "{used:?}");
    // Only a build with TLS has it: tests/cli/tls.rs checks its name.
    assert!(used.remove("leasehold_certificate_expiry_timestamp_seconds"));
    if !cfg!(target_os = "linux") {
        // Only Linux has the metrics of the process.
        used.retain(|name| !name.starts_with("process_"));
    }
    let missing: Vec<_> = used.difference(&existing).collect();
    assert!(missing.is_empty(), "{missing:?}");
}

//! The series that `run`, a driver and a node serve at `/metrics`, with their types and the names
//! of their labels.

use std::path::Path;

use leasehold_embed::http_client::BlockingHttpClient;
use leasehold_embed::tls::{Tls, TlsFiles};
use leasehold_test_util::{TIMEOUT, eventually};
use serde_json::Value;

use super::names::Names;
use crate::support::command::command;
use crate::support::processes::{Instance, Node, start_run};

/// Adds the series of a page in the OpenMetrics format. A label is a name of its own, so that a
/// series can get more labels.
fn add_series<'a>(names: &mut Names, process: &str, lines: impl Iterator<Item = &'a str>) {
    let mut type_name = "";
    for line in lines {
        if let Some(declaration) = line.strip_prefix("# TYPE ") {
            type_name = declaration.split_once(' ').unwrap().1;
        } else if !line.starts_with('#') {
            let (series, rest) = line.split_once(['{', ' ']).unwrap();
            names.add_typed(&format!("{process} {series}"), type_name);
            // Every second part is the value of a label.
            for part in rest.split('"').step_by(2) {
                if let Some(label) = part.trim_start_matches(',').strip_suffix('=') {
                    names.add(&format!("{process} {series}{{{label}}}"));
                }
            }
        }
    }
}

fn get(client: &BlockingHttpClient, url: &str, path: &str) -> String {
    let response = client.get(&url.parse().unwrap(), path).unwrap();
    std::io::read_to_string(response).unwrap()
}

/// The simulation has a store on disk, client requests and TLS, because each of them adds series.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn metrics_of_a_simulation_are_kept() {
    let folder = tempfile::tempdir().unwrap();
    let certificates = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/etcd");
    let mut run = command(
        &folder,
        "run --tables 2 --requests 500 --speed 25 --listen 127.0.0.1:0",
    );
    run.arg("--cert-file").arg(certificates.join("member.pem"));
    run.arg("--key-file").arg(certificates.join("member.key"));
    run.arg("--trusted-ca-file")
        .arg(certificates.join("ca.pem"));
    let (_process, url, _) = start_run(&mut run);
    let files = TlsFiles {
        trusted_ca: certificates.join("ca.pem"),
        identity: None,
    };
    let client =
        BlockingHttpClient::new(None, &Tls::load(&files, false).unwrap(), TIMEOUT).unwrap();
    eventually("the formats are sampled, and the load is known", || {
        let status: Value = get(&client, &url, "/v1/status").parse().unwrap();
        let hot: Value = get(&client, &url, "/v1/hot").parse().unwrap();
        let has_load = hot["nodes"][0]["times_average"].is_number();
        let is_ready = status["format_sample"].is_object() && has_load;
        is_ready.then_some(()).ok_or(format!("{status}\n{hot}"))
    });
    let mut names = Names::default();
    add_series(&mut names, "run", get(&client, &url, "/metrics").lines());
    names.assert_keeps_snapshot("metrics-run.txt");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn metrics_of_a_driver_and_a_node_are_kept() {
    let driver = Instance::start_with_long_leases(&["--nodes", "1"]);
    let node = Node::start(&driver, "node1", &[]);
    driver.until_held();
    driver.until("the formats are sampled", |status| {
        status.format_sample.is_some()
    });
    let client = BlockingHttpClient::new(None, &Tls::default(), TIMEOUT).unwrap();
    let mut names = Names::default();
    // The series of the load appear at the end of a window of 10 s. The simulation has them too.
    let page = get(&client, &driver.url, "/metrics");
    let lines = page.lines();
    let lines = lines.filter(|line| !line.starts_with("leasehold_node_load"));
    add_series(&mut names, "driver", lines);
    let page = get(&client, &node.url(), "/metrics");
    add_series(&mut names, "node", page.lines());
    names.assert_keeps_snapshot("metrics-real.txt");
}

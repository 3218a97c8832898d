//! The blocks of commands in docs/OPERATIONS.md start a cluster, drain a node and kill a driver.
//! Others set up a cluster with TLS.

use std::net::TcpListener;
use std::ops::Range;
use std::path::Path;
use std::process::Command;

use crate::stall::repeat_if_stalled;

/// The ports of the document, which another process may use. `711` and `712` are followed by a
/// digit.
const PORTS: [(&str, &str); 4] = [
    (":2379", "00"),
    (":2380", "01"),
    (":711", "1"),
    (":712", "2"),
];

/// The `shell` blocks of the section with this heading.
fn shell_blocks(heading: &str) -> String {
    let document = include_str!("../../docs/OPERATIONS.md");
    let (_, rest) = document.split_once(&format!("# {heading}\n")).unwrap();
    let section = rest.split("\n##").next().unwrap();
    let starts = section.split("```shell\n").skip(1);
    starts
        .map(|start| start.split("```").next().unwrap())
        .collect()
}

#[test]
#[ignore = "needs etcd and curl"]
fn documented_cluster_serves_all_partitions_after_the_death_of_a_driver() {
    // The takeover must be complete before the leases expire. A wait until all partitions are
    // served would hide an outage.
    repeat_if_stalled(assert_documented_commands_work);
}

fn assert_documented_commands_work() {
    let text = run(shell_blocks("Several drivers on etcd"), 190..195);
    assert!(text.contains("node2 is drained"), "{text}");
    let lines = text.lines();
    let served = lines.filter_map(|line| line.strip_prefix("leasehold_node_partitions_served "));
    let served: Vec<u32> = served.map(|count| count.parse().unwrap()).collect();
    assert_eq!((served.len(), served.iter().sum()), (3, 1_000), "{text}");
}

#[test]
#[ignore = "needs openssl"]
fn documented_cluster_on_several_machines_serves_all_partitions() {
    let script = shell_blocks("Run on several machines")
        .replace("10.0.0.11", "127.0.0.1")
        .replace("10.0.0.1", "127.0.0.1");
    assert!(!script.contains("insecure"), "{script}");
    // The last command is repeated until the node has all leases.
    let (setup, query) = script.split_once("leasehold nodes").unwrap();
    let script = format!(
        "set -e; trap 'kill -9 $(jobs -p)' EXIT\n{setup}\nquery() {{ leasehold nodes{query}}}\n\
         until query | grep 'node1 .* 1,000 '; do sleep 1; done"
    );
    run(script, 195..200);
}

/// Runs a script that must succeed, and returns its output. `candidates` are the hundreds of the
/// ports that it may use instead of the documented ones.
fn run(mut script: String, mut candidates: Range<u16>) -> String {
    // Below the range from which the system assigns ports.
    let is_free = |hundreds: &u16| {
        (0..24).all(|port| TcpListener::bind(("127.0.0.1", hundreds * 100 + port)).is_ok())
    };
    let hundreds = candidates.find(is_free).unwrap();
    for (port, suffix) in PORTS {
        script = script.replace(port, &format!(":{hundreds}{suffix}"));
    }
    let folder = tempfile::tempdir().unwrap();
    let programs = Path::new(env!("CARGO_BIN_EXE_leasehold")).parent().unwrap();
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
    // `timeout` ends the whole process group.
    let mut shell = Command::new("timeout");
    shell
        .args(["120", "bash", "-c", &script])
        .current_dir(&folder);
    let output = shell
        .envs([("PATH", &*path), ("no_proxy", "*")])
        .env("TMPDIR", folder.path())
        .env("XDG_STATE_HOME", folder.path())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

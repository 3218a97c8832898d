//! The blocks of commands in docs/OPERATIONS.md start a cluster, drain a node and kill a driver.

use std::net::TcpListener;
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

fn shell_blocks(document: &str) -> String {
    let starts = document.split("```shell\n").skip(1);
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
    let mut script = shell_blocks(include_str!("../../docs/OPERATIONS.md"));
    // Below the range from which the system assigns ports.
    let is_free = |hundreds: &u16| {
        (0..24).all(|port| TcpListener::bind(("127.0.0.1", hundreds * 100 + port)).is_ok())
    };
    let hundreds = (190..200).find(is_free).unwrap();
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
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.contains("node2 is drained"), "{text}");
    let lines = text.lines();
    let served = lines.filter_map(|line| line.strip_prefix("leasehold_node_partitions_served "));
    let served: Vec<u32> = served.map(|count| count.parse().unwrap()).collect();
    assert_eq!((served.len(), served.iter().sum()), (3, 1_000), "{text}");
}

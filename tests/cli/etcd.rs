//! `leasehold driver --store etcd://…`, and the queries that read such a store.

use std::process::Output;

use crate::support::program;

/// Runs a command in an empty directory, which must stay empty.
fn leasehold(arguments: &[&str]) -> Output {
    let directory = tempfile::tempdir().unwrap();
    let output = program()
        .args(arguments)
        .current_dir(directory.path())
        .env_remove("ETCDCTL_USER")
        .output()
        .unwrap();
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    output
}

fn errors(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[cfg(not(feature = "etcd"))]
#[test]
fn build_without_etcd_refuses_etcd_stores() {
    for command in ["init", "driver", "leases", "sizes", "verify", "store-bench"] {
        let output = leasehold(&[command, "--store", "etcd://127.0.0.1:1/x"]);
        assert_eq!(output.status.code(), Some(2));
        let errors = errors(&output);
        assert!(errors.contains("--features etcd"), "{command}: {errors}");
    }
}

#[test]
fn invalid_store_arguments_are_refused() {
    for (arguments, wanted) in [
        (vec!["run", "--store", "etcd://"], "has no valid host"),
        (
            vec!["run", "--store", "etcd://a/b"],
            "use `leasehold driver`",
        ),
        (
            vec!["run", "--store", "redis://a"],
            "expected sled, memory or etcd://",
        ),
        (
            vec!["run", "--user", "root:secret"],
            "--user requires --store etcd://",
        ),
        (
            vec!["run", "--store", "memory", "--cacert", "x"],
            "--cacert requires --store etcd://",
        ),
        (vec!["leases", "--store", "sled"], "etcd://host:port"),
    ] {
        let output = leasehold(&arguments);
        assert_eq!(output.status.code(), Some(2), "{arguments:?}");
        let errors = errors(&output);
        assert!(errors.contains(wanted), "{arguments:?}: {errors}");
        assert!(!errors.contains("secret"), "{errors}");
    }
}

#[cfg(feature = "etcd")]
use leasehold_test_util::etcd;

#[cfg(feature = "etcd")]
#[test]
#[ignore = "needs etcd"]
fn cluster_in_etcd_is_continued_and_queried() {
    use crate::support::processes::{Instance, Node, start_run};

    let server = etcd::Etcd::start(&[]);
    drop(server.open("warm"));
    let address = server.address("prod");
    let run = |more: &[&str]| leasehold(&[&["init"], more].concat());
    // A naive batch of 25,000 leases exceeds the request limit. The error names formats that fit.
    let naive = server.address("naive");
    assert!(run(&["--store", &naive, "--nodes", "1"]).status.success());
    let mut command = program();
    command
        .args([
            "driver",
            "--listen",
            "127.0.0.1:0",
            "--for",
            "1m",
            "--store",
            &naive,
        ])
        .env_remove("ETCDCTL_USER");
    let full = ["--format", "naive", "--layout", "full", "--nodes", "1"];
    let (mut refused, url, log) = start_run(command.args(&full[..4]));
    let node = Node::start_at(&url, "node1", &[]);
    assert_eq!(refused.0.wait().unwrap().code(), Some(1));
    drop(node);
    let why = log.join().unwrap().concat();
    for wanted in [
        "the naive batch of 4425018 bytes, 25000 leases",
        "limit of 1572864 bytes",
        "--max-request-bytes",
        "(--format compact)",
        "(--format columnar)",
        "(--layout delta)",
    ] {
        assert!(why.contains(wanted), "{why}");
    }

    // If the limit is exceeded later, the cluster continues with another format.
    let driver = Instance::start(&[&["--store", &address], &full[..]].concat());
    let node = Node::start(&driver, "node1", &[]);
    driver.until_held();
    driver.create_tables(2_000);
    driver.until("the format has changed", |status| {
        status.format == "columnar" && status.accepted == 10_040
    });
    drop((driver, node));

    let more = ["--store", &address, "--tables", "2009"];
    let refused = run(&more);
    assert_eq!(refused.status.code(), Some(1));
    assert!(errors(&refused).contains("--change-cluster"));
    let changed = run(&[&more[..], &["--change-cluster"]].concat());
    assert!(errors(&changed).contains("creates 1 table with 5 partitions"));
    for (arguments, wanted) in [
        (vec!["leases", "table/1/0"], "accepted"),
        (vec!["leases", "--json"], "\"holder_name\""),
        (vec!["sizes", "--last", "3"], "3 batches stored "),
        (vec!["verify"], "no damage found"),
    ] {
        let output = leasehold(&[&arguments[..], &["--store", &address]].concat());
        assert!(
            output.status.success(),
            "{arguments:?}: {}",
            errors(&output)
        );
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(text.contains(wanted), "{arguments:?}: {text}");
    }
    let watch = leasehold(&["leases", "--watch", "--store", &address]);
    assert_eq!(watch.status.code(), Some(2));
    assert!(errors(&watch).contains("--url"));
}

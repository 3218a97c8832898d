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
            vec!["run", "--store", "memory", "--etcd-cacert", "x"],
            "--etcd-cacert requires --store etcd://",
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
    use crate::support::processes::{Instance, Node};

    let server = etcd::Etcd::start(&[]);
    drop(server.open("warm"));
    let address = server.address("prod");
    let run = |more: &[&str]| leasehold(&[&["init"], more].concat());
    // A naive batch of 25,000 leases exceeds the request limit. The error names a format that fits.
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
    let refused = command.args(&full[..4]).output().unwrap();
    assert_eq!(refused.status.code(), Some(2));
    let why = errors(&refused);
    for wanted in ["25,000 partitions", "1572864 bytes", "--format columnar"] {
        assert!(why.contains(wanted), "{why}");
    }

    // The limit is exceeded later, because a node with a long name joins. The cluster then
    // continues in another format.
    let driver = Instance::start(&[&["--store", &address], &full[..]].concat());
    driver.create_tables(1_600);
    let node = Node::start(&driver, &"n".repeat(60), &[]);
    driver.until("all leases are accepted", |status| status.accepted == 8_040);
    drop((driver, node));

    let more = [
        "--store", &address, "--tables", "1609", "--format", "columnar",
    ];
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

//! `leasehold driver --store etcd://…`, and the queries that read such a store.

#[cfg(all(unix, feature = "etcd"))]
mod compaction;
#[cfg(all(unix, feature = "etcd"))]
mod waiting;

use crate::support::command::{Outcome, leasehold};

/// Runs a command in an empty directory, which must stay empty.
fn run_in_empty_directory(arguments: &[&str]) -> Outcome {
    let directory = tempfile::tempdir().unwrap();
    let output = leasehold(directory.path(), arguments);
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    output
}

#[cfg(not(feature = "etcd"))]
#[test]
fn build_without_etcd_refuses_etcd_stores() {
    for command in ["init", "driver", "leases", "sizes", "verify", "store-bench"] {
        let output = run_in_empty_directory(&[command, "--store", "etcd://127.0.0.1:1/x"]);
        assert_eq!(output.code, 2, "{output:?}");
        let errors = output.stderr;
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
            vec!["driver", "--user", "root"],
            "--user requires --store etcd://",
        ),
        (
            vec!["driver", "--store", "memory", "--etcd-cacert", "x"],
            "--etcd-cacert requires --store etcd://",
        ),
        (
            vec!["run", "--user", "root"],
            "remove --user, or use `leasehold driver`",
        ),
        (vec!["leases", "--store", "sled"], "etcd://host:port"),
    ] {
        let output = run_in_empty_directory(&arguments);
        assert_eq!(output.code, 2, "{arguments:?}");
        let errors = output.stderr;
        assert!(errors.contains(wanted), "{arguments:?}: {errors}");
        assert!(!errors.contains("secret"), "{errors}");
    }
}

#[cfg(feature = "etcd")]
#[test]
#[ignore = "needs etcd"]
fn cluster_in_etcd_is_continued_and_queried() {
    use leasehold_test_util::etcd;

    use crate::support::processes::{Instance, Node};

    let server = etcd::Etcd::start(&[]);
    drop(server.open("warm"));
    let address = server.address("prod");
    let run = |more: &[&str]| run_in_empty_directory(&[&["init"], more].concat());
    // A naive batch of 25,000 leases exceeds the request limit. The error names a format that fits.
    let naive = server.address("naive");
    run(&["--store", &naive, "--nodes", "1"]).expect_code(0);
    let driver = format!(
        "driver --listen 127.0.0.1:0 --for 1m --store {naive} --format naive --layout full"
    );

    let refused = leasehold(".", &driver);
    assert_eq!(refused.code, 2, "{refused:?}");
    let why = refused.stderr;
    for wanted in ["25,000 partitions", "1572864 bytes", "--format columnar"] {
        assert!(why.contains(wanted), "{why}");
    }

    // The limit is exceeded later, because a node with a long name joins. The cluster then
    // continues in another format.
    let full = ["--format", "naive", "--layout", "full", "--nodes", "1"];
    let driver = Instance::start(&[&["--store", &address], &full[..]].concat());
    driver.create_tables(1_600);
    let node = Node::start(&driver, &"n".repeat(60), &[]);
    driver.until("all leases are accepted", |status| status.accepted == 8_040);
    drop((driver, node));

    let more = [
        "--store", &address, "--tables", "1609", "--format", "columnar",
    ];
    let refused = run(&more);
    assert_eq!(refused.code, 1, "{refused:?}");
    assert!(refused.stderr.contains("--change-cluster"));
    let changed = run(&[&more[..], &["--change-cluster"]].concat());
    assert!(changed.stderr.contains("creates 1 table with 5 partitions"));
    for (arguments, wanted) in [
        (vec!["leases", "table/1/0"], "accepted"),
        (vec!["leases", "--json"], "\"holder_name\""),
        (vec!["sizes", "--last", "3"], "3 batches stored "),
        (vec!["verify"], "no damage found"),
    ] {
        let output = run_in_empty_directory(&[&arguments[..], &["--store", &address]].concat());
        assert_eq!(output.code, 0, "{arguments:?}: {}", output.stderr);
        let text = output.stdout_text();
        assert!(text.contains(wanted), "{arguments:?}: {text}");
    }
    let watch = run_in_empty_directory(&["leases", "--watch", "--store", &address]);
    assert_eq!(watch.code, 2, "{watch:?}");
    assert!(watch.stderr.contains("--url"));
}

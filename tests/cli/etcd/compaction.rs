//! Who compacts the history of etcd: the refusals of `init` and `restore`, the stored answer, and
//! the warning of a driver.

use leasehold_metadata::catalog::settings::HistoryCompaction;
use leasehold_metadata::records::cluster::read_catalog;
use leasehold_metastorage::store::Metastorage;
use leasehold_test_util::etcd::{Etcd, write_history};
use leasehold_test_util::wait_until;

use crate::support::command::{Outcome, command, leasehold, run_command};
use crate::support::processes::{Instance, start_run};

fn shared_etcd() -> Etcd {
    let etcd = Etcd::start(&[]);
    drop(etcd.open("warm"));
    etcd.etcdctl(&["put", "other/config", "1"]);
    etcd
}

fn stored_setting(etcd: &Etcd, prefix: &str) -> Option<HistoryCompaction> {
    let catalog = read_catalog(&etcd.open(prefix)).unwrap()?;
    Some(catalog.settings().store.history_compaction)
}

fn assert_is_refused(outcome: &Outcome, cause: &str) {
    assert_eq!(outcome.code, 1, "{outcome:?}");
    let words: Vec<_> = outcome.stderr.split_whitespace().collect();
    for wanted in [cause, "--history-compaction external"] {
        assert!(words.join(" ").contains(wanted), "{outcome:?}");
    }
}

#[test]
#[ignore = "needs etcd"]
fn init_needs_an_answer_in_a_shared_etcd_and_stores_it() {
    let etcd = shared_etcd();
    let store = etcd.address("ours");
    let init = |flags: &str| leasehold(".", &format!("init --store {store} {flags}"));
    assert_is_refused(&init("--tables 1"), "`other/`");
    assert_eq!(stored_setting(&etcd, "ours"), None);

    let (_driver, url, _) = start_run(&mut command(
        ".",
        &format!("driver --listen 127.0.0.1:0 --store {store}"),
    ));
    let through_driver = |flags: &str| leasehold(".", &format!("init --url {url} {flags}"));
    assert_is_refused(&through_driver("--tables 1"), "`other/`");
    through_driver("--tables 1 --history-compaction external").expect_code(0);

    for (flags, expected) in [
        ("--tables 2", HistoryCompaction::External),
        ("--history-compaction driver", HistoryCompaction::Driver),
        ("--history-compaction auto", HistoryCompaction::Auto),
    ] {
        init(&format!("--change-cluster {flags}")).expect_code(0);
        assert_eq!(stored_setting(&etcd, "ours"), Some(expected));
    }
    let changed = init("--change-cluster --history-compaction driver");
    assert!(
        changed.stderr.contains("from auto to driver"),
        "{changed:?}"
    );
}

#[test]
#[ignore = "needs etcd"]
fn init_names_the_role_that_a_limited_user_lacks() {
    let etcd = Etcd::start(&[]);
    drop(etcd.open("warm"));
    etcd.enable_users(&["ours/", "leasehold-retention:"]);
    let store = etcd.address("ours");
    let init = |user: &str, flags: &str| {
        let mut init = command(
            ".",
            format!("init --tables 1 --store {store} {flags}").trim_end(),
        );
        run_command(init.env("ETCDCTL_USER", user))
    };
    assert_is_refused(&init("keeper:word", ""), "role `root`");
    let as_root = init("root:secret", "").expect_code(0);
    assert!(!as_root.stderr.contains("`root`"), "{as_root:?}");
    let changed = init("keeper:word", "--change-cluster").expect_code(0);
    assert!(changed.stderr.contains("`root`"), "{changed:?}");
}

#[test]
#[ignore = "needs etcd"]
fn restore_does_not_take_the_answer_from_the_backup() {
    let etcd = shared_etcd();
    let folder = tempfile::tempdir().unwrap();
    let run = |line: String| leasehold(&folder, &line);
    let [old, new] = ["old", "new"].map(|prefix| etcd.address(prefix));
    run(format!(
        "init --tables 1 --store {old} --history-compaction driver"
    ))
    .expect_code(0);
    run(format!("backup file --store {old}")).expect_code(0);
    let restore = format!("restore file --yes --store {new}");
    assert_is_refused(&run(restore.clone()), "`other/`");
    assert_eq!(etcd.etcdctl(&["get", "--prefix", "new/"]), "");
    run(format!("{restore} --history-compaction external")).expect_code(0);
    assert_eq!(
        stored_setting(&etcd, "new"),
        Some(HistoryCompaction::External)
    );
}

#[test]
#[ignore = "needs etcd"]
fn driver_warns_until_the_history_is_compacted() {
    let etcd = Etcd::start(&["--quota-backend-bytes=16000000"]);
    drop(etcd.open("warm"));
    let store = etcd.address("ours");
    leasehold(".", &format!("init --tables 1 --store {store}")).expect_code(0);
    let other = etcd.open("other");
    write_history(&other, 12_200_000);
    wait_until("etcd is nearly full", || {
        other.quota_usage().unwrap().is_nearly_full()
    });
    let driver = Instance::start(&["--store", &store]);
    let status = driver.until("it warns", |status| status.compaction_warning.is_some());
    let warning = status.compaction_warning.unwrap();
    assert!(warning.contains("`other/`"), "{warning}");
    let metrics = ureq::get(format!("{}/metrics", driver.url)).call();
    let metrics = metrics.unwrap().body_mut().read_to_string().unwrap();
    assert!(metrics.contains("leasehold_history_not_compacted 1"));

    let change = format!("init --change-cluster --history-compaction driver --store {store}");
    leasehold(".", &change).expect_code(0);
    driver.until("the warning ends", |status| {
        status.compaction_warning.is_none()
    });
}

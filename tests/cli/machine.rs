//! Commands on a machine with a full disk, a wrong clock, ignored signals, or files of another
//! user.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;
use std::process::Command;

use leasehold_metastorage::store::{Metastorage, Op, Transaction};
use leasehold_stores::sled::SledStore;
use leasehold_test_util::send_signal;

use crate::support::PROGRAM;
use crate::support::command::{Outcome, run_command};
use crate::support::processes::start_run;

/// In a script, `$0` is the program, and this function runs a simulation in the directory `data`.
const RUN: &str = r#"run() { "$0" run --data data --listen 127.0.0.1:0 --speed max "$@"; }"#;

fn shell(folder: &Path, script: &str) -> Outcome {
    let mut shell = Command::new("sh");
    shell.args(["-ec", &format!("{RUN}\n{script}"), PROGRAM]);
    run_command(shell.current_dir(folder))
}

#[test]
fn signal_that_is_ignored_at_the_start_stays_ignored() {
    for name in ["HUP", "INT"] {
        let script = format!(
            r#"trap '' {name}; exec "$0" run --store memory --tables 1 --listen 127.0.0.1:0 --for 2s"#
        );
        let (mut process, _, log) = start_run(Command::new("sh").args(["-c", &script, PROGRAM]));
        send_signal(process.0.id(), name);
        assert_eq!(process.wait(), 0);
        let log = log.join().unwrap().join("\n");
        assert!(!log.contains(", ending"), "{log}");
    }
}

#[test]
fn command_that_creates_no_cluster_leaves_no_directory() {
    let folder = tempfile::tempdir().unwrap();
    for (script, code, message) in [
        (
            r#""$0" init --data a/b --change-cluster"#,
            1,
            "no cluster to change",
        ),
        (
            r#""$0" init --data a/b --tables 50000"#,
            2,
            "its limit is 625,000",
        ),
        (r#"ulimit -f 0; "$0" init --data a/b"#, 1, "too large"),
        (
            "run --tables 40000 --format naive",
            2,
            "use --format columnar",
        ),
        (r#""$0" check --for 18446744073709s"#, 2, "at most 10000d"),
    ] {
        let error = shell(folder.path(), script).expect_code(code).stderr;
        assert!(error.contains(message), "{error}");
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 0, "{script}");
    }
}

#[test]
#[ignore = "needs faketime"]
fn clock_before_1970_is_named_as_the_error() {
    let folder = tempfile::tempdir().unwrap();
    let output = shell(
        folder.path(),
        r#"run --tables 1 --for 1s; faketime 1969-06-01 "$0" verify --data data"#,
    );
    assert!(
        output
            .expect_code(1)
            .stderr
            .contains("clock shows a time before 1970")
    );
}

#[test]
#[ignore = "needs strace"]
fn directory_is_synced_after_a_file_gets_its_name() {
    let folder = tempfile::tempdir().unwrap();
    shell(
        folder.path(),
        "run --tables 1 --for 5s; mkdir out; echo [] > empty",
    )
    .expect_code(0);
    for command in [
        "backup out/file --data data",
        "encode empty --format naive --force --output out/file",
    ] {
        let script = format!(r#"strace -y -e trace=/rename,/link,fsync "$0" {command}"#);
        let calls = shell(folder.path(), &script).expect_code(0).stderr;
        let (_, after_rename) = calls.rsplit_once("out/file\"").unwrap();
        assert!(
            after_rename
                .lines()
                .any(|call| call.starts_with("fsync") && call.contains("/out>")),
            "{calls}"
        );
    }
}

#[test]
#[ignore = "needs strace"]
fn marker_and_redo_file_are_synced_after_a_failed_write() {
    let folder = tempfile::tempdir().unwrap();
    let script = r#"run --tables 1 --for 5s
        strace -f -y -o calls -e trace=/rename,fsync,fdatasync -e inject=fdatasync:error=EIO \
          "$0" run --data data --listen 127.0.0.1:0 --speed max --for 5s"#;
    shell(folder.path(), script).expect_code(1);
    let calls = fs::read_to_string(folder.path().join("calls")).unwrap();
    let (_, after_rename) = calls.split_once("leasehold.store.suspect").unwrap();
    for file in ["/leasehold.redo>", "/store>"] {
        let is_sync = |call: &str| call.contains("fsync(") && call.contains(file);
        assert!(after_rename.lines().any(is_sync), "{calls}");
    }
    shell(folder.path(), r#"run --for 5s; "$0" verify --data data"#).expect_code(0);
}

#[test]
fn new_store_belongs_to_the_owner_of_its_data_directory() {
    let folder = tempfile::tempdir().unwrap();
    // Only root can give a directory away.
    let script = r#"mkdir a b; chown 65534 a b || true
        "$0" init --tables 1 --data a; "$0" backup --data a file; "$0" restore file --yes --data b
        test "$(find a b -printf '%U\n' | sort -u | wc -l)" = 1"#;
    shell(folder.path(), script).expect_code(0);
}

/// Makes the file of a store mostly free.
fn write_and_delete(store: &Path) {
    let store = SledStore::open_existing(store).unwrap();
    store
        .invoke(Transaction::put(b"ballast", vec![1; 40 << 20]))
        .unwrap();
    let delete = Transaction {
        success: vec![Op::Delete(b"ballast"[..].into())],
        ..Transaction::default()
    };
    store
        .compact(store.invoke(delete).unwrap().revision)
        .unwrap();
    store.finish_compaction().unwrap();
}

#[test]
fn store_keeps_its_owner_and_is_defragmented_only_by_a_start_that_is_accepted() {
    let folder = tempfile::tempdir().unwrap();
    shell(folder.path(), "run --tables 1 --for 5s").expect_code(0);
    let store = folder.path().join("data/store");
    write_and_delete(&store);
    let files = || {
        let paths = fs::read_dir(&store)
            .unwrap()
            .map(|entry| entry.unwrap().path());
        paths.filter(|path| path.is_file())
    };
    for file in files() {
        fs::set_permissions(&file, PermissionsExt::from_mode(0o660)).unwrap();
        // Only root can give a file away.
        if file.metadata().unwrap().uid() == 0 {
            chown(&file, Some(65_534), Some(65_534)).unwrap();
        }
    }
    let access = |file: &fs::Metadata| (file.uid(), file.gid(), file.mode());
    let before = store.join("db").metadata().unwrap();
    for (script, code) in [("run --tables 2", 2), ("run --for 5s", 0)] {
        shell(folder.path(), script).expect_code(code);
        let is_replaced = store.join("db").metadata().unwrap().ino() != before.ino();
        assert_eq!(is_replaced, code == 0, "{script}");
        for file in files() {
            assert_eq!(
                access(&file.metadata().unwrap()),
                access(&before),
                "{file:?}"
            );
        }
    }
}

#[test]
#[ignore = "needs unshare, and permission to mount in a user namespace"]
fn shorter_retention_is_accepted_on_a_disk_that_is_full_of_history() {
    let folder = tempfile::tempdir().unwrap();
    // Half of the history stays, which is too much for a defragmentation. So the later runs must
    // reuse the space of the other half.
    let script = format!(
        r#"{RUN}
        mount -t tmpfs -o size=300m none "$1"; cd "$1"
        run --tables 20 --format naive --retain 1d --for 20m
        fallocate --length $(($(df --output=avail -m . | tail -1) - 62))M other
        if run --retain 2d --for 1s; then exit 1; fi
        for start in 1 2; do
          timeout 100 "$0" run --data data --listen 127.0.0.1:0 --speed max --retain 10m --for 20m
        done
        "$0" verify --data data"#
    );
    let mut unshare = Command::new("unshare");
    unshare.args([
        "--user",
        "--map-root-user",
        "--mount",
        "sh",
        "-ec",
        &script,
        PROGRAM,
    ]);
    let output = run_command(unshare.arg(folder.path()));
    assert!(
        output
            .expect_code(0)
            .stderr
            .contains("start again with a shorter --retain")
    );
}

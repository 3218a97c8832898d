//! `leasehold backup` and `leasehold restore`.

use std::fs::{self, File};
use std::io::Write;
use std::process::Stdio;

use leasehold_daemon::recovery::store_path;
use leasehold_format::codec::{Format, encode};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::catalog::members::MemberStates;
use leasehold_metadata::records::cluster::{RECORD_KEY, read_catalog, swap_record};
use leasehold_metadata::records::copy::COPY_KEY;
use leasehold_metadata::records::scenario::PROGRESS_KEY;
use leasehold_metadata::records::{BATCH_KEY, sizes};
use leasehold_metastorage::store::{Entry, Metastorage, Op, Range, Transaction};
use leasehold_stores::backup::export;
use leasehold_stores::sled::{REPAIR_ADVICE, SledStore};
use leasehold_test_util::wait_until;
use serde_json::Value;

use crate::support::background::BackgroundProcess;
use crate::support::cluster;
use crate::support::command::{
    assert_output, command, json_of, leasehold, outputs_of, run_command, stdout_of,
};
use crate::support::folders::file_names;

/// Arguments for `leasehold run` with 500 leases.
fn run_arguments(arguments: &[&'static str]) -> Vec<&'static str> {
    let common = [
        "run",
        "--listen",
        "127.0.0.1:0",
        "--tables",
        "20",
        "--speed",
        "max",
    ];
    [&common[..], arguments].concat()
}

fn entries(store: &SledStore, range: &Range) -> Vec<Entry> {
    store.range(range).unwrap()
}

#[test]
fn unusable_backup_replaces_no_file_and_is_not_called_valid() {
    let mut newer_batch = encode(Format::Columnar, &LeaseBatch::default()).unwrap();
    // Another version of the format, with its checksum.
    newer_batch[4] = 9;
    let checksum = crc32fast::hash(&[&newer_batch[..9], &newer_batch[13..]].concat());
    newer_batch[9..13].copy_from_slice(&checksum.to_le_bytes());
    let put = |key: &[u8], value: &[u8]| Op::Put(key.into(), value.into());
    for (fault, reason, can_be_repaired) in [
        (put(RECORD_KEY, b"x"), "cluster record is damaged", true),
        (Op::Delete(RECORD_KEY.into()), "no cluster record", true),
        (put(PROGRESS_KEY, b"x"), "scenario is damaged", true),
        (put(COPY_KEY, b"x"), "unfinished restore", false),
        (put(BATCH_KEY, &newer_batch), "needs a newer release", false),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path();
        let run = run_arguments(&["failover", "--data", "data", "--for", "5s"]);
        stdout_of(path, 0, &run);
        stdout_of(path, 0, "backup nightly --data data");
        let good = fs::read(path.join("nightly")).unwrap();
        let store = cluster::open(&path.join("data"));
        let write = Transaction {
            success: vec![fault],
            ..Transaction::default()
        };
        store.invoke(write).unwrap();
        export(&store, File::create(path.join("bad")).unwrap(), |_, _| ()).unwrap();
        drop(store);

        for arguments in [
            "backup nightly --force --data data",
            "backup new --data data",
            "restore bad --dry-run",
            "restore bad --data restored",
        ] {
            assert_output(path, 1, arguments, reason);
        }
        assert!(fs::read(path.join("nightly")).unwrap() == good, "{reason}");
        let mut expected = vec!["bad", "data", "nightly"];
        if can_be_repaired {
            expected.push("restored");
        }
        let mut names = file_names(path);
        names.sort();
        assert_eq!(names, expected, "{reason}");
    }
}

#[test]
fn restore_and_the_driver_name_the_nodes_for_which_partitions_wait() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    let timings = "--lease-interval 1s --max-skew 50ms";
    stdout_of(
        path,
        0,
        &format!("init --tables 1 --replicas 1 {timings} --data first"),
    );
    let store = cluster::open(&path.join("first"));
    let old = read_catalog(&store).unwrap().unwrap();
    let members = MemberStates::new(&["former1".into(), "former2".into()]);
    let new = old.with_record(old.with_members(members));
    swap_record(&store, Some(old.encoded().clone()), &new).unwrap();
    drop(store);
    stdout_of(path, 0, "backup backup --data first");

    let id = old.record().identity.id;
    for arguments in [
        format!("init --cluster-id {id} --data first"),
        "restore backup --data second".to_owned(),
    ] {
        let text = outputs_of(path, 0, &format!("{arguments} --yes --longest-lease 1s"));
        let text = text.replace('\n', " ");
        for part in ["former1, former2", "for 5m", "leasehold nodes remove NAME"] {
            assert!(text.contains(part), "{text}");
        }
    }
    let mut driver = command(path, "driver --data second --listen 127.0.0.1:0");
    let mut driver = BackgroundProcess::start(&mut driver);
    let url = driver.wait_for_instance(&path.join("second")).url;
    let node = format!("node --name present --driver {url} --listen 127.0.0.1:0");
    let _node = BackgroundProcess::start(&mut command(path, &node));
    wait_until("the driver names the nodes", || {
        let log = driver.stderr();
        log.contains("partitions wait for nodes") && log.contains("nodes=former1,former2")
    });
}

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn running_cluster_is_backed_up_and_restored() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    let mut instance = command(path, &run_arguments(&["--data", "data"]));
    let mut instance = BackgroundProcess::start(instance.stdout(Stdio::null()));
    let url = instance.wait_for_instance(&path.join("data")).url;
    // After half an hour of cluster time, some size records are packed and others still have their
    // keys.
    wait_until("batches", || {
        let output = leasehold(path, "sizes --json --data data");
        let rows = serde_json::from_slice::<Value>(&output.stdout);
        rows.is_ok_and(|sizes| sizes["summary"]["rows"].as_u64() > Some(720))
    });
    let first = json_of(path, 0, "backup --data data --json 1");
    assert_eq!(first["leases"], 500);
    assert_eq!(
        first["file_bytes"].as_u64(),
        Some(fs::metadata(path.join("1")).unwrap().len())
    );
    let wait_for_revision_after = |file: &str| {
        let backup = json_of(path, 0, &["restore", file, "--dry-run", "--json"]);
        wait_until("a later revision is stored", || {
            let response = ureq::get(format!("{url}/v1/status")).call();
            let status: Value = response.unwrap().body_mut().read_json().unwrap();
            status["revision"].as_u64().unwrap() > backup["revision"].as_u64().unwrap()
        });
    };
    wait_for_revision_after("1");
    let text = stdout_of(path, 0, &["backup", "--url", &url, "2"]);
    assert!(text.contains("500 leases; 2 has"), "{text}");
    wait_for_revision_after("2");
    let piped = leasehold(path, "backup --data data -").expect_code(0);
    fs::write(path.join("3"), piped.stdout).unwrap();
    instance.signal("INT");
    assert_eq!(instance.wait(), 0);

    // Packing changes no size record, so those of a copy are the first rows of the original.
    let original = cluster::open(&path.join("data"));
    let rows = sizes::read(&original, ClusterTime::ZERO, None, None).unwrap();
    let mut last = 0;
    for name in ["1", "2", "3"] {
        let data = format!("data-{name}");
        stdout_of(path, 0, &["restore", name, "--data", &data]);
        assert_eq!(file_names(&path.join(&data)), ["store"]);
        let copy = cluster::open(&path.join(&data));
        let revision = copy.revision().unwrap();
        assert!(revision > last, "the revision increases");
        last = revision;
        let copied = sizes::read(&copy, ClusterTime::ZERO, None, None).unwrap();
        let before = rows.partition_point(|row| row.revision <= revision);
        assert!(copied == rows[..before], "{name}: {before} rows");
        drop(copy);
        let verified = stdout_of(path, 0, &["verify", "--data", &data]);
        assert!(verified.contains("no damage found"), "{verified}");
    }
    assert_eq!(
        first["revision"].as_u64(),
        Some(cluster::open(&path.join("data-1")).revision().unwrap())
    );
    drop(original);

    // A backup of a directory has the same entries.
    let text = stdout_of(path, 0, &["backup", "--data", "data", "4"]);
    assert!(text.contains("500 leases"), "{text}");
    stdout_of(path, 0, &["restore", "4", "--data", "new/data"]);
    let (original, copy) = (
        cluster::open(&path.join("data")),
        cluster::open(&path.join("new/data")),
    );
    assert!(entries(&original, &Range::default()) == entries(&copy, &Range::default()));
    assert_eq!(original.revision(), copy.revision());
    drop((original, copy));
    let leases = |data: &str| stdout_of(path, 0, &["leases", "--json", "--data", data]);
    assert_eq!(leases("data"), leases("new/data"));
    // The restored store has no uncompacted history. It can be backed up too.
    stdout_of(path, 0, &["backup", "--data", "new/data", "5"]);
    assert_eq!(
        fs::read(path.join("4")).unwrap(),
        fs::read(path.join("5")).unwrap()
    );
    // The cluster continues from the restored data.
    let text = leasehold(
        path,
        &run_arguments(&["--data", "new/data", "--for", "15m"]),
    )
    .both_outputs();
    assert!(
        text.contains("continuing from") && text.contains("no outage"),
        "{text}"
    );
    let verified = stdout_of(path, 0, &["verify", "--data", "new/data"]);
    assert!(verified.contains("no damage found"), "{verified}");
}

#[test]
fn existing_files_are_kept_and_partial_files_removed() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    stdout_of(path, 0, &run_arguments(&["--for", "1m"]));
    stdout_of(path, 0, &["backup", "file"]);
    let before = fs::read(path.join("file")).unwrap();
    let text = outputs_of(path, 1, &["backup", "file"]);
    assert!(text.contains("--force"), "{text}");
    stdout_of(path, 0, &["backup", "file", "--force"]);
    assert_eq!(fs::read(path.join("file")).unwrap(), before);
    let text = outputs_of(path, 1, &["backup", "leasehold-data"]);
    assert!(text.contains("is a directory"), "{text}");
    outputs_of(path, 2, &["backup", "-", "--json"]);
    if cfg!(target_os = "linux") {
        let text = outputs_of(path, 1, &["backup", "/dev/full"]);
        assert!(text.contains("/dev/full"), "{text}");
        let full = fs::OpenOptions::new()
            .write(true)
            .open("/dev/full")
            .unwrap();
        let mut piped = command(path, &["backup", "-"]);
        run_command(piped.stdout(full)).expect_code(1);
    }

    let text = outputs_of(path, 1, &["restore", "file"]);
    assert!(
        text.contains("leasehold-data: the directory contains `store`"),
        "{text}"
    );
    let text = outputs_of(
        path,
        1,
        &["restore", "leasehold-data/store/db", "--data", "new"],
    );
    assert!(text.contains("not a backup"), "{text}");
    fs::write(path.join("cut"), &before[..before.len() - 1]).unwrap();
    let text = outputs_of(path, 1, &["restore", "cut", "--data", "new"]);
    assert!(
        text.contains(&format!("ends at byte {}", before.len() - 1)),
        "{text}"
    );
    outputs_of(path, 1, &["restore", "cut", "--dry-run"]);
    let text = stdout_of(path, 0, &["restore", "file", "--dry-run"]);
    assert!(
        text.contains("500 leases; the backup is complete"),
        "{text}"
    );
    let text = outputs_of(path, 1, &["inspect", "file"]);
    assert!(text.contains("a backup of a whole store"), "{text}");
    fs::create_dir(path.join("empty")).unwrap();
    outputs_of(path, 1, &["restore", "cut", "--data", "empty"]);
    assert!(file_names(&path.join("empty")).is_empty());
    let mut left = file_names(path);
    left.sort();
    assert_eq!(left, ["cut", "empty", "file", "leasehold-data"]);
    let text = stdout_of(path, 0, &["restore", "file", "--data", "empty", "--json"]);
    let summary: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(
        (&summary["leases"], &summary["data"]),
        (&500.into(), &"empty".into())
    );
}

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn interrupted_restore_leaves_no_data() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    stdout_of(path, 0, &run_arguments(&["--for", "1m"]));
    stdout_of(path, 0, &["backup", "file"]);
    let backup = fs::read(path.join("file")).unwrap();
    // Starts a restore without the last byte of the backup, and waits until it has begun.
    let start_restore = |data: &str| {
        let mut restore = command(path, &["restore", "-", "--data", data]);
        let mut restore = BackgroundProcess::start(restore.stdin(Stdio::piped()));
        let mut input = restore.child().stdin.take().unwrap();
        input.write_all(&backup[..backup.len() - 1]).unwrap();
        let place = path.join(data);
        let has_begun = || {
            place.is_dir()
                && file_names(&place)
                    .iter()
                    .any(|name| name.starts_with(".restoring"))
        };
        wait_until("restore", has_begun);
        let unfinished = || {
            place
                .join(&file_names(&place)[0])
                .join("store/leasehold.store.suspect")
        };
        wait_until("store", || unfinished().exists());
        (restore, input)
    };
    let (mut restore, _input) = start_restore("asked");
    restore.signal("TERM");
    assert_eq!(restore.wait(), 143);
    assert!(!path.join("asked").exists());

    let (mut restore, _input) = start_restore("killed");
    let text = outputs_of(path, 1, &["restore", "file", "--data", "killed"]);
    assert!(text.contains("of another restore"), "{text}");
    restore.kill();
    let text = outputs_of(path, 1, &["leases", "--data", "killed"]);
    assert!(text.contains("an unfinished restore"), "{text}");
    stdout_of(path, 0, "restore file --data killed");
    assert_eq!(fs::read_dir(path.join("killed")).unwrap().count(), 1);
}

#[test]
fn run_and_verify_say_how_to_repair_damaged_history() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    let data = path.join("leasehold-data");
    stdout_of(path, 0, &run_arguments(&["--for", "5s"]));
    let store = cluster::open(&data);
    for byte in 1..=100 {
        store
            .invoke(Transaction::put(b"large", vec![byte; 40_000]))
            .unwrap();
    }
    drop(store);
    // This writes a snapshot, after which sled does not read the old values when it opens.
    drop(cluster::open(&data));
    let file = store_path(&data).join("db");
    let mut bytes = fs::read(&file).unwrap();
    for part in bytes
        .chunks_mut(10_000)
        .filter(|part| **part == [30; 10_000])
    {
        part[..4].fill(0);
    }
    fs::write(&file, bytes).unwrap();

    // After the first run, the damaged value is compacted, but not deleted.
    let run = run_arguments(&["--retain", "1m", "--for", "1h"]);
    for arguments in [&["verify"][..], &run, &["verify"], &run] {
        let text = outputs_of(path, 1, arguments);
        assert!(text.contains(REPAIR_ADVICE), "{text}");
    }
    stdout_of(path, 0, &["backup", "file"]);
    stdout_of(path, 0, &["restore", "file", "--data", "new"]);
    stdout_of(path, 0, &run_arguments(&["--data", "new", "--for", "5m"]));
    stdout_of(path, 0, &["verify", "--data", "new"]);
}

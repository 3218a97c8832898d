//! `leasehold run`: restarts, signals, kills and store faults.

use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use leasehold_daemon::recovery::{Instance, store_path};
use leasehold_daemon::status::Status;
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::records::{BATCH_KEY, SizeRecord, decode_batch, sizes};
use leasehold_metastorage::store::Metastorage;
use leasehold_stores::backup;
use leasehold_stores::sled::SledStore;
use leasehold_test_util::{RunningProcess, send_signal, wait_until};

use crate::support::background::BackgroundProcess;
use crate::support::command::{command, leasehold_on, run_command, wait_for_outcome};
use crate::support::{PROGRAM, wait_for_instance};

fn run(data: &Path, arguments: &[&str]) -> Command {
    let mut command = command(".", "run --listen 127.0.0.1:0 --tables 20 --data");
    command.arg(data).args(arguments);
    command
}

/// Both outputs of a run, which must end with this exit code.
#[track_caller]
fn outputs_of_run(data: &Path, code: i32, arguments: &[&str]) -> String {
    let outcome = run_command(&mut run(data, arguments));
    outcome.expect_code(code).both_outputs()
}

/// Waits until the process has stored a batch.
fn wait_for_batches(instance: &Instance) {
    let url = format!("{}/v1/status", instance.url);
    wait_until("a batch is stored", || {
        let status = ureq::get(&url).call().map(|mut response| {
            let status: Status = response.body_mut().read_json().unwrap();
            status
        });
        status.is_ok_and(|status| status.batches > 0)
    });
}

fn rows(data: &Path) -> Vec<SizeRecord> {
    let store = SledStore::open_existing(store_path(data)).unwrap();
    sizes::read(&store, ClusterTime::ZERO, None, None).unwrap()
}

#[test]
fn restarted_cluster_continues_with_its_leases() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let text = outputs_of_run(&data, 0, &["--speed", "max", "--for", "60s"]);
    assert!(text.contains("500 of 500 partitions served"), "{text}");
    let before = rows(&data);
    let store = SledStore::open_existing(store_path(&data)).unwrap();
    let entry = store.get(BATCH_KEY, None).unwrap().unwrap();
    let leases: Vec<_> = decode_batch(&entry).unwrap().batch.owned_leases().collect();
    drop(store);

    let text = outputs_of_run(&data, 0, &["--speed", "max", "--for", "60s"]);
    assert!(text.contains("continuing from"), "{text}");
    assert!(
        text.contains("no outage"),
        "no lease is lost by a restart: {text}"
    );
    let after = rows(&data);
    assert_eq!(
        after[..before.len()],
        before,
        "sizes of the earlier run stay"
    );
    let stopped_at = before.last().unwrap().time;
    let gap = after[before.len()].time.checked_duration_since(stopped_at);
    assert!(
        gap.is_some_and(|gap| gap < Duration::from_secs(5)),
        "cluster time goes on: {gap:?}"
    );
    let store = SledStore::open_existing(store_path(&data)).unwrap();
    let entry = store.get(BATCH_KEY, None).unwrap().unwrap();
    for (old, new) in leases
        .iter()
        .zip(decode_batch(&entry).unwrap().batch.leases())
    {
        assert_eq!((old.start, old.holder_id), (new.start, new.holder_id));
    }
}

#[test]
fn stored_cluster_changes_only_with_a_flag() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let short = ["--speed", "max", "--for", "20s"];
    outputs_of_run(&data, 0, &short);
    let before = rows(&data);
    for (arguments, stored, requested) in [
        (["--partitions", "5"], "partitions = 25", "partitions = 5"),
        (["--replicas", "2"], "replicas = 3", "replicas = 2"),
        (["--seed", "7"], "seed = 1", "seed = 7"),
        (["--nodes", "4"], "nodes = 3", "nodes = 4"),
    ] {
        let text = outputs_of_run(&data, 2, &[&short[..], &arguments].concat());
        for part in [
            &format!("stored:    {stored}\n"),
            &format!("requested: {requested}\n"),
            "--data",
            "--change-cluster",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }
    assert_eq!(rows(&data), before);
    let fewer = ["--partitions", "5", "--change-cluster"];
    let text = run_command(&mut run(&data, &[&short[..], &fewer].concat())).both_outputs();
    let dropped = "drops 400 partitions of existing tables";
    assert!(text.contains(dropped), "{text}");
    assert!(text.contains("100 of 100 partitions served"), "{text}");
}

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn signals_end_the_process_cleanly() {
    for name in ["INT", "TERM", "HUP"] {
        let folder = tempfile::tempdir().unwrap();
        let mut child = run(folder.path(), &[])
            .stderr(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        wait_for_instance(folder.path(), &mut child);
        send_signal(child.id(), name);
        let text = wait_for_outcome(child).expect_code(0).stdout_text();
        assert!(text.contains("of cluster time"), "{text}");
        assert_eq!(
            Instance::read(folder.path()),
            None,
            "the instance file is deleted"
        );
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn cluster_continues_when_its_log_cannot_be_written() {
    let folder = tempfile::tempdir().unwrap();
    let mut command = run(folder.path(), &["--speed", "max", "--for", "1m"]);
    let full = std::fs::File::options().write(true).open("/dev/full");
    run_command(command.stderr(full.unwrap())).expect_code(0);
}

#[test]
fn unfinished_restore_is_not_a_new_cluster() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::create_dir(folder.path().join(".restoring-1")).unwrap();
    let text = outputs_of_run(folder.path(), 1, &["--for", "1s"]);
    assert!(text.contains("an unfinished restore"), "{text}");
}

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn second_process_on_a_directory_names_the_first() {
    let folder = tempfile::tempdir().unwrap();
    let mut first = BackgroundProcess::start(run(folder.path(), &[]).stdout(Stdio::null()));
    let instance = first.wait_for_instance(folder.path());
    let text = outputs_of_run(folder.path(), 1, &["--for", "1s"]);
    assert!(text.contains(&format!("process {}", first.id())), "{text}");
    assert!(text.contains(&instance.url), "{text}");
    first.signal("TERM");
    assert_eq!(first.wait(), 0);
}

#[test]
fn killed_process_loses_no_batch() {
    let folder = tempfile::tempdir().unwrap();
    let mut last = Vec::new();
    for round in 0..8 {
        let mut command = run(folder.path(), &["--speed", "max"]);
        let mut process = BackgroundProcess::start(command.stdout(Stdio::null()));
        let instance = process.wait_for_instance(folder.path());
        wait_for_batches(&instance);
        std::thread::sleep(Duration::from_millis(37 * round));
        process.kill();
        let now = rows(folder.path());
        assert_eq!(now[..last.len()], last, "an earlier row is gone");
        assert!(now.len() > last.len(), "nothing was stored");
        last = now;
        leasehold_on(folder.path(), "verify").expect_code(0);
    }
}

#[test]
fn all_that_was_shown_is_stored_after_a_kill() {
    fn number_after(text: &str, name: &str) -> Option<u64> {
        let mut digits = text
            .split_once(name)?
            .1
            .split(|character: char| !character.is_ascii_digit());
        digits.next()?.parse().ok()
    }
    let folder = tempfile::tempdir().unwrap();
    // The status, events, a backup, and the log.
    for path in ["/v1/status", "/v1/events", "/v1/backup", ""] {
        let mut command = run(folder.path(), &["--speed", "max", "--log-format", "json"]);
        command.stdout(Stdio::null()).stderr(Stdio::piped());
        let mut process = RunningProcess(command.spawn().unwrap());
        let instance = wait_for_instance(folder.path(), &mut process.0);
        let get = || ureq::get(format!("{}{path}", instance.url)).call().unwrap();
        let first_revision = |text: &mut dyn Read, skipped| {
            let lines = BufReader::new(text).lines();
            let mut revisions =
                lines.filter_map(|line| number_after(&line.unwrap(), "\"revision\":"));
            revisions.nth(skipped).unwrap()
        };
        wait_for_batches(&instance);
        let revision = || first_revision(&mut get().into_body().into_reader(), 0);
        let shown = match path {
            // The status lags. Its third new revision is younger than the last periodic sync.
            "/v1/status" => (0..3).fold(revision(), |last, _| {
                std::iter::repeat_with(revision)
                    .find(|new| *new > last)
                    .unwrap()
            }),
            "/v1/events" => revision(),
            "/v1/backup" => backup::BackupReader::new(get().into_body().into_reader())
                .unwrap()
                .revision(),
            _ => first_revision(process.0.stderr.as_mut().unwrap(), 1),
        };
        process.kill();
        let stored = SledStore::open_existing(store_path(folder.path())).unwrap();
        let stored = stored.revision().unwrap();
        assert!(0 < shown && shown <= stored, "{path}: {shown} of {stored}");
    }
}

#[test]
fn stored_data_is_intact_after_store_faults() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let faults = "delay=1ms,fail=2,lose=5,corrupt=8";
    let arguments = ["--speed", "max", "--for", "5m", "--store-faults", faults];
    let text = outputs_of_run(&data, 0, &arguments);
    assert!(text.contains("500 of 500 partitions served"), "{text}");
    assert!(text.contains("read again"), "{text}");
    let text = leasehold_on(&data, "verify").expect_code(0).both_outputs();
    assert!(text.contains("no damage found"), "{text}");
}

#[test]
fn invalid_arguments_exit_with_code_2() {
    let folder = tempfile::tempdir().unwrap();
    for (arguments, hint) in [
        (&["--speed", "warp"][..], "not a speed"),
        (&["--format", "zip"], "not a format"),
        (&["--for", "soon"], "--for"),
        (&["--nodes", "0"], "nodes = 0"),
        (&["--replicas", "4"], "replicas = 4 is more than nodes = 3"),
        (&["--lease-interval", "3s"], "at least 3750ms"),
        (
            &["--lease-interval", "400ms", "--max-skew", "5ms"],
            "below the lower limit: set it to at least 500ms",
        ),
        (
            &["--token-file", "nofile"],
            "can't read the token file nofile",
        ),
        (&["stedy"], "did you mean `steady`?"),
        (&["missing.toml"], "can't read the scenario missing.toml"),
    ] {
        let text = outputs_of_run(&folder.path().join("none"), 2, arguments);
        assert!(text.contains(hint), "{arguments:?}: {text}");
    }
    assert!(!folder.path().join("none").exists(), "nothing was made");
    // The settings of the file are checked together with the arguments.
    let file = folder.path().join("zones.toml");
    let text = "[cluster]\ntables = 2\nzones = 3\n[store]\nformat = \"naive\"\n";
    std::fs::write(&file, text).unwrap();
    let file = file.to_str().unwrap();
    let arguments = |rest| {
        let short = ["--store", "memory", "--for", "5s", "--speed", "max"];
        [&[file][..], &short, rest].concat()
    };
    let none = folder.path().join("none");
    let text = outputs_of_run(&none, 2, &arguments(&[]));
    assert!(text.contains("zones.toml: zones = 3, but naive"), "{text}");
    outputs_of_run(&none, 0, &arguments(&["--format", "columnar"]));
}

/// A limit for the size of files makes a write fail.
#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn store_opens_again_after_a_failed_write() {
    // The copy of deferred writes exceeds the limit, or only the file of sled does.
    fail_write_and_open_again("2000");
    fail_write_and_open_again("20");
}

fn fail_write_and_open_again(tables: &str) {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    // Without the trap, the signal XFSZ would kill the process.
    let script = "trap '' XFSZ; ulimit -f 14000; exec \"$@\"";
    let mut limited = Command::new("sh");
    let program = PROGRAM;
    limited
        .args(["-c", script, "sh", program, "run", "--data"])
        .arg(&data);
    limited.args([
        "--listen",
        "127.0.0.1:0",
        "--tables",
        tables,
        "--speed",
        "max",
    ]);
    limited.args(["--format", "naive", "--layout", "full", "--for", "1d"]);
    let text = run_command(&mut limited).expect_code(1).both_outputs();
    assert!(text.contains("error: the store has failed"), "{text}");
    let arguments = ["--speed", "max", "--for", "10s", "--change-cluster"];
    let text = outputs_of_run(&data, 0, &arguments);
    assert!(text.contains("500 of 500 partitions served"), "{text}");
    leasehold_on(&data, "verify").expect_code(0);
}

fn copy_folder(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
}

/// `tests/data/stored` has a data directory with the present versions of the store and the formats,
/// and the leases that it printed.
#[test]
fn leases_in_a_stored_directory_are_read() {
    let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/stored");
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    copy_folder(&stored.join("store"), &store_path(&data));

    let leases = leasehold_on(&data, "leases --json");
    let expected = std::fs::read_to_string(stored.join("leases.json")).unwrap();
    assert!(leases.both_outputs() == expected);
}

//! Commands in the surroundings of a container: on a new volume, with few writable places, and
//! with signals that must be handled.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use leasehold_test_util::{send_signal, wait_until};

use crate::support::PROGRAM;
use crate::support::background::BackgroundProcess;
use crate::support::command::{command, run_command, stdout_of};
use crate::support::folders::file_names;

/// A folder with the directory `data`, its backup `backup`, and its leases in `leases.json` and
/// `batch`.
fn folder_with_inputs() -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    let run = "run --data data --tables 4 --for 10s --speed max --listen 127.0.0.1:0";
    stdout_of(path, 0, run);
    stdout_of(path, 0, "backup backup --data data");
    let leases = stdout_of(path, 0, "decode --data data");
    fs::write(path.join("leases.json"), leases).unwrap();
    stdout_of(path, 0, "encode leases.json --format compact -o batch");
    folder
}

fn sorted_names(folder: &Path) -> Vec<String> {
    let mut names = file_names(folder);
    names.sort();
    names
}

#[test]
fn new_volume_counts_as_empty() {
    let folder = folder_with_inputs();
    let path = folder.path();
    for (line, volume) in [
        ("restore backup --data a", "a"),
        ("import batch --data b", "b"),
        ("init --tables 1 --data c", "c/store"),
    ] {
        let entry = path.join(volume).join("lost+found");
        fs::create_dir_all(&entry).unwrap();
        stdout_of(path, 0, line);
        assert!(entry.is_dir(), "{line}");
    }
    stdout_of(path, 0, "verify --data a");
}

#[test]
fn unwritable_temporary_directory_is_passed_over() {
    let folder = folder_with_inputs();
    for line in [
        "verify --data data",
        "check steady --tables 1 --for 10s --store sled",
    ] {
        // Not even root can create a directory in `/proc`.
        run_command(command(&folder, line).env("TMPDIR", "/proc")).expect_code(0);
    }
}

/// The kernel does not end the first process of a container at a signal that it has no handler for.
/// Any other process would be killed, and so would have no exit code.
#[test]
fn command_that_waits_for_input_handles_signals() {
    let folder = tempfile::tempdir().unwrap();
    for line in [
        "compare -",
        "hot --file -",
        "encode - --format compact -o batch",
        "decode -",
        "inspect -",
        "restore - --data restored",
        "import - --data imported",
        "run --config /dev/stdin",
    ] {
        for (name, code) in [("TERM", 143), ("INT", 130)] {
            let mut process =
                BackgroundProcess::start(command(&folder, line).stdin(Stdio::piped()));
            let status = format!("/proc/{}/status", process.id());
            wait_until("the process has a handler for SIGTERM", || {
                let status = fs::read_to_string(&status).unwrap();
                let mask = status.lines().find_map(|line| line.strip_prefix("SigCgt:"));
                u64::from_str_radix(mask.unwrap().trim(), 16).unwrap() & (1 << 14) != 0
            });
            process.signal(name);
            assert_eq!(process.wait(), code, "{line}");
            assert_eq!(file_names(folder.path()), [""; 0], "{line}");
        }
    }
}

#[test]
fn interrupted_restore_leaves_the_volume_as_it_was() {
    let folder = folder_with_inputs();
    let volume = folder.path().join("volume");
    fs::create_dir_all(volume.join("lost+found")).unwrap();
    let mut restore = command(&folder, "restore - --data volume");
    let mut restore = BackgroundProcess::start(restore.stdin(Stdio::piped()));
    let backup = fs::read(folder.path().join("backup")).unwrap();
    let input = restore.child().stdin.as_mut().unwrap();
    input.write_all(&backup[..backup.len() - 1]).unwrap();
    wait_until("the restore creates its store", || {
        let names = file_names(&volume);
        names
            .iter()
            .any(|name| volume.join(name).join("store").exists())
    });
    send_signal(restore.id(), "TERM");
    assert_eq!(restore.wait(), 143);
    assert_eq!(file_names(&volume), ["lost+found"]);
}

#[test]
fn output_above_the_file_size_limit_is_an_error_and_leaves_nothing() {
    let folder = folder_with_inputs();
    let before = sorted_names(folder.path());
    for line in [
        "encode leases.json --format naive -o output",
        "sizes --data data --html output",
        "compare --leases 10 --rounds 5 --html output",
        "backup output --data data",
        "restore backup --data output",
        "import batch --data output",
        "man output",
    ] {
        let script = format!(r#"ulimit -f 1; exec "$0" {line}"#);
        let mut shell = Command::new("sh");
        shell.args(["-c", &script, PROGRAM]).current_dir(&folder);
        let error = run_command(&mut shell).expect_code(1).stderr;
        assert!(error.contains("File too large"), "{line}: {error}");
        assert_eq!(sorted_names(folder.path()), before, "{line}");
    }
}

#[test]
#[ignore = "needs unshare, and permission to mount in a user namespace"]
fn commands_need_nothing_writable_but_their_mounts() {
    let folder = folder_with_inputs();
    let script = r#"
        mkdir volume closed; touch closed/output; echo old > mounted
        mount -t tmpfs none volume
        mount --bind -o ro closed closed
        mount --bind mounted closed/output
        mount -t tmpfs -o ro none /dev/shm
        export TMPDIR="$PWD/closed"; unset HOME XDG_STATE_HOME; cd closed
        "$0" restore ../backup --data ../volume
        "$0" verify --data ../volume
        "$0" backup output --force --data ../volume
        "$0" restore output --dry-run
        "$0" encode ../leases.json --format compact -o output --force
        if (ulimit -f 8; "$0" encode ../leases.json --format naive -o output --force); then exit 1; fi
        cmp output ../batch
        test "$(ls -A ../volume)" = store"#;
    let mut unshare = Command::new("unshare");
    unshare.args([
        "--user",
        "--map-root-user",
        "--mount",
        "sh",
        "-ec",
        script,
        PROGRAM,
    ]);
    run_command(unshare.current_dir(&folder)).expect_code(0);
}

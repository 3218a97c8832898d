//! An output never replaces a part of a store or an input.

use std::fs::{self, File};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixStream;

use tempfile::TempDir;

use crate::support::command::{assert_output, command, run_command, stdout_of};
use crate::support::folders::folder;

/// A folder with `small.toml`, the data directory `data`, and its `leases`.
fn folder_with_store() -> TempDir {
    let folder = folder();
    let path = folder.path();
    stdout_of(
        path,
        0,
        "run --data data --tables 1 --for 10s --speed max --listen 127.0.0.1:0",
    );
    fs::write(
        path.join("leases"),
        stdout_of(path, 0, "decode --data data"),
    )
    .unwrap();
    folder
}

#[test]
fn no_output_is_written_into_a_store() {
    let folder = folder_with_store();
    let path = folder.path();
    let assert_refused = |command: &str, target: &str| {
        assert_output(
            path,
            2,
            &format!("{command} {target}"),
            "belongs to a store",
        );
    };
    let encode = "encode leases --format compact --force -o";
    for command in [
        encode,
        "backup --data data --force",
        "compare --leases 25 --force --html",
        "check --replay 1 --force --html",
        "check --replay 1 --force --save",
        "plan --sweep lease-interval=5s..10s:2 --force --html",
    ] {
        assert_refused(command, "data/store/db");
    }
    stdout_of(path, 0, "backup --data data data/backup");
    for command in [
        "man",
        "init --data",
        "restore data/backup --data",
        "run --for 1s --listen 127.0.0.1:0 --data",
    ] {
        assert_refused(command, "data/store/blobs");
    }

    fs::rename(path.join("data/store/db"), path.join("moved")).unwrap();
    symlink("../../moved", path.join("data/store/db")).unwrap();
    symlink("data/store/db", path.join("link")).unwrap();
    symlink("data/store/blobs", path.join("blobs")).unwrap();
    for target in [
        "link",
        "blobs/1",
        "blobs/../conf",
        "data/store/snap.new",
        "data/instance.json",
    ] {
        assert_refused(encode, target);
    }
    assert_refused("backup --data data --force", "moved");
    assert_refused(encode, "moved");
    stdout_of(path, 0, "verify --data data");
}

#[test]
fn input_is_replaced_only_by_a_file_of_its_kind() {
    let folder = folder_with_store();
    let path = folder.path();
    symlink("leases", path.join("link")).unwrap();
    fs::write(path.join("config"), "scenario = 'small.toml'").unwrap();
    for command in [
        "encode leases --format compact -o link",
        "backup --url http://127.0.0.1:1 --token-file leases ./leases",
        "check --config config --html small.toml",
        "check --config config --replay 1 --save config",
        "check --replay 1 --save new --html data/../new",
        "plan small.toml --sweep lease-interval=5s..10s:2 --html small.toml",
    ] {
        assert_output(path, 2, &format!("{command} --force"), "the same file");
    }
    let mut encode = command(path, "encode --format compact --force -o leases");
    encode.stdin(File::open(path.join("leases")).unwrap());
    if cfg!(target_os = "linux") {
        run_command(&mut encode).expect_code(2);
    }
    stdout_of(
        path,
        0,
        "check small.toml --replay 1 --save small.toml --force",
    );
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn backup_to_a_stream_can_be_restored_or_fails() {
    let folder = folder_with_store();
    let path = folder.path();
    let backup = |target: &str| command(path, &format!("backup --data data {target}"));
    let piped = path.join("piped");
    for target in ["/dev/stdout", "/dev/fd/1"] {
        fs::write(&piped, run_command(&mut backup(target)).stdout).unwrap();
        stdout_of(path, 0, "restore piped --dry-run");
    }
    stdout_of(path, 2, "backup --data data /dev/stdout --json");
    stdout_of(path, 2, "backup --data data /dev/stderr");
    stdout_of(path, 2, "backup --data data /dev/null");

    let appended = File::options().append(true).open(&piped).unwrap();
    run_command(backup("-").stdout(appended)).expect_code(2);

    let both = File::create(&piped).unwrap();
    run_command(backup("-").stdout(both.try_clone().unwrap()).stderr(both)).expect_code(2);

    // Closing the reader of a pipe would not be enough, because a child of another test can briefly
    // have a copy of it.
    let (closed, _reader) = UnixStream::pair().unwrap();
    closed.shutdown(Shutdown::Write).unwrap();
    run_command(backup("-").stdout(OwnedFd::from(closed))).expect_code(1);
}

//! Only a listing succeeds if the reader of its output has gone.

use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Stdio;

use crate::support::command::{command, stdout_of};
use crate::support::folders::folder;

/// An output on which each write fails. Closing the reader of a pipe would not be enough, because a
/// child of another test can briefly have a copy of it.
fn closed() -> OwnedFd {
    let (socket, _reader) = UnixStream::pair().unwrap();
    socket.shutdown(Shutdown::Write).unwrap();
    socket.into()
}

fn exit_code(path: &Path, arguments: &str) -> Option<i32> {
    let mut command = command(path, arguments);
    command
        .stdin(Stdio::null())
        .stdout(closed())
        .stderr(closed());
    command.status().unwrap().code()
}

#[test]
fn closed_output_hides_no_verdict_and_no_missing_result() {
    let folder = folder();
    let path = folder.path();
    stdout_of(
        path,
        0,
        "run --listen 127.0.0.1:0 --tables 2 --speed max --for 10s",
    );
    std::fs::write(
        path.join("leases"),
        stdout_of(path, 0, "decode --data leasehold-data"),
    )
    .unwrap();
    for (arguments, expected) in [
        ("leases", 0),
        ("sizes", 0),
        ("outages", 0),
        ("scenarios", 0),
        ("decode --data leasehold-data", 0),
        ("inspect --data leasehold-data", 0),
        ("check beyond-skew --shrink 0", 1),
        ("check beyond-skew --replay 1 --trace", 141),
        ("check steady --tables 1 --for 20s", 141),
        ("plan --tables 1", 141),
        ("verify", 141),
        ("backup my.backup", 141),
        ("restore my.backup --dry-run", 141),
        ("encode leases --format columnar", 141),
        ("inspect --data leasehold-data --raw", 141),
        ("run --listen 127.0.0.1:0 --speed max --for 10s", 141),
    ] {
        assert_eq!(exit_code(path, arguments), Some(expected), "{arguments}");
    }
}

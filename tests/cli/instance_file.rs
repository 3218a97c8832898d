//! `--data DIR` reaches only the process that has this very directory open.

use std::fs;
use std::os::unix::fs::{PermissionsExt, chown, symlink};

use leasehold_daemon::recovery::Instance;
use leasehold_stores::files::file_id;

use crate::support::cluster;
use crate::support::command::{assert_output, command, stdout_of};
use crate::support::processes::start_run;
use crate::support::wait_for_instance;

#[test]
fn stale_or_copied_instance_file_does_not_lead_to_another_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    stdout_of(path, 0, "init --tables 1 --data other");
    stdout_of(path, 0, "init --tables 1 --data mine");
    let (mut driver, ..) = start_run(&mut command(
        path,
        "driver --data other --listen 127.0.0.1:0",
    ));
    let mine = path.join("mine");
    let copied = wait_for_instance(&path.join("other"), &mut driver.0);
    let stale = Instance {
        id: "killed".to_owned(),
        directory: file_id(&mine).unwrap(),
        ..copied.clone()
    };
    for instance in [copied, stale] {
        instance.write(&mine).unwrap();
        for command in ["nodes add intruder --no-wait", "hot", "leases --watch"] {
            assert_output(
                path,
                1,
                &format!("{command} --data mine"),
                "no instance runs",
            );
        }
        // A process that is starting has the lock, but has not replaced the file yet.
        let _locked = cluster::open(&mine);
        assert_output(
            path,
            1,
            "nodes add intruder --no-wait --data mine",
            "no instance answers",
        );
        assert_output(path, 1, "backup file --data mine", "is in use");
    }

    fs::rename(path.join("other"), path.join("renamed")).unwrap();
    symlink("renamed", path.join("other")).unwrap();
    let nodes = stdout_of(path, 0, "nodes --json --data mine/../other");
    assert!(!nodes.contains("intruder"), "{nodes}");
}

#[test]
#[ignore = "needs root"]
fn instance_file_of_another_user_names_only_a_token_that_this_user_can_read() {
    let folder = tempfile::tempdir_in("/tmp").unwrap();
    let data = folder.path();
    let token = data.join("token");
    fs::write(&token, "").unwrap();
    let instance = Instance {
        id: "1".to_owned(),
        directory: file_id(data).unwrap(),
        pid: 1,
        url: "http://127.0.0.1:1".to_owned(),
        token_file: Some(token.clone()),
        tls: None,
    };
    instance.write(data).unwrap();
    chown(data.join("instance.json"), Some(65_534), Some(65_534)).unwrap();
    chown(&token, None, Some(65_534)).unwrap();
    for (directory_mode, mode, is_used) in [
        (0o755, 0o640, true),
        (0o755, 0o600, false),
        (0o700, 0o644, false),
    ] {
        fs::set_permissions(data, PermissionsExt::from_mode(directory_mode)).unwrap();
        fs::set_permissions(&token, PermissionsExt::from_mode(mode)).unwrap();
        assert_eq!(Instance::read(data).unwrap().token_file.is_some(), is_used);
    }
}

//! Without token files, a real cluster is open to its own user and closed to all others.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use leasehold::{BearerTokens, Tls};
use leasehold_embed::http_client::BlockingHttpClient;
use leasehold_test_util::{TIMEOUT, wait_until};

use crate::support::background::BackgroundProcess;
use crate::support::command::{assert_output, command, run_command, stdout_of};
use crate::support::flags::SMALL_CLUSTER;
use crate::support::owner::{owner_file, owner_token};
use crate::support::processes::{Instance, Node};
use crate::support::roles::status;

fn client(token: Option<&str>) -> BlockingHttpClient {
    let token = token.map(BearerTokens::fixed);
    BlockingHttpClient::new(token.as_ref(), &Tls::default(), TIMEOUT).unwrap()
}

fn is_private(path: &Path) -> bool {
    fs::metadata(path).unwrap().permissions().mode() & 0o077 == 0
}

#[test]
fn changes_and_backups_need_the_token_that_only_commands_find() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    stdout_of(path, 0, "init --tables 1");
    let store = path.join("leasehold-data/store");
    fs::set_permissions(&store, PermissionsExt::from_mode(0o755)).unwrap();
    let mut driver = BackgroundProcess::start(&mut command(
        path,
        "driver --listen 127.0.0.1:0 --log debug",
    ));
    let url = driver.wait_for_log("listening on ");
    let files = ["token", "html"].map(|extension| owner_file(&url, extension));
    assert!(files.iter().all(|file| is_private(file)) && is_private(&store));

    let token = owner_token(&url);
    let routes = [
        ("get", "/v1/status"),
        ("get", "/v1/backup"),
        ("post", "/v1/nodes/a/resume"),
    ];
    let refusals =
        |token| routes.map(|(method, route)| status(&client(token), method, &url, route) == 401);
    assert_eq!(refusals(None), [false, true, true]);
    assert_eq!(refusals(Some(&token)), [false; 3]);

    let localhost = url.replace("127.0.0.1", "localhost");
    stdout_of(path, 0, "backup by-directory");
    stdout_of(path, 0, &format!("backup by-url --url {localhost}"));
    stdout_of(path, 0, "restore by-url --data copy --new-cluster-id");
    assert!(is_private(&path.join("copy/store")));
    let mut without_file = command(path, &format!("backup refused --url {url}"));
    let refusal = run_command(without_file.env("XDG_STATE_HOME", path)).expect_code(1);
    let advice = format!("{} (for this command: --token-file)", files[0].display());
    assert!(refusal.stderr.contains(&advice), "{}", refusal.stderr);
    for written in ["by-url", "leasehold-data/instance.json"] {
        let bytes = fs::read(path.join(written)).unwrap();
        assert!(!String::from_utf8_lossy(&bytes).contains(&token));
    }

    fs::write(&files[0], "").unwrap();
    wait_until("the token is refused", || {
        refusals(Some(&token)) == [true; 3]
    });
    driver.signal("TERM");
    assert_eq!(driver.wait(), 0);
    assert!(!driver.stderr().contains(&token));
    assert!(!files.iter().any(|file| file.exists()));
}

#[test]
fn driver_without_a_usable_home_directory_has_a_token_too() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    stdout_of(path, 0, "init --tables 1");
    let shared = path.join("shared");
    fs::create_dir(&shared).unwrap();
    fs::set_permissions(&shared, PermissionsExt::from_mode(0o777)).unwrap();
    for (flags, place) in [
        ("--listen 127.0.0.1:0", "leasehold-data/"),
        (SMALL_CLUSTER, "leasehold-"),
    ] {
        let mut driver = command(path, &format!("driver {flags}"));
        driver.env("XDG_STATE_HOME", &shared).env("TMPDIR", path);
        let driver = BackgroundProcess::start(&mut driver);
        let url = driver.wait_for_log("listening on ");
        let file = driver.wait_for_log("the admin token is in\n  ");
        assert!(
            file.starts_with(path.join(place).to_str().unwrap()),
            "{file}"
        );
        assert!(is_private(Path::new(&file)));
        let add = format!("nodes add a --no-wait --url {url} --token-file {file}");
        stdout_of(path, 0, &add);
    }
}

#[test]
fn token_of_a_killed_driver_is_not_sent_to_the_next_server_on_its_port() {
    let mut driver = Instance::start(&[]);
    driver.kill();
    assert!(owner_file(&driver.url, "token").exists());
    let folder = tempfile::tempdir().unwrap();
    let address = driver.url.trim_start_matches("http://");
    let mut next = command(
        ".",
        &format!("driver --store memory --tables 1 --listen {address}"),
    );
    let next = BackgroundProcess::start(next.env("XDG_STATE_HOME", folder.path()));
    next.wait_for_log("listening on ");
    // The server would refuse the old token, but lets its user read without any.
    assert_output(
        Path::new("."),
        0,
        &format!("nodes --url {}", driver.url),
        "",
    );
}

#[test]
#[ignore = "needs root and curl"]
fn another_user_gets_only_the_probes_and_the_metrics() {
    const NOBODY: u32 = 65_534;

    let driver = Instance::start(&["--nodes", "1"]);
    let node = Node::start(&driver, "a", &[]);
    driver.until_held();
    let node_url = node.url();
    for (url, method, route, expected) in [
        (&driver.url, "GET", "/livez", "200"),
        (&driver.url, "GET", "/metrics", "200"),
        (&driver.url, "GET", "/v1/leases", "401"),
        (&driver.url, "GET", "/v1/events", "401"),
        (&driver.url, "GET", "/v1/exchange/connect", "401"),
        (&driver.url, "GET", "/v1/backup", "401"),
        (&driver.url, "DELETE", "/v1/tables/1", "401"),
        (&node_url, "GET", "/livez", "200"),
        (&node_url, "GET", "/metrics", "200"),
        (&node_url, "GET", "/v1/leases/table/1/0", "401"),
        (&node_url, "POST", "/v1/requests", "401"),
    ] {
        let mut curl = Command::new("curl");
        curl.args(["-qs", "--noproxy", "*", "-m", "30", "-o", "/dev/null"])
            .args(["-w", "%{http_code}", "-X", method, &format!("{url}{route}")]);
        let output = run_command(curl.uid(NOBODY).gid(NOBODY).current_dir("/"));
        assert_eq!(output.stdout, expected.as_bytes(), "{method} {url}{route}");
    }
}

/// In its namespace, the driver has the id that Linux also reports for all users outside of it.
#[test]
#[ignore = "needs root, unshare and curl"]
fn driver_with_the_overflow_id_takes_no_other_user_for_its_own() {
    let folder = tempfile::tempdir().unwrap();
    let mut driver = Command::new("unshare");
    driver
        .args([
            "--map-user=65534",
            "--map-group=65534",
            env!("CARGO_BIN_EXE_leasehold"),
        ])
        .args("driver --store memory --tables 1 --listen 127.0.0.1:0".split(' '))
        .env("TMPDIR", folder.path())
        .env("XDG_STATE_HOME", folder.path())
        .env_remove("RUST_LOG");
    let driver = BackgroundProcess::start(&mut driver);
    let url = driver.wait_for_log("listening on ");
    let mut curl = Command::new("curl");
    curl.args([
        "-qs",
        "--noproxy",
        "*",
        "-m",
        "30",
        &format!("{url}/v1/status"),
    ]);
    let answer = run_command(curl.uid(4_102).gid(4_102).current_dir("/")).stdout;
    let answer = String::from_utf8(answer).unwrap();
    assert!(answer.contains("can't tell which user"), "{answer}");
}

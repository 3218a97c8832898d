//! The roles of clients, and the rotation of tokens. `tls.rs` has the same for certificates.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

use leasehold::{BearerTokens, Tls};
use leasehold_embed::http_client::BlockingHttpClient;
use leasehold_test_util::{TIMEOUT, send_signal, wait_until};
use tempfile::TempDir;

use crate::support::background::BackgroundProcess;
use crate::support::command::{assert_output, command};
use crate::support::flags::SMALL_CLUSTER;
use crate::support::processes::{Node, start_run};
use crate::support::roles::{ROLES, assert_role_on_every_route, status};

const TOKEN_FLAGS: &str = "--reader-token-file reader --token-file node --admin-token-file admin";

fn token(name: &str) -> String {
    format!("secret-of-{name}-0123456789")
}

fn client(name: &str) -> BlockingHttpClient {
    BlockingHttpClient::new(
        Some(&BearerTokens::fixed(&token(name))),
        &Tls::default(),
        TIMEOUT,
    )
    .unwrap()
}

fn token_files() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    for role in ROLES {
        fs::write(
            directory.path().join(role),
            format!("{} {role}-ada", token(role)),
        )
        .unwrap();
    }
    directory
}

#[test]
fn every_route_has_a_rule_and_follows_it_for_every_role() {
    let directory = token_files();
    for arguments in [
        format!("run {SMALL_CLUSTER}"),
        format!("driver {SMALL_CLUSTER}"),
        "node --name a --driver http://127.0.0.1:1".to_owned(),
    ] {
        let (_process, url, _) = start_run(&mut command(
            directory.path(),
            &format!("{arguments} {TOKEN_FLAGS}"),
        ));
        for role in ROLES {
            assert_role_on_every_route(&client(role), role, &url);
        }
    }
}

#[test]
fn refusals_name_the_role_and_the_log_names_the_client() {
    let directory = token_files();
    let path: &Path = directory.path();
    let driver = format!("driver {SMALL_CLUSTER} {TOKEN_FLAGS} --log-format json");
    assert_output(
        path,
        2,
        &driver.replace("file reader", "file admin"),
        "have the same token",
    );
    let (process, url, log) = start_run(&mut command(path, &driver));
    let url = url.split('"').next().unwrap();
    assert_output(
        path,
        1,
        &format!("node --name a --driver {url} --token-file reader"),
        "needs the role node",
    );
    let add = format!("nodes add b --no-wait --url {url} --token-file");
    assert_output(path, 1, &format!("{add} node"), "--admin-token-file");
    assert_output(path, 0, &format!("{add} admin"), "");
    send_signal(process.0.id(), "TERM");
    let log = log.join().unwrap();
    for parts in [
        ["request refused", "/v1/nodes/b", "node-ada"],
        ["request authorized", "/v1/nodes/b", "admin-ada"],
        ["admin command executed", "127.0.0.1", "admin-ada"],
    ] {
        assert!(
            log.iter()
                .any(|line| parts.iter().all(|part| line.contains(part))),
            "{parts:?}"
        );
    }
    assert!(!log.concat().contains("secret"));
}

#[test]
fn server_and_client_follow_a_token_file() {
    let directory = token_files();
    let file = directory.path().join("node");
    let node = Node::start_at(
        "http://127.0.0.1:1",
        "a",
        &["--token-file", file.to_str().unwrap()],
    );
    let following = BlockingHttpClient::new(
        Some(&BearerTokens::load(&file).unwrap()),
        &Tls::default(),
        TIMEOUT,
    );
    let clients = [client("node"), client("new"), following.unwrap()];
    let statuses = || {
        clients
            .each_ref()
            .map(|client| status(client, "get", &node.url(), "/metrics"))
    };
    assert_eq!(statuses(), [200, 401, 200]);
    fs::write(&file, token("node") + "\nsecr").unwrap();
    node.until("a warning", |line| {
        line.to_string()
            .contains("line 2 does not begin with a token")
    });
    assert_eq!(statuses(), [200, 401, 200]);
    fs::write(&file, ["node", "new"].map(token).join("\n")).unwrap();
    wait_until("both tokens are valid", || statuses() == [200; 3]);
    fs::write(&file, token("new")).unwrap();
    wait_until("the old token is refused", || statuses() == [401, 200, 200]);
}

#[test]
fn last_token_stops_working_however_it_is_removed() {
    let directory = token_files();
    let driver = format!("driver {SMALL_CLUSTER} --admin-token-file admin");
    let (_process, url, _) = start_run(&mut command(directory.path(), &driver));
    let file = directory.path().join("admin");
    let admin = client("admin");
    let read_status = || status(&admin, "get", &url, "/v1/status");
    let commented = format!("# {}", token("admin"));
    // `None` deletes the file.
    for contents in [Some(""), Some(&*commented), Some("short"), None] {
        fs::write(&file, token("admin")).unwrap();
        wait_until("the token is valid", || read_status() == 200);
        let mut events = admin.get(&url.parse().unwrap(), "/v1/events").unwrap();
        match contents {
            Some(contents) => fs::write(&file, contents).unwrap(),
            None => fs::remove_file(&file).unwrap(),
        }
        wait_until("the token is refused", || read_status() == 401);
        // It returns when the server ends the stream.
        std::io::copy(&mut events, &mut std::io::sink()).unwrap();
        // A server without a valid token must not become one that needs no token.
        let anonymous = ureq::get(format!("{url}/v1/status")).call();
        assert!(matches!(anonymous, Err(ureq::Error::StatusCode(401))));
    }
}

#[test]
fn request_that_waits_for_its_body_ends_when_its_token_is_removed() {
    let directory = token_files();
    let driver = format!("driver {SMALL_CLUSTER} --admin-token-file admin");
    let driver = BackgroundProcess::start(&mut command(directory.path(), &driver));
    let url = driver.wait_for_log("listening on ");
    let mut stream = TcpStream::connect(url.trim_start_matches("http://")).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let head = format!(
        "POST /v1/tables HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {}\r\n\
         Content-Length: 2\r\n\r\n",
        token("admin")
    );
    stream.write_all(head.as_bytes()).unwrap();
    driver.wait_for_log("request authorized");
    fs::write(directory.path().join("admin"), token("other")).unwrap();
    let mut status_line = [0; 12];
    stream.read_exact(&mut status_line).unwrap();
    assert_eq!(String::from_utf8_lossy(&status_line), "HTTP/1.1 401");
}

#[test]
fn named_token_joins_only_as_its_node_and_loses_its_connection_when_it_is_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    let line = |name| format!("{} {name}\n", token(name));
    fs::write(path.join("all"), line("a") + &line("b")).unwrap();
    fs::write(path.join("b"), line("b")).unwrap();
    let driver = format!("driver {SMALL_CLUSTER} --token-file all");
    let driver = BackgroundProcess::start(&mut command(path, &driver));
    let url = driver.wait_for_log("listening on ");
    assert_output(
        path,
        1,
        &format!("node --name a --driver {url} --token-file b"),
        "is for b, not for `a`",
    );
    let node = Node::start_at(
        &url,
        "b",
        &["--token-file", path.join("b").to_str().unwrap()],
    );
    node.until("it serves", |line| line["groups"] == 25);
    let mut events = client("b")
        .get(&url.parse().unwrap(), "/v1/events")
        .unwrap();

    fs::write(path.join("all"), line("a")).unwrap();
    // It returns when the server ends the stream.
    std::io::copy(&mut events, &mut std::io::sink()).unwrap();
    driver.wait_for_log("is no longer valid node=b");
    driver.wait_for_log("a node is refused: the client's token");
    node.until_serving("its leases have expired", |groups| groups == 0);
}

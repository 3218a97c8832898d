//! The roles of clients, and the rotation of tokens. `tls.rs` has the same for certificates.

use std::fs;
use std::path::Path;

use leasehold::{BearerTokens, Tls};
use leasehold_embed::http_client::{BlockingHttpClient, HttpError};
use leasehold_test_util::{TIMEOUT, send_signal, wait_until};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::processes::{Node, start_run};
use crate::tls::{assert_output, leasehold};

const ROLES: [&str; 4] = ["anonymous", "reader", "node", "admin"];
const TOKEN_FLAGS: &str = "--reader-token-file reader --token-file node --admin-token-file admin";
pub const SMALL_CLUSTER: &str = "--store memory --tables 1 --nodes 1 --listen 127.0.0.1:0";

/// The status of a response, with 200 for each success and 0 for no response.
pub fn status(client: &BlockingHttpClient, method: &str, url: &str, path: &str) -> u16 {
    match client.request(
        method.to_uppercase().parse().unwrap(),
        &url.parse().unwrap(),
        path,
    ) {
        Ok(_) => 200,
        Err(HttpError::Refused(status, _) | HttpError::Status(status)) => status.as_u16(),
        Err(_) => 0,
    }
}

/// The policy, written independently of the server's table.
fn expected_role(method: &str, path: &str) -> &'static str {
    match (method, path) {
        ("get", "/" | "/page/{file}" | "/openapi.json" | "/healthz" | "/livez" | "/readyz") => {
            "anonymous"
        }
        (_, "/v1/exchange/connect" | "/v1/requests") => "node",
        ("get", path) if path != "/v1/backup" => "reader",
        _ => "admin",
    }
}

/// Calls each route of a server with a client that has this role.
pub fn assert_role_on_every_route(client: &BlockingHttpClient, role: &str, url: &str) {
    let document = client.get(&url.parse().unwrap(), "/openapi.json").unwrap();
    let document: Value = serde_json::from_reader(document).unwrap();
    let paths = document["paths"].as_object().unwrap();
    assert!(paths.contains_key("/metrics"));
    let rank = |role: &str| ROLES.iter().position(|other| *other == role).unwrap();
    for (path, methods) in paths {
        for (method, description) in methods.as_object().unwrap() {
            let required = expected_role(method, path);
            let security = match required {
                "anonymous" => json!([]),
                role => json!([{"token": [role]}, {"certificate": [role]}]),
            };
            assert_eq!(
                description["security"], security,
                "{method} {path}: see RULES in src/server/roles.rs"
            );
            let refusal = (rank(role) < rank(required)).then_some(if role == "anonymous" {
                401
            } else {
                403
            });
            for method in [method.as_str()]
                .into_iter()
                .chain((method == "get").then_some("head"))
            {
                let status = status(client, method, url, &path.replace(['{', '}'], ""));
                let refused = [0, 401, 403, 405].contains(&status).then_some(status);
                assert_eq!(refused, refusal, "{method} {path} as {role}");
            }
        }
    }
}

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
    for command in [
        format!("run {SMALL_CLUSTER}"),
        format!("driver {SMALL_CLUSTER}"),
        "node --name a --driver http://127.0.0.1:1".to_owned(),
    ] {
        let (_process, url, _) = start_run(&mut leasehold(
            directory.path(),
            &format!("{command} {TOKEN_FLAGS}"),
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
        &driver.replace("file reader", "file admin"),
        2,
        "have the same token",
    );
    let (process, url, log) = start_run(&mut leasehold(path, &driver));
    let url = url.split('"').next().unwrap();
    assert_output(
        path,
        &format!("node --name a --driver {url} --token-file reader"),
        1,
        "needs the role node",
    );
    let add = format!("nodes add b --no-wait --url {url} --token-file");
    assert_output(path, &format!("{add} node"), 1, "--admin-token-file");
    assert_output(path, &format!("{add} admin"), 0, "");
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
fn server_and_client_follow_a_token_file_and_ignore_an_invalid_one() {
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
    fs::write(&file, "secr").unwrap();
    node.until("a warning", |line| {
        line.to_string().contains("previous ones stay in use")
    });
    assert_eq!(statuses(), [200, 401, 200]);
    fs::write(&file, ["node", "new"].map(token).join("\n")).unwrap();
    wait_until("both tokens are valid", || statuses() == [200; 3]);
    fs::write(&file, token("new")).unwrap();
    wait_until("the old token is refused", || statuses() == [401, 200, 200]);
}

#[test]
fn named_token_joins_only_as_its_node_and_loses_its_connection_when_it_is_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    let line = |name| format!("{} {name}\n", token(name));
    fs::write(path.join("all"), line("a") + &line("b")).unwrap();
    fs::write(path.join("b"), line("b")).unwrap();
    let (driver, url, log) = start_run(&mut leasehold(
        path,
        &format!("driver {SMALL_CLUSTER} --token-file all"),
    ));
    assert_output(
        path,
        &format!("node --name a --driver {url} --token-file b"),
        1,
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
    let skipped = node.lines().len();
    fs::write(path.join("all"), line("a")).unwrap();
    // It returns when the server ends the stream.
    std::io::copy(&mut events, &mut std::io::sink()).unwrap();
    node.until_after(skipped, "its leases have expired", |line| {
        line["message"] == "serving" && line["groups"] == 0
    });
    drop(driver);
    let log = log.join().unwrap().join("\n");
    assert!(
        log.contains("a node is refused: the client's token"),
        "{log}"
    );
    assert!(log.contains("is no longer valid node=b"), "{log}");
}

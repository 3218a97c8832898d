//! No token or password goes to another machine without TLS, unless the user asks for that.
//!
//! The tests use the host 0.0.0.0, which is no loopback address, but which Linux connects to this
//! machine.

use std::io::Read;
use std::net::TcpListener;

use leasehold::{BearerTokens, EmbeddedNode, NodeError, NodeOptions, Tls};
use leasehold_embed::http_client::BlockingHttpClient;
use leasehold_test_util::{TIMEOUT, eventually};
use tempfile::TempDir;

use crate::support::background::BackgroundProcess;
use crate::support::command::{assert_output, command};

const SECRET: &str = "0123456789abcdef";

fn folder_with_secret() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("secret"), SECRET).unwrap();
    folder
}

/// A listener that does not block, and an address of it that counts as another machine.
fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = format!("0.0.0.0:{}", listener.local_addr().unwrap().port());
    (listener, address)
}

#[test]
fn commands_connect_only_with_the_flag() {
    let folder = folder_with_secret();
    let mut commands = vec![
        "leases --url http://ADDRESS --token-file secret",
        "plan --url http://ADDRESS --token-file secret",
        "compare --url http://ADDRESS --token-file secret",
        "replay secret --url http://ADDRESS --token-file secret",
        "node --name a --driver http://ADDRESS --token-file secret",
        "import --ignite http://ADDRESS --user a --password-file secret",
    ];
    if cfg!(feature = "etcd") {
        commands.extend([
            "leases --store etcd://ADDRESS --user a --password-file secret",
            "verify --store etcd://ADDRESS --user a --password-file secret",
            "init --store etcd://ADDRESS --user a --password-file secret",
            "store-bench --store etcd://ADDRESS --user a --password-file secret",
            "driver --listen 127.0.0.1:0 --store etcd://ADDRESS --user a --password-file secret",
        ]);
    }
    for arguments in commands {
        let (listener, address) = listen();
        let arguments = arguments.replace("ADDRESS", &address);
        assert_output(folder.path(), 2, &arguments, "--insecure-transport");
        assert!(listener.accept().is_err(), "{arguments}");
        let allowed = format!("{arguments} --insecure-transport");
        let _process = BackgroundProcess::start(&mut command(&folder, &allowed));
        eventually(&allowed, || listener.accept());
    }
}

#[test]
fn variable_allows_plain_text_too() {
    let folder = folder_with_secret();
    let (listener, address) = listen();
    let leases = format!("leases --url http://{address} --token-file secret");
    let mut leases = command(&folder, &leases);
    let _process = BackgroundProcess::start(leases.env("LEASEHOLD_INSECURE_TRANSPORT", "true"));
    let (mut stream, _) = eventually("the command connects", || listener.accept());
    let mut head = [0; 1024];
    let length = stream.read(&mut head).unwrap();
    assert!(String::from_utf8_lossy(&head[..length]).contains(SECRET));
}

#[test]
fn servers_listen_for_other_machines_only_with_the_flag() {
    let folder = folder_with_secret();
    for server in [
        "run --tables 1 --store memory",
        "driver --tables 1 --store memory",
        "node --name a --driver http://127.0.0.1:1",
    ] {
        let arguments = format!("{server} --listen 0.0.0.0:0 --token-file secret");
        assert_output(folder.path(), 2, &arguments, "--insecure-transport");
        let allowed = format!("{arguments} --insecure-transport");
        BackgroundProcess::start(&mut command(&folder, &allowed)).wait_for_log("listening on ");
    }
}

/// A driver and `replay` learn the addresses of nodes only while they run, so they rely on the
/// client's own check.
#[test]
fn http_client_and_embedded_node_refuse_by_themselves() {
    let (listener, address) = listen();
    let url = format!("http://{address}");
    let token = BearerTokens::fixed(SECRET);
    let client = BlockingHttpClient::new(Some(&token), &Tls::default(), TIMEOUT).unwrap();
    let error = client.get(&url.parse().unwrap(), "/").unwrap_err();
    assert!(error.to_string().contains("plain text"), "{error}");

    let mut options = NodeOptions::new("a", [url]);
    options.token = Some(token);
    let refused = EmbeddedNode::start(options.clone(), Default::default());
    assert!(matches!(refused, Err(NodeError::InvalidOptions(_))));
    assert!(listener.accept().is_err());

    options.tls = Tls::default().with_insecure_transport();
    let _node = EmbeddedNode::start(options, Default::default()).unwrap();
    eventually("the node connects", || listener.accept());
}

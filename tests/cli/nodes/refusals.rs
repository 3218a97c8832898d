//! Refused nodes, invalid arguments and invalid connections.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use leasehold_embed::sockets::{CONNECT_PATH, PROTOCOL};

use crate::support::command::{command, run_command};
use crate::support::processes::{Instance, Node};

#[test]
fn refused_node_exits_with_the_reason() {
    let instance = Instance::start(&["--max-exchange-version", "0"]);
    let (code, printed) = Node::start(&instance, "node1", &["--exchange-version", "1"]).wait();
    assert_eq!(code, 1, "{printed}");
    let why = "the driver speaks exchange versions 0, the node 1: upgrade the driver";
    assert!(
        printed.contains(why) && printed.contains("\"ERROR\""),
        "{printed}"
    );

    // A second process with the same name replaces the first.
    let mut first = Node::start(&instance, "node1", &[]);
    first.until("it is connected", |line| line["message"] == "connected");
    let second = Node::start(&instance, "node1", &[]);
    let (code, printed) = first.wait();
    assert_eq!(code, 1, "{printed}");
    assert!(
        printed.contains("another process is `node1` now"),
        "{printed}"
    );
    second.until("it serves", |line| line["message"] == "serving");
}

#[test]
fn invalid_arguments_exit_with_code_2() {
    for (arguments, hint) in [
        (&["--driver", "127.0.0.1:7117"][..], "http://HOST:PORT"),
        (&["--driver", "ftp://driver"], "http://HOST:PORT"),
        (
            &["--driver", "http://driver", "--exchange-version", "9"],
            "supports the versions 0 to 2",
        ),
        (&["--driver", "http://a,http://a"], "twice"),
    ] {
        let refused = run_command(command(".", "node --name node1").args(arguments));
        let printed = refused.stderr;
        assert_eq!(refused.code, 2, "{arguments:?}: {printed}");
        assert!(printed.contains(hint), "{arguments:?}: {printed}");
    }
}

/// Requests an upgrade of the connection. Returns the head of the response and the stream.
fn upgrade(instance: &Instance, headers: &str) -> (String, TcpStream) {
    let address = instance.url.strip_prefix("http://").unwrap();
    let mut stream = TcpStream::connect(address).unwrap();
    stream
        .set_read_timeout(Some(Duration::from_secs(30)))
        .unwrap();
    let request = format!("GET {CONNECT_PATH} HTTP/1.1\r\nHost: {address}\r\n{headers}\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    let mut head = Vec::new();
    let mut byte = [0];
    while !head.ends_with(b"\r\n\r\n") && stream.read(&mut byte).unwrap() > 0 {
        head.push(byte[0]);
    }
    (String::from_utf8(head).unwrap(), stream)
}

/// Reads until the server closes the connection.
fn read_to_end(mut stream: TcpStream) {
    match stream.read_to_end(&mut Vec::new()) {
        Err(error) if error.kind() != ErrorKind::ConnectionReset => panic!("{error}"),
        _ => {}
    }
}

#[test]
fn invalid_connections_are_closed_and_do_not_disturb_nodes() {
    let instance = Instance::start(&[]);
    let nodes = ["node1", "node2"].map(|name| Node::start(&instance, name, &[]));
    let valid = format!("Connection: Upgrade\r\nUpgrade: {PROTOCOL}\r\n");
    for headers in ["", "Connection: Upgrade\r\nUpgrade: websocket\r\n"] {
        let (head, _) = upgrade(&instance, headers);
        assert!(head.starts_with("HTTP/1.1 426 "), "{head}");
        assert!(head.contains(PROTOCOL), "{head}");
    }
    let cross_origin = format!("{valid}Origin: http://example.org\r\n");
    assert!(
        upgrade(&instance, &cross_origin)
            .0
            .starts_with("HTTP/1.1 403 ")
    );

    let (head, mut garbage) = upgrade(&instance, &valid);
    assert!(head.starts_with("HTTP/1.1 101 "), "{head}");
    garbage.write_all(&[7; 4096]).unwrap();
    read_to_end(garbage);
    let (_, mut incomplete) = upgrade(&instance, &valid);
    incomplete.write_all(b"\x89X\x00").unwrap();
    let (_, silent) = upgrade(&instance, &valid);
    read_to_end(incomplete);
    read_to_end(silent);
    instance.until_held();
    drop(nodes);
}

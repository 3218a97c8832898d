//! Requests as a reverse proxy passes them on.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;

use leasehold_test_util::wait_until;

use crate::client::{call, open, status_of};
use crate::support::command::{command, stdout_of};
use crate::support::live::Live;
use crate::support::processes::{Instance, Node, start_run};

const TOKEN: &str = "0123456789abcdef0123456789abcdef";

const OWN_HOST: &str = "Host: 127.0.0.1:7117";
const PUBLIC_HOST: &str = "Host: example.org:8080";
const PUBLIC_ORIGIN: &str = "Origin: http://example.org:8080";
const FOREIGN_ORIGIN: &str = "Origin: http://example.com";
const FORWARDED_HOST: &str = "X-Forwarded-Host: example.org:8080";
const PAGE: &str = "Leasehold-Page: dashboard";

fn status(url: &str, request_line: &str, headers: &[&str]) -> u16 {
    let headers = headers.join("\r\n");
    status_of(url, &format!("{request_line}\r\n{headers}\r\n\r\n"))
}

#[test]
fn only_the_own_page_changes_the_cluster_through_a_proxy() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, TOKEN).unwrap();
    let mut run = command(".", "run --store memory --tables 1 --listen 127.0.0.1:0");
    let (_process, url, _) = start_run(run.arg("--admin-token-file").arg(file.path()));
    let token = format!("Authorization: Bearer {TOKEN}");
    let change = "POST /v1/snapshot HTTP/1.1";
    wait_until("the driver is active", || {
        status(&url, change, &[OWN_HOST, &token]) == 202
    });
    let script = call(&url, "GET", "/page/api.js", "").body;
    assert!(script.contains("'leasehold-page': 'dashboard'"));
    for (headers, expected) in [
        (
            &[OWN_HOST, PUBLIC_ORIGIN, "Sec-Fetch-Site: same-origin"][..],
            202,
        ),
        (&[PUBLIC_HOST, PUBLIC_ORIGIN], 202),
        (&[OWN_HOST, PUBLIC_ORIGIN, FORWARDED_HOST], 202),
        (&[OWN_HOST, PUBLIC_ORIGIN, PAGE], 202),
        (&[OWN_HOST, PUBLIC_ORIGIN], 403),
        (&[OWN_HOST, FOREIGN_ORIGIN, FORWARDED_HOST], 403),
        (&[PUBLIC_HOST, FOREIGN_ORIGIN], 403),
        (&[PUBLIC_HOST, "Origin: null", PAGE], 403),
        (
            &[
                PUBLIC_HOST,
                PUBLIC_ORIGIN,
                PAGE,
                "Sec-Fetch-Site: same-site",
            ],
            403,
        ),
    ] {
        let headers = [headers, &[&token]].concat();
        assert_eq!(status(&url, change, &headers), expected, "{headers:?}");
    }
    // A page that uses DNS rebinding looks like our own, but has no token.
    let rebound = [PUBLIC_HOST, PUBLIC_ORIGIN, PAGE];
    assert_eq!(status(&url, change, &rebound), 401);
    assert_eq!(status(&url, "GET /v1/status HTTP/1.1", &rebound), 401);
    assert_eq!(status(&url, "GET / HTTP/1.1", &rebound), 200);
    // Without a successful preflight request, a foreign page can't send the header of our page.
    let preflight = [
        PUBLIC_HOST,
        FOREIGN_ORIGIN,
        "Access-Control-Request-Method: POST",
    ];
    assert_eq!(
        status(&url, "OPTIONS /v1/snapshot HTTP/1.1", &preflight),
        405
    );
}

#[test]
fn server_without_tokens_trusts_no_name_of_a_proxy() {
    let live = Live::start("[cluster]\ntables = 1");
    for (headers, expected) in [
        (&[OWN_HOST, "Origin: http://127.0.0.1:7117", PAGE][..], 202),
        (&[OWN_HOST, PUBLIC_ORIGIN, FORWARDED_HOST, PAGE], 403),
        (
            &[PUBLIC_HOST, PUBLIC_ORIGIN, "X-Forwarded-Host: localhost"],
            403,
        ),
    ] {
        let status = status(&live.server.url, "POST /v1/snapshot HTTP/1.1", headers);
        assert_eq!(status, expected, "{headers:?}");
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn client_of_a_proxy_is_not_the_user_of_the_process() {
    let driver = Instance::start(&[]);
    let node = Node::start(&driver, "a", &[]);
    for url in [&driver.url, &node.url()] {
        let read = "GET /v1/leases HTTP/1.1";
        assert_ne!(status(url, read, &[OWN_HOST]), 401);
        assert_eq!(status(url, "GET /v1/leases HTTP/1.0", &[OWN_HOST]), 401);
        for header in [
            FORWARDED_HOST,
            "X-Forwarded-For: 10.0.0.1",
            "Forwarded: for=10.0.0.1",
        ] {
            assert_eq!(status(url, read, &[OWN_HOST, header]), 401, "{header}");
        }
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn events_are_not_to_be_buffered() {
    let driver = Instance::start(&[]);
    let node = Node::start(&driver, "a", &[]);
    for url in [&driver.url, &node.url()] {
        let (head, _) = open(url, "/v1/events", "localhost");
        assert!(head.contains("x-accel-buffering: no\r\n"), "{head}");
    }
}

/// Starts a proxy that shows `url` under `/leases/`, and returns its own URL with that path.
fn start_proxy(url: &str) -> String {
    let server = url.trim_start_matches("http://").to_owned();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for client in listener.incoming() {
            let mut client = BufReader::new(client.unwrap());
            let mut head = String::new();
            while client.read_line(&mut head).unwrap() > "\r\n".len() {}
            let rest = head.strip_prefix("GET /leases/").unwrap();
            let rest = rest.replacen("\r\n", "\r\nConnection: close\r\n", 1);
            let mut server = TcpStream::connect(&server).unwrap();
            write!(server, "GET /{rest}").unwrap();
            io::copy(&mut server, client.get_mut()).unwrap();
            let _ = client.get_ref().shutdown(Shutdown::Both);
        }
    });
    format!("http://{address}/leases/")
}

#[test]
fn commands_take_a_url_with_a_path() {
    let live = Live::start("[cluster]\ntables = 1");
    let url = start_proxy(&live.server.url);
    let nodes = stdout_of(".", 0, &["nodes", "--url", &url]);
    assert!(nodes.contains("node3"), "{nodes}");
}

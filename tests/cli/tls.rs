//! TLS between commands, instances and nodes.

use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use leasehold_embed::http_client::{BlockingHttpClient, HttpClient, ServerUrl};
use leasehold_embed::tls::{Tls, TlsFiles};
use leasehold_test_util::{TIMEOUT, wait_until};
use tempfile::TempDir;

use crate::support::background::BackgroundProcess;
use crate::support::command::{assert_output, command};
use crate::support::flags::SMALL_CLUSTER;
use crate::support::processes::{Node, start_run};
use crate::support::roles::{assert_role_on_every_route, status};

/// Creates the authorities `ca` and `other-ca`, and certificates of both.
fn certificates() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    for (name, ca, alternatives) in [
        ("ca", "", ""),
        ("other-ca", "", ""),
        ("server", "ca", "IP:127.0.0.1"),
        ("admin", "ca", "DNS:admin"),
        ("reader", "ca", "DNS:reader"),
        ("named", "ca", "DNS:named.example"),
        ("node1", "ca", "DNS:a.example,IP:127.0.0.1,DNS:b.example"),
        ("stranger", "other-ca", "IP:127.0.0.1"),
    ] {
        let role = match name {
            "node1" => "/O=Example/O=leasehold:node",
            "admin" => "/O=leasehold:admin",
            "reader" => "/O=leasehold:reader",
            _ => "",
        };
        let mut arguments = format!(
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name}{role} \
             -keyout {name}.key -out {name}.pem"
        );
        if !ca.is_empty() {
            arguments += &format!(
                " -CA {ca}.pem -CAkey {ca}.key -addext basicConstraints=CA:FALSE \
                 -addext subjectAltName={alternatives}"
            );
        }
        let mut openssl = Command::new("openssl");
        let openssl = openssl.current_dir(&directory).args(arguments.split(' '));
        let output = openssl.output().expect("openssl must be installed");
        assert!(output.status.success(), "{output:?}");
    }
    directory
}

fn flags(name: &str) -> String {
    format!("--cert-file {name}.pem --key-file {name}.key --trusted-ca-file ca.pem")
}

fn run(directory: &Path, name: &str, more: &str) -> Command {
    let arguments = format!("run --tables 1 --listen 127.0.0.1:0 {} {more}", flags(name));
    command(directory, &arguments)
}

#[test]
#[ignore = "needs openssl"]
fn commands_verify_the_server() {
    let directory = certificates();
    let path = directory.path();
    let (_process, url, _) = start_run(&mut run(path, "server", ""));
    // A handshake that never starts blocks no other.
    let _silent = TcpStream::connect(url.strip_prefix("https://").unwrap()).unwrap();
    let backup = |flags: &str| format!("backup --force copy --url {url} {flags}");
    assert_output(path, 0, &backup("--trusted-ca-file ca.pem"), "copy has");
    assert_output(
        path,
        1,
        &backup("--trusted-ca-file other-ca.pem"),
        "no CA of --trusted-ca-file",
    );
    assert_output(path, 2, &backup(""), "requires --trusted-ca-file");
    assert_output(
        path,
        1,
        &backup("").replace("https", "http"),
        "may require https://",
    );
    let wrong_name = backup("--trusted-ca-file ca.pem").replace("127.0.0.1", "localhost");
    assert_output(path, 1, &wrong_name, "not valid for name");
}

#[test]
#[ignore = "needs openssl"]
fn import_verifies_the_server() {
    let directory = certificates();
    let path = directory.path();
    let (_process, url, _) = start_run(&mut run(path, "server", ""));
    for (flags, code, why) in [
        ("", 2, "requires --trusted-ca-file"),
        ("--trusted-ca-file other-ca.pem", 1, "no CA of"),
        // The server is not Ignite.
        ("--trusted-ca-file ca.pem", 1, "404 Not Found"),
    ] {
        assert_output(
            path,
            code,
            &format!("import --data mine --ignite {url} {flags}"),
            why,
        );
    }
}

#[test]
#[ignore = "needs openssl"]
fn server_verifies_clients() {
    let directory = certificates();
    let path = directory.path();
    let (_process, url, _) = start_run(&mut run(path, "server", "--client-cert-auth"));
    let sizes = |flags: &str| format!("sizes --json --url {url} {flags}");
    assert_output(path, 0, &sizes(&flags("node1")), "rows");
    assert_output(
        path,
        1,
        &sizes("--trusted-ca-file ca.pem"),
        "requires --cert-file",
    );
    assert_output(path, 1, &sizes(&flags("stranger")), "does not trust the CA");
}

#[test]
#[ignore = "needs openssl"]
fn instance_file_works_if_the_certificate_names_no_loopback_address() {
    let directory = certificates();
    let _instance = start_run(&mut run(directory.path(), "named", "--client-cert-auth"));
    let data = directory.path().join("leasehold-data");
    assert_output(&data, 0, "sizes --json --data .", "rows");
}

#[test]
#[ignore = "needs openssl"]
fn node_needs_a_certificate_with_its_name() {
    let directory = certificates();
    let path = directory.path();
    let driver = format!(
        "driver --store memory --tables 1 --nodes 1 --listen 127.0.0.1:0 --client-cert-auth {}",
        flags("server")
    );
    let (_driver, url, _) = start_run(&mut command(path, &driver));
    let node = |name| {
        format!(
            "node --name {name} --driver {url} --client-cert-auth {}",
            flags("node1")
        )
    };
    assert_output(path, 1, &node("node2"), "node1, not for `node2`");
    let _node = start_run(&mut command(path, &node("node1")));
    let client = BlockingHttpClient::new(None, &load(path, "node1"), TIMEOUT).unwrap();
    // The driver fetches the second from the node's server.
    for (path, part) in [
        ("/healthz", "\"served\":25"),
        ("/v1/nodes/node1/key-statistics", "\"window\":"),
    ] {
        wait_until(path, || {
            let response = client.get(&url.parse().unwrap(), path);
            response.is_ok_and(|body| std::io::read_to_string(body).unwrap().contains(part))
        });
    }
}

#[test]
#[ignore = "needs openssl"]
fn replay_sends_its_certificate_and_token_to_the_nodes() {
    let directory = certificates();
    let path = directory.path();
    std::fs::write(path.join("token"), "0123456789abcdef").unwrap();
    std::fs::write(path.join("rows.csv"), "1,a,1\n1,b,2\n").unwrap();
    let start = |arguments: &str, name| {
        let access = format!("--client-cert-auth --token-file token {}", flags(name));
        start_run(&mut command(path, &format!("{arguments} {access}")))
    };
    let (_driver, url, _) = start(
        "driver --store memory --tables 1 --nodes 1 --listen 127.0.0.1:0",
        "server",
    );
    let _node = start(&format!("node --name node1 --driver {url}"), "node1");
    let client = BlockingHttpClient::new(None, &load(path, "node1"), TIMEOUT).unwrap();
    wait_until("the node serves", || {
        let response = client.get(&url.parse().unwrap(), "/healthz");
        response.is_ok_and(|body| {
            std::io::read_to_string(body)
                .unwrap()
                .contains("\"served\":25")
        })
    });
    let replay = format!("replay rows.csv --url {url} {}", flags("named"));
    assert_output(path, 1, &replay, "--token-file");
    assert_output(
        path,
        0,
        &format!("{replay} --token-file token"),
        "2 counted",
    );
}

#[test]
#[ignore = "needs openssl"]
fn certificates_have_the_same_roles_as_tokens() {
    let directory = certificates();
    let path = directory.path();
    let driver = format!(
        "driver {SMALL_CLUSTER} --client-cert-auth {}",
        flags("server")
    );
    let (_driver, url, _) = start_run(&mut command(path, &driver));
    for (name, role) in [
        ("named", "reader"),
        ("reader", "reader"),
        ("node1", "node"),
        ("admin", "admin"),
    ] {
        let client = BlockingHttpClient::new(None, &load(path, name), TIMEOUT).unwrap();
        assert_role_on_every_route(&client, role, &url);
    }
}

#[test]
#[ignore = "needs openssl"]
fn open_connection_ends_only_when_its_authority_is_removed() {
    let directory = certificates();
    let path = directory.path();
    let [own, other] =
        ["ca.pem", "other-ca.pem"].map(|name| std::fs::read_to_string(path.join(name)).unwrap());
    let trusted = path.join("trusted.pem");
    std::fs::write(&trusted, own.clone() + &other).unwrap();
    let server = flags("server").replace("ca.pem", "trusted.pem");
    let driver = format!("driver {SMALL_CLUSTER} --client-cert-auth {server}");
    let driver = BackgroundProcess::start(&mut command(path, &driver));
    let url = driver.wait_for_log("listening on ");
    let [kept, removed] = ["reader", "stranger"]
        .map(|name| BlockingHttpClient::new(None, &load(path, name), TIMEOUT).unwrap());
    let mut events = removed.get(&url.parse().unwrap(), "/v1/events").unwrap();
    // The client keeps this connection for its next request.
    let read_status =
        || std::io::read_to_string(kept.get(&url.parse().unwrap(), "/v1/status").unwrap());
    read_status().unwrap();

    std::fs::write(&trusted, own).unwrap();
    // It returns when the server ends the stream.
    std::io::copy(&mut events, &mut std::io::sink()).unwrap();
    read_status().unwrap();
}

#[test]
#[ignore = "needs openssl"]
fn authority_is_trusted_only_while_it_is_in_its_file() {
    let directory = certificates();
    let path = directory.path();
    let read = |name| std::fs::read_to_string(path.join(name)).unwrap();
    let write = |name, text: &str| std::fs::write(path.join(name), text).unwrap();
    let remove = |name| std::fs::remove_file(path.join(name)).unwrap();
    let [own, other] = ["ca.pem", "other-ca.pem"].map(read);
    write("trusted.pem", &own);
    let server = flags("server").replace("ca.pem", "trusted.pem");
    let driver = format!("driver {SMALL_CLUSTER} --client-cert-auth {server}");
    let driver = BackgroundProcess::start(&mut command(path, &driver));
    let url = driver.wait_for_log("listening on ");
    let client = BlockingHttpClient::new(None, &load(path, "reader"), TIMEOUT).unwrap();
    let is_admitted = || status(&client, "get", &url, "/v1/status") == 200;

    let damaged = "-----BEGIN CERTIFICATE-----\n!\n-----END CERTIFICATE-----\n";
    let removals: [&dyn Fn(); 4] = [
        &|| write("trusted.pem", ""),
        &|| remove("trusted.pem"),
        &|| write("trusted.pem", &format!("{other}{damaged}")),
        &|| {
            remove("server.key");
            write("trusted.pem", &other);
        },
    ];
    for remove_authority in removals {
        wait_until("the client is admitted", is_admitted);
        remove_authority();
        wait_until("the client is refused", || !is_admitted());
        write("trusted.pem", &format!("{damaged}{own}"));
    }
}

#[test]
#[ignore = "needs openssl"]
fn server_and_client_follow_their_files_and_report_the_expiry() {
    let [directory, old, new] = [(); 3].map(|()| certificates());
    let install = |from: &TempDir, files: &[&str]| {
        for file in files {
            std::fs::copy(from.path().join(file), directory.path().join(file)).unwrap();
        }
    };
    let all = ["server.pem", "server.key", "ca.pem"];
    install(&old, &all);
    let flags = flags("server")
        .replace("-file ", &format!("-file {}/", directory.path().display()))
        + " --client-cert-auth";
    let node = Node::start_at(
        "https://127.0.0.1:1",
        "a",
        &flags.split(' ').collect::<Vec<_>>(),
    );
    let url = node.url();
    let logs = |text: &str| node.until(text, |line| line.to_string().contains(text));
    let client = |files: &TempDir| {
        BlockingHttpClient::new(None, &load(files.path(), "server"), TIMEOUT).unwrap()
    };
    let works = |client: &BlockingHttpClient| status(client, "get", &url, "/metrics") == 200;
    let following = client(&directory);

    install(&new, &["server.key"]);
    logs("it is not the key of");
    assert!(works(&client(&old)) && !works(&client(&new)));
    install(&new, &all);
    wait_until("the server has the new files", || works(&client(&new)));
    assert!(!works(&client(&old)));
    wait_until("the client has the new files", || works(&following));

    let metrics =
        std::io::read_to_string(following.get(&url.parse().unwrap(), "/metrics").unwrap()).unwrap();
    let expiries = metrics
        .lines()
        .filter(|line| line.starts_with("leasehold_certificate_expiry_timestamp_seconds{file="));
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
    let days = expiries.map(|line| {
        ((line.rsplit(' ').next().unwrap().parse::<f64>().unwrap() - now) / 86_400.0).round()
    });
    assert_eq!(days.collect::<Vec<_>>(), [30.0; 2]);
    assert!(!node.lines().concat().contains("a certificate"));
    let expire = "x509 -in ca.pem -key ca.key -days 0 -out ca.pem".split(' ');
    assert!(
        Command::new("openssl")
            .current_dir(&new)
            .args(expire)
            .status()
            .unwrap()
            .success()
    );
    install(&new, &["ca.pem"]);
    logs("a certificate has expired");
}

fn load(directory: &Path, name: &str) -> Tls {
    let file = |extension| directory.join(name).with_extension(extension);
    let files = TlsFiles {
        trusted_ca: directory.join("ca.pem"),
        identity: Some((file("pem"), file("key"))),
    };
    Tls::load(&files, true).unwrap()
}

#[tokio::test]
#[ignore = "needs openssl"]
async fn client_names_are_the_dns_names_and_the_common_name() {
    let directory = certificates();
    let [server, client] = ["server", "node1"].map(|name| load(directory.path(), name));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = ServerUrl::new(listener.local_addr().unwrap(), &client);
    tokio::spawn(async move { HttpClient::new(None, &client, TIMEOUT).get(&url, "/").await });
    let (stream, _) = listener.accept().await.unwrap();
    let (_, names) = server.accept(stream).await.unwrap();
    let expected = ["a.example", "b.example", "node1"].map(str::to_owned);
    assert_eq!(names.unwrap().names, expected);
}

#[test]
#[ignore = "needs openssl"]
fn bad_files_and_flags_exit_with_code_2() {
    let directory = certificates();
    let path = directory.path();
    let damaged = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    std::fs::write(path.join("damaged.pem"), damaged).unwrap();
    for (old, new, error) in [
        ("server.pem", "missing.pem", "missing.pem for TLS"),
        ("server.pem", "server.key", "no certificate in PEM"),
        ("server.pem", "damaged.pem", "not valid X.509"),
        ("server.key", "server.pem", "no unencrypted private key"),
        ("server.key", "node1.key", "it is not the key of"),
        ("ca.pem", "damaged.pem", "not valid X.509"),
        ("ca.pem", "/dev/zero", "more than 1048576 bytes"),
        ("ca.pem", ".", "directory"),
        ("--key-file server.key", "", "used together"),
        ("--trusted-ca-file ca.pem", "", "requires --trusted-ca-file"),
    ] {
        let arguments = format!("run {}", flags("server").replace(old, new));
        assert_output(path, 2, &arguments, error);
    }
    for (arguments, error) in [
        ("run --client-cert-auth", "requires --cert-file"),
        ("run --trusted-ca-file ca.pem", "requires --cert-file"),
        ("sizes --trusted-ca-file ca.pem", "requires --url"),
        (
            "sizes --trusted-ca-file ca.pem --url http://a",
            "use https://",
        ),
    ] {
        assert_output(path, 2, arguments, error);
    }
    assert!(!path.join("leasehold-data").exists());
}

//! Input that is too large or malformed gets a short error, in which it can't forge a line.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use serde_json::{Value, json};

use crate::support::command::{Outcome, leasehold, stderr_of};
use crate::support::folders::folder;
use crate::support::server::serve_simulation;

/// This is one second more than the longest `Duration`.
const OVERFLOWING_DURATION: &str = "18446744073709551615s1000ms";

fn hostile_values() -> [String; 4] {
    [
        "a".repeat(50_000),
        "a` ".repeat(20_000),
        "a\nforged".to_owned(),
        "a`\nforged `\u{1b}[2J".to_owned(),
    ]
}

#[track_caller]
fn assert_harmless_error(output: &Outcome) {
    let error = &output.wrapped_stderr;
    assert!([1, 2].contains(&output.code), "{output:?}");
    assert!(error.len() < 3_000, "{output:?}");
    assert!(!error.contains("\nforged"), "{output:?}");
    assert!(!error.contains('\u{1b}'), "{output:?}");
}

/// The URL of a server that answers one request with this status and body.
fn answer_once(status: &'static str, body: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let mut lines = BufReader::new(&stream).lines();
        lines.find(|line| line.as_ref().unwrap().is_empty());
        // The client may close the connection before it has read everything.
        let _ = write!(stream, "HTTP/1.0 {status}\r\n\r\n{body}");
    });
    url
}

#[test]
fn values_in_files_are_quoted_harmlessly() {
    let folder = folder();
    let (check, encode) = ("check ./input", "encode input --format compact");
    for value in hostile_values() {
        let value = json!(value);
        for (command, content) in [
            (check, format!("tables = {value}")),
            (check, format!("{value} = 1")),
            (check, format!("operation = [{{at = '1s', do = {value}}}]")),
            (check, format!("availability-zones = {{a = [{value}]}}")),
            (
                "leases --token-file input --url http://127.0.0.1:1",
                value.to_string() + "\nx",
            ),
            ("run --config input", format!("token-file = {value}")),
            (encode, format!("{{{value}: 1}}")),
            (encode, format!("{{\"accepted\": {value}}}")),
        ] {
            fs::write(folder.path().join("input"), content).unwrap();
            assert_harmless_error(&leasehold(folder.path(), command));
        }
    }
}

#[test]
fn arguments_are_quoted_harmlessly() {
    let folder = folder();
    for value in hostile_values() {
        let flag = format!("--file={value}");
        for arguments in [
            ["decode", "--", &value],
            ["hot", "--json", &flag],
            ["check", "--tables", &value],
            ["check", "--do", &value],
            ["scenarios", "--", &value],
        ] {
            assert_harmless_error(&leasehold(folder.path(), &arguments));
        }
    }
}

#[test]
fn replies_of_a_server_are_quoted_harmlessly() {
    for value in hostile_values() {
        let url = answer_once("400 Bad Request", json!({"detail": value}).to_string());
        assert_harmless_error(&leasehold(".", &["hot", "--url", &url]));
    }
}

#[test]
fn endless_line_of_a_server_is_refused() {
    let url = answer_once("200 OK", "a".repeat(17 << 20));
    let error = stderr_of(".", 1, &["leases", "--watch", "--url", &url]);
    assert!(error.contains("more than 16777216 bytes"), "{error}");
}

#[test]
fn server_refuses_bad_parameters_with_a_short_problem() {
    let server = serve_simulation(60);
    for (wait, expected) in [
        (OVERFLOWING_DURATION.to_owned(), "the duration is too long"),
        (format!("1s&{}=1", "a".repeat(4_000)), "unknown field"),
    ] {
        let request = ureq::get(format!("{}/v1/primary/table/1/0?wait={wait}", server.url));
        let request = request.config().http_status_as_error(false).build();
        let mut response = request.call().unwrap();
        assert_eq!(response.status(), 400);
        let problem: Value = response.body_mut().read_json().unwrap();
        let detail = problem["detail"].as_str().unwrap();
        assert!(
            detail.contains(expected) && detail.len() < 1_000,
            "{detail}"
        );
    }
}

#[test]
fn overflowing_duration_is_a_usage_error() {
    for command in ["run --for", "run --retain", "nodes drain a --timeout"] {
        let error = stderr_of(".", 2, &format!("{command} {OVERFLOWING_DURATION}"));
        assert!(error.contains("the duration is too long"), "{error}");
    }
}

#[test]
fn file_above_the_limit_is_refused() {
    let folder = folder();
    let file = File::create(folder.path().join("sparse")).unwrap();
    file.set_len((1 << 30) + 1).unwrap();
    for command in ["decode sparse", "encode sparse --format compact"] {
        let error = stderr_of(folder.path(), 1, command);
        assert!(error.contains("more than 1073741824 bytes"), "{error}");
    }
}

//! Requests to a server.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use leasehold_test_util::TIMEOUT;
use serde_json::Value;

#[derive(Debug)]
pub struct Response {
    pub status: u16,
    pub content_type: String,
    pub body: String,
}

pub fn call(url: &str, method: &str, path: &str, body: &str) -> Response {
    let agent: ureq::Agent = ureq::Agent::config_builder()
        .http_status_as_error(false)
        .allow_non_standard_methods(true)
        .build()
        .into();
    let request = ureq::http::Request::builder()
        .method(method.to_uppercase().as_str())
        .uri(format!("{url}{path}"))
        .body(body.to_owned())
        .unwrap();
    let mut response = agent.run(request).unwrap();
    let content_type = response.headers()["content-type"].to_str().unwrap();
    Response {
        status: response.status().as_u16(),
        content_type: content_type.to_owned(),
        body: response.body_mut().read_to_string().unwrap_or_default(),
    }
}

/// The JSON of a successful response.
pub fn get(url: &str, path: &str) -> Value {
    let response = call(url, "GET", path, "");
    assert_eq!(response.status, 200, "{path}: {response:?}");
    assert_eq!(response.content_type, "application/json");
    serde_json::from_str(&response.body).unwrap()
}

/// Checks the status and the message of errors.
pub fn assert_errors(url: &str, expected: &[(&str, u16, &str)]) {
    for (path, status, message) in expected {
        let response = call(url, "GET", path, "");
        assert_eq!(response.status, *status, "{path}: {response:?}");
        assert_eq!(response.content_type, "application/problem+json");
        let problem: Value = serde_json::from_str(&response.body).unwrap();
        assert_eq!(problem["status"], *status);
        let detail = problem["detail"].as_str().unwrap();
        assert!(detail.contains(message), "{path}: {detail}");
    }
}

/// Sends a request without a body. Returns the head of the response and the connection.
pub fn open(url: &str, path: &str, host: &str) -> (String, BufReader<TcpStream>) {
    send(url, &format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n\r\n"))
}

/// The status of the response to a request that is given as it is sent.
pub fn status_of(url: &str, request: &str) -> u16 {
    let (head, _) = send(url, request);
    head.split(' ').nth(1).unwrap().parse().unwrap()
}

fn send(url: &str, request: &str) -> (String, BufReader<TcpStream>) {
    let mut stream = TcpStream::connect(url.trim_start_matches("http://")).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(stream.read_line(&mut head).unwrap(), 0);
    }
    (head, stream)
}

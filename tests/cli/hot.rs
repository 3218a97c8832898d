//! `leasehold hot`, for a running instance and for a file of keys.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use serde_json::{Value, json};

use crate::support::command::{command, run_with_input};
use crate::support::load;
use crate::support::server::serve_simulation;

/// The exit code and the output of `leasehold hot`.
fn hot(arguments: &[&str], input: &[u8]) -> (i32, String) {
    let output = run_with_input(command(".", "hot").args(arguments), input);
    (output.code, output.stdout_text() + &output.stderr)
}

#[test]
fn hot_tables_of_an_instance_are_listed() {
    let server = serve_simulation(60);
    let (code, text) = hot(&["--url", &server.url], b"");
    assert_eq!(code, 0, "{text}");
    assert!(text.contains("leasehold run --requests 2000"), "{text}");

    load::show(&server.view);
    let (_, text) = hot(&["--url", &server.url], b"");
    for part in [
        "until 2026-03-20 ",
        "cost 900",
        "no answer within 1s",
        "700  77.8 %",
        "table/7/3 alone has 1.33 times the average load of a node",
        "`leasehold hot table/7`",
    ] {
        assert!(text.contains(part), "{part} in {text}");
    }
    let wide = text.lines().map(|line| line.chars().count()).max();
    assert!(wide.unwrap() <= 80, "{text}");

    let (_, text) = hot(&["table/7", "--parts", "4", "--url", &server.url], b"");
    assert!(
        text.contains("k075") && text.contains("exceeds one part"),
        "{text}"
    );
    let (_, text) = hot(&["table/7", "--json", "--url", &server.url], b"");
    let json: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(json["table"]["cost"], 850);

    let (code, text) = hot(&["table/99", "--url", &server.url], b"");
    assert_eq!((code, &*text), (1, "error: table/99 does not exist\n"));
}

#[test]
fn latest_window_with_requests_is_shown_with_its_age() {
    let server = serve_simulation(60);
    load::show(&server.view);
    for window in 1..=5 {
        load::report_later(&server.view, window, &[]);
    }
    server.view.update_status(|status| status.time += 50_000);
    let (_, text) = hot(&["--url", &server.url], b"");
    assert!(text.contains("UTC (1m ago): cost 900"), "{text}");
    // The metrics are those of the present.
    let mut metrics = ureq::get(format!("{}/metrics", server.url)).call().unwrap();
    let metrics = metrics.body_mut().read_to_string().unwrap();
    assert!(
        metrics.contains("leasehold_node_load{node=\"node1\"} 0"),
        "{metrics}"
    );

    load::report_later(&server.view, 6, &[7]);
    let (_, text) = hot(&["--url", &server.url], b"");
    assert!(text.contains("ago): cost 7\n"), "{text}");
}

#[test]
fn requests_without_cost_are_shown() {
    let server = serve_simulation(60);
    load::show(&server.view);
    load::report_later(&server.view, 5, &[0, 0]);
    for arguments in [&[][..], &["table/7"], &["--json"], &["--wide"]] {
        let (code, text) = hot(&[arguments, &["--url", &server.url]].concat(), b"");
        assert!(
            code == 0 && text.contains("table/7") && !text.contains("NaN"),
            "{text}"
        );
        assert!(
            text.contains("cost 0") || text.contains("\"cost\":0"),
            "{text}"
        );
    }
    let (code, text) = hot(&["--file", "-"], b"a\t0\nb\t0\n");
    assert!(
        code == 0 && text.starts_with("2 keys, total weight 0"),
        "{text}"
    );
}

/// The URL of a server that sends these answers, and then stops.
fn serve_answers(answers: Vec<Value>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for body in answers {
            let (mut stream, _) = listener.accept().unwrap();
            BufReader::new(&stream)
                .lines()
                .find(|line| line.as_ref().unwrap().is_empty());
            write!(stream, "HTTP/1.0 200 OK\r\n\r\n{body}").unwrap();
        }
    });
    url
}

/// An answer of `/v1/hot` without tables.
fn answer(begin: u64, cost: u64) -> Value {
    let window = json!({"begin": begin, "end": begin + 1});
    json!({"time": 0, "window": window, "next_report_in_ms": 10, "cost": cost, "nodes": [], "tables": []})
}

#[test]
fn command_waits_for_the_present_window_if_no_requests_are_reported() {
    let url = serve_answers(vec![answer(1, 0), answer(2, 31)]);
    let (code, text) = hot(&["--json", "--url", &url], b"");
    assert!(
        code == 0 && text.contains("\"cost\":31") && text.contains("waiting"),
        "{text}"
    );
}

/// The costs that `--watch` prints, if a server answers with these windows and costs, and then
/// stops.
fn watched_costs(answers: &[(u64, u64)]) -> Vec<Value> {
    let answers = answers.iter().map(|(begin, cost)| answer(*begin, *cost));
    let url = serve_answers(answers.collect());
    let (_, text) = hot(&["--watch", "--json", "--url", &url], b"");
    let printed = serde_json::Deserializer::from_str(&text).into_iter::<Value>();
    printed
        .map_while(|value| Some(value.ok()?["cost"].take()))
        .collect()
}

#[test]
fn watch_waits_for_the_other_nodes_of_a_new_window() {
    let answers = &[(1, 30), (2, 10), (2, 31), (2, 31), (2, 31)];
    assert_eq!(watched_costs(answers), [30, 31]);
}

#[test]
fn watch_follows_a_simulation_with_a_new_window_at_each_poll() {
    assert_eq!(watched_costs(&[(1, 30), (2, 31), (3, 32)]), [30, 31]);
}

#[test]
fn keys_of_a_file_are_split_by_weight() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("keys.txt");
    let lines = (0..100_000).map(|key| format!("key{:05}\n", key * 7_919 % 100_000));
    std::fs::write(&file, lines.collect::<String>()).unwrap();
    let (code, text) = hot(&["--file", file.to_str().unwrap(), "--parts", "4"], b"");
    assert_eq!(code, 0, "{text}");
    assert!(
        text.starts_with("100,000 keys, total weight 100,000\n"),
        "{text}"
    );
    let begins = text
        .split_whitespace()
        .filter_map(|word| word.strip_prefix("key"));
    let begins: Vec<i64> = begins.filter_map(|key| key.parse().ok()).collect();
    let even = begins.iter().zip([25_000, 50_000, 75_000]);
    let near = even.filter(|(begin, even)| (**begin - even).abs() <= 1_000);
    assert_eq!((near.count(), begins.len()), (3, 3), "{text}");

    // Keys with tabs, weights, CRLF line ends and empty lines.
    let (_, text) = hot(&["--file", "-", "--json"], b"a\tb\t30\r\n\nc\t10\r\n");
    let json: Value = serde_json::from_str(&text).unwrap();
    assert_eq!((&json["lines"], &json["weight"]), (&2.into(), &40.into()));
    assert_eq!(json["keys"]["hot"][0]["key"], "a\\x09b");
    assert_eq!(json["keys"]["hot"][0]["share"], 0.75);
}

#[test]
fn long_keys_are_truncated_with_a_note() {
    let lines = (0..10).map(|key| format!("{}{key}\n", "x".repeat(1_024)));
    let (code, text) = hot(&["--file", "-"], lines.collect::<String>().as_bytes());
    assert_eq!(code, 0);
    assert!(
        text.contains("10 keys are longer than 1,024 bytes"),
        "{text}"
    );
}

#[test]
fn errors_name_the_line_of_the_key_file() {
    let long = vec![b'x'; 3 << 20];
    for (input, expected) in [
        (&b"a\t1\nb\tmany\n"[..], "line 2: `many` is not a weight"),
        (b"a\t-1", "line 1: `-1` is not a weight"),
        (
            b"a\t18446744073709551615\nb",
            "line 1: the sum of all weights is above 4611686018427387904",
        ),
        (b"\n\n", "the file has no keys"),
        (&long, "line 1: it is longer than 1 MiB"),
    ] {
        let (code, text) = hot(&["--file", "-"], input);
        assert_eq!(code, 1, "{text}");
        assert!(text.starts_with("error: standard input: "), "{text}");
        assert!(text.contains(expected), "{text}");
    }
    let (code, text) = hot(&["--file", "-", "table/7"], b"");
    assert_eq!(code, 2, "{text}");
}

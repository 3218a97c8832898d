//! `leasehold import --ignite`, with the recorded answers of whole clusters.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::process::Stdio;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::tempdir;

use crate::support::command::{command, json_of, outputs_of, run_command, stdout_of};
use crate::support::ignite::{
    CREDENTIALS, answers, dump_of_three, import, import_recorded, record, send, serve,
    serve_answers, serve_recorded,
};
use crate::support::reports::column;

const STATE: &str = "cluster-state";
const NODES: &str = "cluster-topology-logical";
const GLOBAL: &str = "recovery-zone-state-global";
const LOCAL: &str = "recovery-zone-state-local";

fn replaced(answers: &Value, old: &str, new: &str) -> Value {
    assert!(answers.to_string().contains(old), "{old}");
    answers.to_string().replace(old, new).parse().unwrap()
}

fn file_with(content: &[u8]) -> tempfile::TempPath {
    let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    fs::write(&path, content).unwrap();
    path
}

#[test]
fn settings_are_known_and_only_changed_ones_count_as_chosen() {
    for (cluster, nodes, detection) in [("three", 3, "23s"), ("five", 5, "33s")] {
        let record = record(&import_recorded(cluster));
        let names = [
            "lease-interval",
            "max-skew",
            "acceptance-limit",
            "detection",
            "drivers",
        ];
        let values = names.map(|name| record.settings.defaults.get(name));
        assert_eq!(
            json!(values),
            json!(["5s", "500ms", "2m", detection, nodes])
        );
        assert_eq!(record.ignite.voters, record.members.names());
        assert_eq!(
            json!(record.ignite.zone_names),
            json!({"0": "Default", "1": "Z"})
        );
        assert_eq!(record.pinned.len(), 37);
    }
    let mut answers = answers("tuned");
    answers[STATE]["msNodes"] = json!(["node-1"]);
    let idle = json!({"name": "idle", "id": "00000000-0000-0000-0000-000000000001"});
    answers[NODES].as_array_mut().unwrap().push(idle);
    let record = record(&import(&serve_answers(answers), "", 0, "nodes           4"));
    let values =
        ["lease-interval", "detection", "drivers"].map(|name| &record.settings.chosen[name]);
    assert_eq!(json!(values), json!(["3s", "3750ms", 1]));
}

#[test]
fn assumed_leases_are_even_and_marked() {
    let folder = import_recorded("three");
    let path = folder.path();
    let mut shares = BTreeMap::new();
    for entry in json_of(path, 0, "leases zone/1 --json")["leases"]
        .as_array()
        .unwrap()
    {
        *shares
            .entry(entry["lease"]["holder_name"].to_string())
            .or_insert(0) += 1;
    }
    assert!(shares.into_values().eq([4, 4, 4]));
    for name in ["leases", "sizes", "outages"] {
        let text = outputs_of(path, 0, name);
        assert!(text.contains("are assumed"), "{text}");
    }
    stdout_of(path, 0, "run --listen=127.0.0.1:0 --speed=max --for=20s");
    assert!(json_of(path, 0, "verify --json")["batches"].as_u64() > Some(1));
}

#[test]
fn tables_have_leases_without_colocation_and_in_ignite_3_0() {
    let answers = replaced(&answers("three"), "recovery-zone", "recovery");
    let answers = replaced(&answers, r#""Z""#, r#""Z","tableId":21"#);
    let mut answers = replaced(&answers, r#""Default""#, r#""Default","tableId":17"#);
    let old = replaced(&replaced(&answers, "3.1.0", "3.0.0"), "Millis", "");
    let detail = "This method is unsupported when colocation is disabled.";
    answers[GLOBAL] = json!({"status": 500, "detail": detail});
    for answers in [answers, old] {
        let record = record(&import(&serve_answers(answers), "", 0, "37 of 2 tables"));
        assert_eq!(record.tables.last_id, 21);
        assert!(record.ignite.zone_names.is_empty());
    }
}

#[test]
fn node_that_is_down_is_reported() {
    import(&serve_recorded("one-down"), "", 1, "node node-1 is down");
    let mut answers = replaced(&answers("one-down"), r#""node-1","#, "");
    import(
        &serve_answers(answers.clone()),
        "",
        1,
        "partition 0 of distribution zone Default",
    );
    // A zone that is configured with more replicas than there are nodes looks the same.
    for list in [GLOBAL, LOCAL] {
        answers[list]["states"]
            .as_array_mut()
            .unwrap()
            .retain(|state| state["zoneName"] == "Z");
    }
    import(
        &serve_answers(answers),
        "",
        0,
        "too few healthy replicas for 12",
    );
}

#[test]
fn dump_gives_the_leases_and_the_ids_of_zones() {
    let (file, three) = (file_with(&dump_of_three()), answers("three"));
    let dump = file.to_str().unwrap();
    let both = import(
        &serve_recorded("three"),
        &format!("{dump} --json"),
        0,
        r#""warnings": 0"#,
    );
    let ignite = record(&both).ignite;
    assert_eq!(json!(ignite.zone_names), json!({"0": "Default", "20": "Z"}));
    assert!(!ignite.has_assumed_holders);
    let alone = json_of(
        both.path(),
        0,
        &format!("import {dump} --data alone --json"),
    );
    assert_eq!(column(&alone["objects"], "replicas"), json!([1, 3]));
    assert_eq!(alone["replicas"], Value::Null);
    assert_eq!(alone["configured"]["max_skew_ms"], 500);
    assert_eq!(
        json_of(both.path(), 0, "leases --json"),
        json_of(both.path(), 0, "leases --data alone --json")
    );

    import(&serve_recorded("tuned"), dump, 1, "not of the cluster");
    import(
        &serve_recorded("three"),
        "-",
        1,
        "it is empty. Ignite flushes",
    );
    import(
        &serve_answers(replaced(&three, "node-", "db-")),
        dump,
        0,
        "stale: its node",
    );
    let mut twins = replaced(&three, r#""Z""#, r#""Twin""#);
    twins[LOCAL]["states"]
        .as_array_mut()
        .unwrap()
        .extend(three[LOCAL]["states"].as_array().unwrap().clone());
    let twins = import(&serve_answers(twins), dump, 0, "stale: it differs in zone");
    assert_eq!(
        json!(record(&twins).ignite.zone_names),
        json!({"0": "Default"})
    );
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn unread_standard_input_is_a_warning() {
    let folder = tempdir().unwrap();
    let mut import = command(
        folder.path(),
        &["import", "--ignite", &serve_recorded("three")],
    );
    let output = run_command(import.stdin(Stdio::piped()));
    assert!(output.stderr.contains("add the argument `-`"));
}

#[test]
fn password_is_sent_but_neither_printed_nor_stored() {
    let answers = answers("three");
    let url = serve(move |name, head, stream| {
        if head.contains(&format!("Basic {CREDENTIALS}")) {
            send(stream, &answers[name])
        } else {
            send(stream, &json!({"title": "Unauthorized", "status": 401}))
        }
    });
    let file = file_with(b"xyzzy\n");
    let folder = import(
        &url,
        &format!("--user admin --password-file {}", file.display()),
        0,
        "zone 1: Z",
    );
    assert!(!format!("{:?}", record(&folder)).contains("xyzzy"));
    let password = format!("--password-file {}", file.display());
    import(
        &url,
        &format!("--user admin {password} --json"),
        0,
        "voters",
    );
    import(&url, "", 1, "requires a login");
    import(
        &url,
        &format!("--user other {password}"),
        1,
        "refused the login",
    );
    import(&url, "--user admin:xyzzy", 2, "must have no password");
    import(&url, "--user admin xyzzy", 2, "has no password");
    import(&url, "--password=xyzzy", 2, "--password-file");
    import(&url, "http://admin:xyzzy@db", 2, "use --ignite");
    import("http://admin:xyzzy@db", "", 2, "use --user");
    import("http://db?password=xyzzy", "", 2, "http://HOST:PORT");
    import(
        &serve_recorded("three"),
        file_with(b"0x00 xyzzy\n").to_str().unwrap(),
        1,
        "line 1",
    );
    let echo = serve(|_, head, stream| send(stream, &json!({"status": 400, "detail": head})));
    import(
        &echo,
        &format!("--user admin {password}"),
        1,
        "400 Bad Request",
    );
}

#[test]
fn unknown_answers_are_refused() {
    let three = answers("three");
    for name in three.as_object().unwrap().keys() {
        for (answer, why) in [
            (json!({}), "unknown answer"),
            (json!("\x1b".repeat(9999)), "unknown answer"),
            (json!({"status": 308}), "Redirects are not followed"),
            (json!({"status": 404}), "usually port 10300"),
            (
                json!({"status": 409, "detail": "Not\x1b"}),
                "is initialized",
            ),
        ] {
            let mut answers = three.clone();
            answers[name] = answer;
            import(&serve_answers(answers), "", 1, why);
        }
    }
    for (old, new, why) in [
        ("node-1", r"\u001b", "printable names"),
        ("node-1", "node-2", "distinct nodes"),
        ("Default", r"\u001b", "no valid zone"),
        (
            ":24,",
            ":4294967295,",
            "partition 24 of distribution zone Default",
        ),
        (":5000,", ":0,", "leaseExpirationInterval"),
        (":2000,", ":18446744073709551615,", "failurePingInterval"),
    ] {
        import(&serve_answers(replaced(&three, old, new)), "", 1, why);
    }
}

#[test]
fn endless_answers_and_other_protocols_are_refused() {
    for (bytes, flags, why) in [
        (1, "--timeout 300ms", "within 300ms"),
        (1 << 20, "", "limit exceeded"),
    ] {
        let url = serve(move |_, _, stream| {
            send(stream, &json!({}))?;
            loop {
                stream.write_all(&vec![b' '; bytes])?;
                std::thread::sleep(Duration::from_millis(10));
            }
        });
        import(&url, flags, 1, why);
    }
    import(
        &serve(|_, _, stream| stream.write_all(b"IGNI")),
        "",
        1,
        "port 10300",
    );
    import("http://127.0.0.1:1", "", 1, "port 10300");
}

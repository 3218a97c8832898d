//! Commands that read stored data, from a directory or from a running instance.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;

use leasehold_daemon::live_event::{LeaseInfo, LiveEvent};
use leasehold_daemon::recovery::{Instance, store_path};
use leasehold_daemon::view::View;
use leasehold_format::model::lease::Lease;
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::records::{BATCH_KEY, sizes};
use leasehold_stores::backup::RESTORE_ADVICE;
use leasehold_test_util::{free_port, send_signal, wait_until};
use serde_json::Value;

use crate::support::command::{
    command, leasehold, leasehold_on, run_command, stderr_of, wait_for_outcome,
};
use crate::support::folders::stored_cluster;
use crate::support::server::serve_simulation;
use crate::support::{cluster, exchange, load};

fn names(object: &Value) -> Vec<&str> {
    let names = object.as_object().unwrap().keys();
    names.map(String::as_str).collect()
}

#[test]
fn sizes_are_read_from_a_directory() {
    let data = stored_cluster();
    let data = data.path();
    let all = leasehold_on(data, &["sizes", "--json"]).quiet_json();
    assert_eq!(names(&all), ["formats", "rows", "start_ms", "summary"]);
    let rows = all["rows"].as_array().unwrap();
    assert!(rows.len() > 40);
    let fields = [
        "bookkeeping_bytes",
        "cause",
        "changed",
        "changed_for_tables",
        "format",
        "formats",
        "is_snapshot",
        "is_startup",
        "leases",
        "naive_bytes",
        "other_bytes",
        "record_bytes",
        "revision",
        "stored_bytes",
        "time",
    ];
    assert_eq!(names(&rows[0]), fields);

    let last = leasehold_on(data, &["sizes", "--json", "--last", "2"]).quiet_json();
    assert_eq!(last["rows"].as_array().unwrap()[..], rows[rows.len() - 2..]);
    let minute = leasehold_on(data, &["sizes", "--json", "--since", "60s"]).quiet_json();
    let minute = &minute["summary"];
    let span = minute["last_time"].as_u64().unwrap() - minute["first_time"].as_u64().unwrap();
    assert!((57_000..=60_000).contains(&span), "{span}");

    let csv = leasehold_on(data, &["sizes", "--csv"]).quiet_stdout();
    let lines: Vec<_> = csv.lines().collect();
    assert_eq!(lines.len(), rows.len() + 1);
    assert!(lines[0].starts_with("revision,time,cause,leases"));
    assert!(
        lines[1].contains(",2026-03-20T09:46:4") && lines[1].contains("Z,grant,"),
        "{}",
        lines[1]
    );

    let table = leasehold_on(data, &["sizes", "--last", "3"]).quiet_stdout();
    assert!(table.contains("2026-03-20 09:48:3"), "{table}");
    assert!(table.starts_with("3 batches stored as deltas: "), "{table}");
    assert!(!table.contains("cause"), "{table}");
    let wide = leasehold_on(data, &["sizes", "--last", "3", "--wide"]).quiet_stdout();
    assert!(wide.contains("cause") && wide.contains("renewal"), "{wide}");
}

#[test]
fn leases_are_read_from_a_directory() {
    let data = stored_cluster();
    let data = data.path();
    let all = leasehold_on(data, &["leases", "--json"]).quiet_json();
    assert_eq!(names(&all), ["leases", "revision", "time"]);
    let leases = all["leases"].as_array().unwrap();
    assert_eq!(leases.len(), cluster::GROUPS);
    assert!(leases.iter().all(|entry| entry["state"] == "accepted"));
    let held = leasehold_on(data, &["leases", "--json", "--holder", "node1"]).quiet_json();
    let held = held["leases"].as_array().unwrap().len();
    assert!((1..cluster::GROUPS).contains(&held));

    let table = leasehold_on(data, &["leases", "table/7", "--json"]).quiet_json();
    let of_table = leases
        .iter()
        .filter(|entry| entry["lease"]["group"]["object_id"] == 7);
    assert_eq!(table["leases"], of_table.cloned().collect::<Value>());
    leasehold_on(data, &["leases", "table/7000"]).expect_code(1);

    let one = leasehold_on(data, &["leases", "table/7/3", "--json"]).quiet_json();
    assert_eq!(names(&one), ["lease", "revision", "state", "time", "valid"]);
    assert_eq!(one["valid"], true);
    let printed = leasehold_on(data, &["leases", "table/7/3"]).quiet_stdout();
    for part in [
        "holder         node",
        "expiration     in ",
        "cluster time 2026-03-20 09:48:",
        "the last heartbeat",
    ] {
        assert!(printed.contains(part), "{part} in {printed}");
    }
    let earlier = leasehold_on(data, &["leases", "table/7/3", "--at", "1m"]).quiet_stdout();
    assert!(earlier.contains("\nat 2026-03-20 09:47:3"), "{earlier}");
    let time = "2026-03-20 09:47:30.000 UTC";
    let exact = leasehold_on(data, &["leases", "table/7/3", "--at", time]).quiet_stdout();
    assert!(exact.contains(&format!("\nat {time}")), "{exact}");
    let before = leasehold_on(data, &["leases", "table/7/3", "--at", "1h"])
        .expect_code(1)
        .stderr;
    assert!(
        before.contains("no leases had been stored at 2026-03-20 08:48:3"),
        "{before}"
    );
    let listed = leasehold_on(data, &["leases"]).quiet_stdout();
    assert!(listed.contains("accepted  1m "), "{listed}");
    assert!(listed.contains("52 leases: 52 accepted, "), "{listed}");

    let missing = leasehold_on(data, &["leases", "table/99/0"])
        .expect_code(1)
        .stderr;
    assert_eq!(missing, "error: table/99/0 has no lease\n");
    let malformed = leasehold_on(data, &["leases", "table/x/0"])
        .expect_code(2)
        .stderr;
    assert!(malformed.contains("is not a group"), "{malformed}");
    let beyond = leasehold_on(data, &["leases", "table/99999999999/0"])
        .expect_code(2)
        .stderr;
    let expected = "table or distribution zone 99999999999 is outside";
    assert!(beyond.contains(expected), "{beyond}");
}

#[test]
fn queries_do_not_create_directories() {
    let parent = tempfile::tempdir().unwrap();
    for command in ["sizes", "leases", "verify"] {
        let nowhere = parent.path().join("nowhere");
        let printed = leasehold_on(&nowhere, &[command]).expect_code(1).stderr;
        assert!(printed.contains("there is no directory"), "{printed}");
        assert!(printed.contains("leasehold run --data"), "{printed}");
        assert!(!nowhere.exists());

        let empty = parent.path().join("empty");
        fs::create_dir_all(&empty).unwrap();
        let printed = leasehold_on(&empty, &[command]).expect_code(1).stderr;
        assert!(printed.contains("nothing is stored in"), "{printed}");
        assert_eq!(fs::read_dir(&empty).unwrap().count(), 0);
    }
    // The default is `leasehold-data` in the current directory.
    let output = leasehold(parent.path(), "sizes");
    let printed = output.expect_code(1).stderr;
    assert!(
        printed.contains("there is no directory leasehold-data"),
        "{printed}"
    );
    assert!(!parent.path().join("leasehold-data").exists());
}

#[test]
fn url_selects_a_running_instance() {
    let server = serve_simulation(120);
    let ask = |arguments: &[&str]| leasehold(".", &[arguments, &["--url", &server.url]].concat());
    let all = ask(&["sizes", "--json"]).quiet_json();
    let directory = stored_cluster();
    let same = leasehold_on(directory.path(), &["sizes", "--json"]).quiet_json();
    assert_eq!(all, same, "HTTP and directory");
    let minute = ["sizes", "--json", "--since", "1m"];
    assert_eq!(
        ask(&minute).quiet_json(),
        leasehold_on(directory.path(), &minute).quiet_json()
    );

    let leases = ask(&["leases", "--json", "--holder", "node3"]).quiet_json();
    assert!(!leases["leases"].as_array().unwrap().is_empty());
    // Adds the nodes to the status.
    load::show(&server.view);
    for argument in ["--json", "--watch", "zone/1", "zone/1/0"] {
        let unknown = ask(&["leases", argument, "--holder", "node9"])
            .expect_code(2)
            .stderr;
        assert!(unknown.contains("no node `node9`"), "{unknown}");
    }
    let one = ask(&["leases", "zone/1/0", "--json"]).quiet_json();
    assert_eq!(one["valid"], true);
    let missing = ask(&["leases", "zone/9/0"]).expect_code(1).stderr;
    assert_eq!(missing, "error: zone/9/0 has no lease\n");
}

#[test]
fn query_of_a_locked_directory_asks_its_instance() {
    let data = stored_cluster();
    let data = data.path();
    let store = cluster::open(data);
    let printed = leasehold_on(data, &["sizes"]).expect_code(1).stderr;
    assert!(
        printed.contains("another process") && printed.contains("--url"),
        "{printed}"
    );

    let mut server = serve_simulation(120);
    let instance = Instance {
        id: crate::support::server::TestServer::INSTANCE_ID.to_owned(),
        directory: leasehold_stores::files::file_id(data).unwrap(),
        pid: 4711,
        url: server.url.clone(),
        token_file: None,
        tls: None,
    };
    instance.write(data).unwrap();
    assert!(leasehold_on(data, &["sizes", "--json"]).quiet_json()["rows"].is_array());
    assert!(leasehold_on(data, &["leases", "--json"]).quiet_json()["leases"].is_array());
    let decoded = leasehold_on(data, &["decode"]).quiet_stdout();
    assert_eq!(decoded.lines().count(), cluster::GROUPS);
    // A delta that changes leases, with the names of their groups and holders.
    let sizes = leasehold_on(data, &["sizes", "--json"]).quiet_json();
    let mut rows = sizes["rows"].as_array().unwrap().iter().rev();
    let delta = rows.find(|row| row["format"] == "delta" && row["changed"] != 0);
    let revision = delta.unwrap()["revision"].to_string();
    let inspect = ["inspect", "--json", "--revision", &revision];
    let inspected = leasehold_on(data, &inspect).quiet_json();
    let table = leasehold_on(data, &["inspect", "--revision", &revision]).quiet_stdout();
    assert!(table.lines().all(|line| line.len() <= 80), "{table}");
    // On a slow machine, `plan` also prints its progress to standard error.
    let plan = || {
        let output = leasehold_on(data, "plan").expect_code(0);
        let is_progress = |line: &str| line.starts_with("simulated ") && line.contains(" of ");
        assert!(output.stderr.lines().all(is_progress), "{output:?}");
        output.stdout_text()
    };
    let forecast = plan();
    let printed = leasehold_on(data, &["verify"]).expect_code(1).stderr;
    assert!(
        printed.contains("process 4711") && printed.contains("end it"),
        "{printed}"
    );

    server.stop();
    let printed = leasehold_on(data, &["leases"]).expect_code(1).stderr;
    assert!(printed.contains("in use by process 4711"), "{printed}");
    assert!(printed.contains("does not answer"), "{printed}");
    // An outdated instance file is ignored.
    drop(store);
    assert_eq!(leasehold_on(data, &inspect).quiet_json(), inspected);
    assert_eq!(leasehold_on(data, &["decode"]).quiet_stdout(), decoded);
    assert_eq!(plan(), forecast);
    assert!(leasehold_on(data, &["sizes", "--json"]).quiet_json()["rows"].is_array());
}

#[test]
fn decode_prints_stored_leases_as_json_lines() {
    let data = stored_cluster();
    let data = data.path();
    let all = leasehold_on(data, &["leases", "--json"]).quiet_json();
    let lines = |arguments: &[&str]| -> Vec<Value> {
        let lines = leasehold_on(data, arguments).quiet_stdout();
        let lines = lines.lines().map(serde_json::from_str);
        lines.map(Result::unwrap).collect()
    };
    let now = lines(&["decode"]);
    let expected = all["leases"].as_array().unwrap();
    assert_eq!(now.len(), expected.len());
    for (line, entry) in now.iter().zip(expected) {
        assert_eq!(line["group"], entry["lease"]["group"]);
        assert_eq!(line["start"], entry["lease"]["start"]);
    }
    let revision = all["revision"].as_u64().unwrap() - 10;
    let then = lines(&["decode", "--revision", &revision.to_string()]);
    assert_eq!(then.len(), now.len());
    assert_ne!(then, now, "renewed since");
    let none = leasehold_on(data, &["decode", "--revision", "1"])
        .expect_code(1)
        .stderr;
    let expected = "at or before revision 1";
    assert!(none.contains(expected), "{none}");
}

#[test]
#[cfg(unix)]
fn endless_files_are_refused() {
    for (arguments, limit) in [
        (&["check"][..], 16 << 20),
        (&["run", "--config"], 16 << 20),
        (
            &["sizes", "--url", "http://localhost:1", "--token-file"],
            1 << 20,
        ),
    ] {
        let printed = stderr_of(".", 2, &[arguments, &["/dev/zero"]].concat());
        assert!(
            printed.contains(&format!("more than {limit} bytes")),
            "{printed}"
        );
    }
}

#[test]
fn invalid_arguments_exit_with_code_2_and_failures_with_1() {
    for arguments in [
        &["sizes", "--last", "0"][..],
        &["sizes", "--since", "soon"],
        &["sizes", "--json", "--csv"],
        &["sizes", "--last", "3", "--by", "1m"],
        &["sizes", "--url", "http://localhost:1", "--data", "x"],
        &["sizes", "--url", "localhost:1"],
        &["verify", "--url", "http://localhost:1"],
        &["leases", "--url"],
        &["leases", "--token-file", "token", "--data", "x"],
        &["leases", "table/7/3", "--at", "yesterday"],
    ] {
        leasehold(".", arguments).expect_code(2);
    }
    let url = format!("http://127.0.0.1:{}", free_port());
    let printed = stderr_of(".", 1, &["sizes", "--url", &url]);
    assert!(printed.starts_with(&format!("error: {url}: ")), "{printed}");
}

/// Waits up to 60 seconds until a client has opened the event stream.
fn wait_for_subscriber(view: &View) {
    wait_until("a client opens the event stream", || view.has_subscribers());
}

fn info(lease: Lease) -> LeaseInfo {
    LeaseInfo {
        revision: 9,
        time: 1_774_000_000_000,
        lease,
    }
}

#[test]
fn watch_prints_events_of_the_selected_group() {
    let mut server = serve_simulation(120);
    let mut child = command(
        ".",
        &[
            "leases",
            "table/7/3",
            "--watch",
            "--json",
            "--url",
            &server.url,
        ],
    )
    .stdout(Stdio::piped())
    .stderr(Stdio::piped())
    .spawn()
    .unwrap();
    let update = server.view.leases().unwrap();
    wait_for_subscriber(&server.view);
    for lease in update.batch.owned_leases() {
        server.view.publish(LiveEvent::Expired(info(lease)));
    }
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let event: Value = serde_json::from_str(&lines.next().unwrap().unwrap()).unwrap();
    assert_eq!(event["event"], "expired");
    assert_eq!(event["lease"]["group"]["object_id"], 7);
    assert_eq!(event["lease"]["group"]["partition_id"], 3);
    server.stop();
    drop(lines);
    let printed = wait_for_outcome(child).expect_code(1).stderr;
    assert!(printed.contains("the instance has ended"), "{printed}");
}

#[test]
fn nodes_prints_why_a_connection_has_ended() {
    let server = serve_simulation(120);
    exchange::show(&server.view, 10);
    let printed = leasehold(".", &["nodes", "--url", &server.url]).quiet_stdout();
    assert!(
        printed.ends_with("node8 is disconnected: nothing was heard for 3000 ms\n"),
        "{printed}"
    );

    let data = stored_cluster();
    let printed = leasehold_on(data.path(), &["nodes"]).expect_code(1).stderr;
    assert!(printed.contains("no instance runs on"), "{printed}");
}

#[test]
fn watch_requires_a_running_instance() {
    let data = stored_cluster();
    let printed = leasehold_on(data.path(), &["leases", "--watch"])
        .expect_code(1)
        .stderr;
    assert!(printed.contains("no instance runs on"), "{printed}");
}

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn interrupt_ends_watch() {
    let server = serve_simulation(120);
    let mut child = command(".", &["leases", "--watch", "--url", &server.url])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let lease = server
        .view
        .leases()
        .unwrap()
        .batch
        .owned_leases()
        .next()
        .unwrap();
    let mut first = String::new();
    wait_for_subscriber(&server.view);
    server.view.publish(LiveEvent::Elected(info(lease)));
    BufReader::new(child.stdout.take().unwrap())
        .read_line(&mut first)
        .unwrap();
    assert!(
        first.starts_with("2026-03-20 09:46:40  elected  table/1/0  node"),
        "{first}"
    );
    send_signal(child.id(), "INT");
    wait_for_outcome(child).expect_code(0);
}

/// A query reads a copy of the directory. Here it blocks on its output, because the socket is full.
#[cfg(unix)]
#[test]
fn interrupted_query_removes_its_copy_of_a_read_only_store() {
    use std::io::Write;
    use std::os::fd::OwnedFd;
    use std::os::unix::fs::PermissionsExt;
    use std::os::unix::net::UnixStream;

    let data = stored_cluster();
    for file in fs::read_dir(store_path(data.path())).unwrap() {
        let file = file.unwrap();
        if file.path().is_file() {
            fs::set_permissions(file.path(), PermissionsExt::from_mode(0o444)).unwrap();
        }
    }
    let temporary = tempfile::tempdir().unwrap();
    let (output, mut full) = UnixStream::pair().unwrap();
    full.set_nonblocking(true).unwrap();
    while full.write(b"\n").is_ok() {}
    full.set_nonblocking(false).unwrap();
    let mut query = command(".", &["leases", "--data", data.path().to_str().unwrap()]);
    let query = query.env("TMPDIR", temporary.path());
    let query = query.stdout(OwnedFd::from(full)).stderr(Stdio::piped());
    let query = query.spawn().unwrap();
    let copy = || fs::read_dir(temporary.path()).unwrap().next();
    wait_until("the query copies the store", || {
        copy().is_some_and(|copy| copy.unwrap().path().join("conf").exists())
    });
    let conf = copy().unwrap().unwrap().path().join("conf");
    assert!(!fs::metadata(conf).unwrap().permissions().readonly());
    send_signal(query.id(), "INT");
    let ended = wait_for_outcome(query);
    assert_eq!(
        ended.expect_code(130).stderr,
        "interrupted: temporary files are removed\n"
    );
    assert!(copy().is_none());
    drop(output);
}

#[test]
fn verify_finds_no_damage_and_changes_nothing() {
    let data = stored_cluster();
    let before = leasehold_on(data.path(), &["sizes", "--json"]).quiet_json();
    let report = leasehold_on(data.path(), &["verify", "--json"]).quiet_json();
    assert_eq!(report["damaged"], 0);
    let rows = before["rows"].as_array().unwrap().len();
    assert_eq!(report["batches"], rows);
    assert_eq!(report["size_records"], rows);
    let printed = leasehold_on(data.path(), &["verify"]).quiet_stdout();
    assert!(printed.contains("no damage found"), "{printed}");
    assert!(
        printed.contains("Checked all changes up to revision "),
        "{printed}"
    );
    assert_eq!(
        leasehold_on(data.path(), &["sizes", "--json"]).quiet_json(),
        before
    );
}

/// Flips a bit in the middle of the selected rows. Returns their number.
fn corrupt(data: &Path, is_selected: impl Fn(&[u8]) -> bool) -> usize {
    drop(cluster::open(data));
    let db = leasehold_test_util::database::open_database(&store_path(data));
    let rows: Vec<_> = db.iter().map(Result::unwrap).collect();
    let mut damaged = 0;
    for (key, record) in rows {
        if is_selected(&key) {
            let mut record = record.to_vec();
            let middle = record.len() / 2;
            record[middle] ^= 4;
            db.insert(key, record).unwrap();
            damaged += 1;
        }
    }
    db.flush().unwrap();
    damaged
}

fn contains(row: &[u8], part: &[u8]) -> bool {
    row.windows(part.len()).any(|window| window == part)
}

#[test]
fn verify_reports_flipped_bits() {
    let data = stored_cluster();
    let data = data.path();
    let rows = sizes::read(&cluster::open(data), ClusterTime::ZERO, None, None).unwrap();
    let mut later = rows.iter().skip_while(|row| row.is_delta());
    let snapshot = later.next().unwrap();
    let early = snapshot.revision.to_be_bytes();
    let batch = |row: &[u8]| contains(row, BATCH_KEY) && row.ends_with(&early);
    assert_eq!(corrupt(data, batch), 1);
    let after = later.next().unwrap().revision;
    let late = after.to_be_bytes();
    let size = |row: &[u8]| contains(row, b"sizes/") && row.ends_with(&late);
    assert_eq!(corrupt(data, size), 1);

    let output = leasehold_on(data, &["verify", "--json"]).expect_code(1);
    assert!(output.stderr.contains("2 problems found"));
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let damage = report["damage"].as_array().unwrap();
    assert_eq!(damage.len(), 2, "{damage:?}");
    assert_eq!(damage[0]["revision"], snapshot.revision);
    assert_eq!(damage[0]["key"], "lease/batch");
    assert!(damage[0]["what"].as_str().unwrap().contains("checksum"));
    assert_eq!(damage[1]["revision"], after);
    assert!(damage[1]["key"].as_str().unwrap().starts_with("sizes/"));
    assert_eq!(report["batches"], rows.len() - 1);
    assert_eq!(report["size_records"], 0, "their page is damaged");
    assert_eq!(report["has_unread_size_records"], true);

    let printed = leasehold_on(data, &["sizes"]).expect_code(1).stderr;
    assert!(
        printed.contains("damaged") && printed.contains("leasehold verify"),
        "{printed}"
    );
    assert!(leasehold_on(data, &["leases", "--json"]).quiet_json()["leases"].is_array());
}

#[test]
fn verify_reports_a_store_with_only_damaged_rows() {
    let data = stored_cluster();
    assert!(corrupt(data.path(), |row| row.starts_with(b"k")) > 100);
    let output = leasehold_on(data.path(), &["verify"]).expect_code(1);
    let printed = output.stdout_text();
    assert!(
        printed.contains("0 batches and 0 size records read"),
        "{printed}"
    );
    let data = stored_cluster();
    assert!(corrupt(data.path(), |row| row.starts_with(b"m")) > 0);
    leasehold_on(data.path(), &["verify", "--json"]).expect_code(1);
}

#[test]
fn backup_is_not_recommended_where_it_must_fail() {
    // Damage in the rows `m` keeps the store from opening, and the rows `k` have its values.
    for (table, commands) in [
        (b"m", &["backup file", "verify", "leases"][..]),
        (b"k", &["backup file"]),
    ] {
        let data = stored_cluster();
        assert!(corrupt(data.path(), |row| row.starts_with(table)) > 0);
        for command in commands {
            let output = leasehold(data.path(), &format!("{command} --data ."));
            let output = output.expect_code(1);
            assert!(
                output.stderr.trim_end().ends_with(RESTORE_ADVICE),
                "{output:?}"
            );
            assert!(
                !output.both_outputs().contains("leasehold backup"),
                "{output:?}"
            );
        }
    }
}

#[test]
fn panic_of_sled_at_damaged_files_is_printed_as_one_error() {
    let data = stored_cluster();
    leasehold_test_util::database::make_sled_panic(&store_path(data.path()));
    for arguments in [
        &["leases"][..],
        &["run", "--for", "1s", "--listen", "127.0.0.1:0"],
    ] {
        let mut command = command(".", arguments);
        command.arg("--data").arg(data.path());
        let output = run_command(command.env("RUST_BACKTRACE", "1"));
        let printed = output.expect_code(1).stderr;
        let expected = "error: the store is damaged: sled failed to read its files: ";
        assert!(printed.starts_with(expected), "{printed}");
        let (_, later_lines) = printed.split_once('\n').unwrap();
        assert_eq!(later_lines.trim_end(), RESTORE_ADVICE);
    }
}

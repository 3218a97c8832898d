//! `leasehold check` and `leasehold scenarios`.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;

use serde_json::Value;

use crate::support::background::BackgroundProcess;
use crate::support::command::{command, json_of, leasehold, run_command, stdout_of};
use crate::support::folders::folder;
use crate::support::reports::assert_fits_80_columns;

/// The error of a command with invalid arguments.
fn usage_error(folder: &Path, arguments: &str) -> String {
    let output = leasehold(folder, arguments).expect_code(2);
    assert!(output.stdout.is_empty(), "{arguments}");
    output.stderr
}

#[test]
fn operation_can_name_a_node_that_another_one_adds() {
    let folder = folder();
    let (add, crash) = ("--do add-node+node4+at+30s", "--do crash-node+node4+at+1m");
    for flags in [format!("{add} {crash}"), format!("{crash} {add}")] {
        stdout_of(
            folder.path(),
            0,
            &format!("check --tables 1 --for 2m {flags}"),
        );
    }
    let early = format!("check --tables 1 --for 2m {add} --do crash-node+node4");
    let warning = leasehold(folder.path(), &early).stderr;
    assert!(warning.contains("before node4 is added"), "{warning}");
    let error = usage_error(folder.path(), &format!("check --tables 1 {crash}"));
    assert!(error.contains("node4"), "{error}");
}

#[test]
fn directory_without_its_flag_gets_a_tip() {
    let folder = folder();
    std::fs::create_dir(folder.path().join("mine")).unwrap();
    for command in [
        "sizes",
        "leases --json",
        "outages",
        "hot",
        "nodes",
        "verify",
        "inspect",
        "inspect --raw",
        "decode",
        "plan",
        "check",
        "run",
    ] {
        let error = usage_error(folder.path(), &format!("{command} mine"));
        assert!(error.contains("write `--data mine`"), "{command}: {error}");
    }
    let error = usage_error(folder.path(), "sizes --data mine --since soon");
    assert!(!error.contains("write `--data"), "{error}");
}

#[test]
fn report_says_what_was_not_checked() {
    let folder = folder();
    let scenario = "duration = '1m'\ncluster = { tables = 2 }";
    std::fs::write(folder.path().join("s.toml"), scenario).unwrap();
    assert!(!stdout_of(folder.path(), 0, "check s.toml").contains("NOT CHECKED"));
    for (flags, unchecked, omission) in [
        (
            "--network-delay 2s",
            "No seed could check availability",
            "availability, because",
        ),
        (
            "--do restart-driver+down+1h",
            "No recovery was seen",
            "availability at the end",
        ),
        (
            "--do crash-node+on+denial",
            "`crash-node` never happened: its event did not occur",
            "an operation with `on`",
        ),
    ] {
        let report = stdout_of(folder.path(), 1, &format!("check s.toml {flags}"));
        assert!(
            report.contains("of s.toml, but ") && report.contains("\nNOT CHECKED: "),
            "{report}"
        );
        let omitted = format!("In 1 seed, the checker could not check {omission}");
        assert!(report.contains(&omitted), "{report}");
        assert_eq!(report.matches("the checker could not").count(), 1);
        let report = json_of(folder.path(), 1, &format!("check s.toml {flags} --json"));
        let first = report["unchecked"][0].as_str().unwrap();
        assert!(first.starts_with(unchecked), "{first}");
    }
}

#[test]
fn passing_check_fits_one_screen_and_all_adds_the_rest() {
    let folder = folder();
    for arguments in [
        "small.toml --seeds 30",
        "small.toml --seeds 10 --model ignite-3",
        "--tables 2 --model ignite-3 --do crash-node --for 2m",
    ] {
        let report = stdout_of(folder.path(), 0, &format!("check {arguments}"));
        assert!(report.lines().count() <= 23, "{report}");
        assert_fits_80_columns(&report);
        let all = stdout_of(folder.path(), 0, &format!("check {arguments} --all"));
        let (answer, _) = report.split_once("\n\n").unwrap();
        assert!(all.starts_with(answer), "{all}");
        for detail in ["margin of a renewal", "Injected faults", "Settings"] {
            assert!(all.contains(detail) && !report.contains(detail), "{report}");
        }
        assert!(!report.contains("(!)"), "{report}");
    }
}

#[test]
fn report_of_a_single_fault_recommends_to_repeat_it() {
    let folder = folder();
    let one =
        "duration = '90s'\n[cluster]\ntables = 2\n[[operation]]\nat = '30s'\ndo = 'restart-node'\n";
    std::fs::write(folder.path().join("one.toml"), one).unwrap();
    std::fs::write(
        folder.path().join("five.toml"),
        one.to_owned() + "every = '9s'\n",
    )
    .unwrap();
    let is_recommended = |scenario: &str| {
        let report = stdout_of(folder.path(), 0, &format!("check {scenario}"));
        assert!(
            report.contains("\nThe longest outage of a partition lasted "),
            "{report}"
        );
        report.contains("repeat it with `every")
    };
    assert!(is_recommended("one.toml"));
    assert!(!is_recommended("five.toml"));
}

#[test]
#[ignore = "slow"]
fn results_do_not_depend_on_the_number_of_jobs() {
    let folder = folder();
    let one = json_of(
        folder.path(),
        0,
        "check small.toml --seeds 40 --jobs 1 --json",
    );
    let two = json_of(
        folder.path(),
        0,
        "check small.toml --seeds 40 --jobs 2 --json",
    );
    assert_eq!(one["seeds"], 40);
    assert_eq!(one["violation"], Value::Null);
    assert!(one["operations"].as_array().unwrap().len() > 20);
    assert!(one["measures"]["unserved_us"]["p99"].as_u64().unwrap() > 0);
    for same in ["trace_hash", "events", "operations", "measures"] {
        assert_eq!(one[same], two[same], "{same}");
    }
    let table = stdout_of(
        folder.path(),
        0,
        "check small.toml --seeds 0..=3 --histograms",
    );
    assert!(
        table.starts_with("No violation was found in 4 seeds of small.toml.\n"),
        "{table}"
    );
    assert!(table.contains("margin of a renewal"), "{table}");
    assert!(table.contains("####"), "{table}");
}

#[test]
#[ignore = "slow"]
fn sled_and_memory_stores_have_the_same_trace() {
    let folder = folder();
    let hash = |store| {
        let arguments = format!("check small.toml --seeds 12 --store {store} --json");
        json_of(folder.path(), 0, &arguments)["trace_hash"].clone()
    };
    assert_eq!(hash("sled"), hash("memory"));
    // sled can't lose writes, so a swarm leaves these faults out.
    stdout_of(folder.path(), 0, "check --seeds 6 --for 2m --store sled");
}

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn store_that_cannot_be_written_is_not_a_violation() {
    let folder = folder();
    let script = r#"ulimit -f 0; exec "$0" check small.toml --store sled"#;
    let mut check = std::process::Command::new("sh");
    check.args(["-c", script, crate::support::PROGRAM]);
    let error = run_command(check.current_dir(&folder))
        .expect_code(1)
        .stderr;
    assert!(error.contains("File too large"), "{error}");
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
}

#[test]
fn violation_is_shrunk_and_can_be_replayed() {
    let folder = folder();
    let report = stdout_of(folder.path(), 1, "check beyond-skew");
    assert!(report.starts_with("VIOLATION of one-server"), "{report}");
    assert!(
        report
            .replace('\n', " ")
            .contains("more than max-skew = 500ms"),
        "{report}"
    );
    assert!(
        report.contains("A guard is a node's permission"),
        "{report}"
    );
    assert!(report.lines().count() <= 28, "{report}");
    assert_fits_80_columns(&report);
    for node in ["node1", "node3"] {
        assert!(
            report.contains(&format!("s  {node} gives a guard: token")),
            "{report}"
        );
    }
    let unwrapped = report.replace("\\\n", "");
    assert!(
        unwrapped.ends_with("--trace --group table/1/0 --from 20s\n"),
        "{report}"
    );
    let replay = unwrapped
        .lines()
        .find_map(|line| line.strip_prefix("leasehold "));
    assert!(report.contains("Faults of seed 1, shortened"), "{report}");
    assert!(report.contains("-1.toml --replay 1 "), "{report}");
    let replayed = stdout_of(folder.path(), 1, replay.expect("a command"));
    let (what, _) = report.split_once("\n\n").unwrap();
    assert!(replayed.contains(what), "{replayed}");
    assert!(replayed.contains("node3     gives a guard"), "{replayed}");
    let found = json_of(folder.path(), 1, "check beyond-skew --json");
    assert_eq!(found["violation"]["what"]["invariant"], "one-server");
    assert!(found["violation"]["operations"].as_u64().unwrap() <= 4);
}

#[test]
fn keep_going_reports_and_saves_every_violation() {
    let folder = folder();
    let command = "check beyond-skew --seeds 1..4 --shrink 0 --keep-going";
    let report = stdout_of(folder.path(), 1, &format!("{command} --jobs 1"));
    assert_eq!(report.matches("VIOLATION of").count(), 3, "{report}");
    assert!(report.contains("found in 3 of 3 seeds"), "{report}");

    let found = json_of(folder.path(), 1, &format!("{command} --jobs 2 --json"));
    for (index, seed) in (1..4).enumerate() {
        let violation = &found["violations"][index];
        assert_eq!(violation["seed"], seed);
        let file = violation["file"].as_str().unwrap();
        stdout_of(folder.path(), 1, &format!("check {file} --replay {seed}"));
    }

    let clean = json_of(
        folder.path(),
        0,
        "check small.toml --seeds 1 --keep-going --json",
    );
    assert_eq!(clean["violations"], serde_json::json!([]));
}

#[test]
fn existing_violation_file_is_not_overwritten() {
    let folder = folder();
    std::fs::create_dir(folder.path().join("violation-one-server-1.toml")).unwrap();
    let report = stdout_of(folder.path(), 1, "check beyond-skew --shrink 0");
    assert!(report.contains("VIOLATION of one-server"), "{report}");
    assert!(report.contains("violation-one-server-1.2.toml"), "{report}");
}

#[test]
fn trace_can_be_filtered() {
    let folder = folder();
    let trace = |filter| {
        stdout_of(
            folder.path(),
            0,
            &format!("check small.toml --replay 3 --trace{filter}"),
        )
    };
    let all = trace("");
    assert_eq!(all, trace(""));
    assert!(all.lines().last().unwrap().starts_with("trace "), "{all}");
    let group = trace(" --group table/1/0");
    assert!(group.contains("gives a guard") && all.contains("table/1/1"));
    assert!(group.contains("table/1/0") && !group.contains("table/1/1"));
    let node = trace(" --node node2 --from 5s --until 20s");
    for line in node.lines().filter(|line| !line.starts_with("trace ")) {
        let mut words = line.split_whitespace();
        let at: f64 = words.next().unwrap().parse().unwrap();
        assert!((5.0..20.0).contains(&at), "{line}");
        assert!(
            ["node2", "cluster"].contains(&words.nth(1).unwrap()),
            "{line}"
        );
    }
    assert!(trace(" --all").len() > all.len());
}

#[test]
fn operations_of_a_seed_can_be_saved_and_repeated() {
    let folder = folder();
    let hash = |arguments| json_of(folder.path(), 0, arguments)["trace_hash"].clone();
    let drawn = hash("check small.toml --replay 7 --save seven.toml --json");
    assert_eq!(drawn, hash("check seven.toml --json"));
    let again = leasehold(
        folder.path(),
        "check small.toml --replay 8 --save seven.toml",
    );
    assert_eq!(again.code, 1, "{again:?}");
    assert!(again.stderr.contains("--force"));
    assert_eq!(drawn, hash("check seven.toml --json"));
    stdout_of(
        folder.path(),
        0,
        "check small.toml --replay 8 --save seven.toml --force",
    );
    assert_ne!(drawn, hash("check seven.toml --json"));
}

#[test]
fn flags_for_the_cluster_apply_to_all_seeds() {
    let folder = folder();
    let flags = "--tables 3 --partitions 1 --nodes 5 --replicas 4 --drivers 1 --lease-interval 4s \
                 --max-skew 300ms --for 1m";
    for seed in 0..4 {
        let arguments =
            format!("check small.toml {flags} --replay {seed} --save {seed}.toml --json");
        let run = json_of(folder.path(), 0, &arguments);
        // The run ends when the cluster must have recovered from all faults.
        let cluster_us = run["cluster_us"].as_u64().unwrap();
        assert!(
            (50_000_000..90_000_000).contains(&cluster_us),
            "{cluster_us}"
        );
        let saved = std::fs::read_to_string(folder.path().join(format!("{seed}.toml"))).unwrap();
        for setting in [
            "tables = 3",
            "partitions = 1",
            "nodes = 5",
            "replicas = 4",
            "drivers = 1",
            "lease-interval = \"4s\"",
            "tick = \"400ms\"",
            "max-skew = \"300ms\"",
        ] {
            let mut lines = saved.lines();
            assert!(lines.any(|line| line == setting), "{setting}: {saved}");
        }
    }
    // Without an end of the faults, the time is exact.
    let steady = json_of(folder.path(), 0, "check steady --tables 2 --for 30s --json");
    assert_eq!(steady["cluster_us"], 30_000_000);
}

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn interrupted_check_exits_like_a_killed_process() {
    let folder = folder();
    for (signal, code) in [("INT", 130), ("TERM", 143)] {
        let mut check = command(folder.path(), "check --for 100h --replay 1 --trace");
        let mut running = BackgroundProcess::start(check.stdout(Stdio::piped()));
        let mut trace = BufReader::new(running.child().stdout.take().unwrap());
        trace.read_line(&mut String::new()).unwrap();
        running.signal(signal);
        std::io::copy(&mut trace, &mut std::io::sink()).unwrap();
        assert_eq!(running.wait(), code);
    }
}

#[test]
fn scenarios_are_listed_and_printed() {
    let folder = folder();
    let list = json_of(folder.path(), 0, "scenarios --json");
    let rows = list.as_array().unwrap();
    assert!(rows.len() >= 19);
    for row in rows {
        let name = row["name"].as_str().unwrap();
        let printed = stdout_of(folder.path(), 0, &format!("scenarios {name}"));
        assert!(printed.contains(row["about"].as_str().unwrap()));
        assert!(stdout_of(folder.path(), 0, "scenarios").contains(name));
    }
}

#[test]
fn all_scenario_files_are_built_in_and_valid() {
    let folder = folder();
    let sims = Path::new(env!("CARGO_MANIFEST_DIR")).join("sims");
    let files = std::fs::read_dir(&sims).unwrap();
    let files = files.map(|file| file.unwrap().path());
    let scenarios = files.filter(|path| path.extension().is_some_and(|end| end == "toml"));
    let mut names: Vec<_> = scenarios
        .map(|path| path.file_stem().unwrap().to_str().unwrap().to_owned())
        .collect();
    // To list the scenarios, the program parses them.
    let list = json_of(folder.path(), 0, "scenarios --json");
    let mut built_in = Vec::new();
    for row in list.as_array().unwrap() {
        let name = row["name"].as_str().unwrap();
        let text = std::fs::read_to_string(sims.join(format!("{name}.toml"))).unwrap();
        assert!(
            text.starts_with("# "),
            "{name}: the first line must be a comment"
        );
        assert_ne!(row["about"], "", "{name}");
        built_in.push(name);
    }
    names.sort();
    built_in.sort();
    assert_eq!(names, built_in);
    for line in stdout_of(folder.path(), 0, "scenarios").lines() {
        assert!(line.chars().count() <= 80, "{line}");
    }
}

#[test]
fn invalid_arguments_are_refused() {
    let folder = folder();
    std::fs::write(folder.path().join("typo.toml"), "[swarm]\nuntill = '3s'\n").unwrap();
    std::fs::write(folder.path().join("late.toml"), "heal = '5s'\n[swarm]\n").unwrap();
    let crash = "[[operation]]\nat = '1s'\ndo = 'crash-store'\n";
    std::fs::write(folder.path().join("crash.toml"), crash).unwrap();
    for (arguments, reason) in [
        ("check swam", "did you mean `swarm`?"),
        (
            "check nothing",
            "there is no scenario `nothing`: `leasehold scenarios`",
        ),
        ("check --jobs 99999999", "1..=1024"),
        (
            "check --replay 1 --trace --from 2m --until 1m",
            "--from must be before --until",
        ),
        ("check --html violation.toml --force", "ends with .html"),
        ("check none.toml", "can't read the scenario none.toml"),
        ("check typo.toml", "did you mean `until`?"),
        (
            "check late.toml",
            "`until` must be before the scenario's `heal`",
        ),
        ("check --seeds 9..3", "the range is empty"),
        ("check --seeds x", "`x` is not a number"),
        ("check --seeds 0", "the range is empty"),
        ("check --for never", "invalid value 'never'"),
        ("check --tables -5", "invalid value '-5' for '--tables <N>'"),
        ("check --for 40s", "it needs at least 55s"),
        ("check --replay 1 --time-limit 1s", "cannot be used with"),
        (
            "check --nodes 2 --replicas 3",
            "replicas = 3 is more than nodes = 2",
        ),
        ("check --trace", "--replay <SEED>"),
        ("check --trace --seeds 1", "cannot be used with"),
        ("check --group table/1/0 --seeds 1", "--trace|--html"),
        (
            "check --max-skew 1h",
            "--lease-interval 5s --max-skew 750ms",
        ),
        (
            "check --replay 1 --trace --node node9",
            "there is no `node9` among 3",
        ),
        ("check --replay 1 --trace --group t", "invalid value 't'"),
        (
            "check crash.toml --store sled",
            "`crash-store` needs a store in memory",
        ),
        ("scenarios stedy", "did you mean `steady`?"),
        ("run swarm", "use `leasehold check`"),
        ("run lost-ack", "use `leasehold check`"),
        ("run --store-faults fail=200", "a percentage from 0 to 100"),
    ] {
        let error = usage_error(folder.path(), arguments);
        assert!(error.contains(reason), "{arguments}: {error}");
    }
    assert!(!folder.path().join("leasehold-data").exists());
}

#[test]
fn input_without_an_effect_is_refused() {
    let folder = folder();
    for (arguments, reason) in [
        ("--do pause-driver+node1", "needs one driver"),
        ("--do crash-driver+drivers", "needs one driver"),
        ("--do crash-node+do+resign", "one action"),
        ("--do pause-node+node1+3s", "`pause-node node1 for 3s`"),
        ("--do pause-driver+for+x", "for: `x` is not a duration"),
        ("--do crash-node+node1+node+node2", "`node` is given twice"),
        ("--do step-clock+store", "needs nodes or drivers"),
        ("--do partition+node1+to+node2", "a link with messages"),
        ("--do pause-node+for+0s", "`for` must not be 0"),
        ("--do drop+percent+0", "`percent` must not be 0"),
        ("--do step-clock+node1+step+0s", "`step` must not be 0"),
        ("--zone-partitions 7", "requires --zones"),
        (
            "--model ignite-3 --zones 2 --partitions 9",
            "use --zone-partitions",
        ),
        ("--do crash-node+at+1h", "too late"),
        ("--do start-node+node1", "all nodes are up"),
        ("--do drift-clock+node1+ppm+-9", "never behind"),
        ("--do hotspot", "needs clients"),
        ("--model ignite-3 --do corrupt-packets", "not simulated"),
        ("--do corrupt-packets+store", "a driver and a node"),
        ("--do leave-node", "use `partition`"),
        ("--do cut-watch+node1", "watches the store"),
        ("steady --replay 1 --trace --group zone/1/0", "no zone/1/0"),
    ] {
        let error = usage_error(folder.path(), &format!("check {arguments}"));
        assert!(error.contains(reason), "{arguments}: {error}");
    }
    let valid = "--do corrupt-packets+node1 --do cut-watch+drivers --do restart-node+down+0s";
    stdout_of(folder.path(), 0, &format!("check --tables 1 {valid}"));
}

#[test]
fn only_check_accepts_lowered_limits() {
    let folder = folder();
    let scenario = "duration = '20s'\ntables = 1\n[limits]\npacket-rows = 3";
    std::fs::write(folder.path().join("low.toml"), scenario).unwrap();
    stdout_of(folder.path(), 0, "check low.toml");
    for command in ["run", "plan"] {
        let output = leasehold(folder.path(), &format!("{command} low.toml"));
        assert_eq!(output.code, 2, "{output:?}");
        assert!(
            output.stderr.contains("low.toml:4: only `leasehold check`"),
            "{output:?}"
        );
    }
}

#[test]
fn errors_fit_80_columns_and_have_no_words_of_a_parser() {
    let folder = folder();
    std::fs::write(folder.path().join("bad.toml"), "drivers = -1").unwrap();
    for (arguments, advice) in [
        ("check --do kill-node+node2", "did you mean `crash-node`?"),
        ("check --do stall-store+10s", "`stall-store for 10s`"),
        ("check --do drop+percent+50%", "`percent 50`"),
        ("check --do pause-driver+standby", "use --drivers 2"),
        ("check bad.toml", "expected a whole number from 0"),
        ("check --replay x", "expected a whole number"),
        ("check nothing", "`leasehold scenarios`"),
        ("run --for abc", "for example 500ms, 90s or 1h"),
        ("run --tables 99999999999", "expected a whole number from 0"),
        ("run --balance x", "not one of `count`, `off`, `load`"),
        ("run --listen 0.0.0.0:0", "`openssl rand -hex 32 > token`"),
        ("encode --format x", "columnar"),
    ] {
        let output = leasehold(folder.path(), arguments).expect_code(2);
        assert_fits_80_columns(&output.wrapped_stderr);
        assert!(output.stderr.contains(advice), "{output:?}");
        for word in ["variant", "u32", "invalid digit", "1 drivers"] {
            assert!(!output.stderr.contains(word), "{output:?}");
        }
    }
}

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn suggested_command_can_be_pasted_into_a_shell() {
    let folder = folder();
    let flags = "--do pause-driver+for+1s+at+90s --do crash-node+node3+at+100s --replay 1";
    let report = stdout_of(folder.path(), 1, &format!("check beyond-skew {flags}"));
    let (_, arguments) = report.split_once("\nleasehold ").unwrap();
    let mut shell = std::process::Command::new("sh");
    shell.args([
        "-c",
        &format!("\"$0\" {arguments}"),
        env!("CARGO_BIN_EXE_leasehold"),
    ]);
    let replayed = run_command(shell.current_dir(&folder)).expect_code(1);
    assert!(replayed.stdout_text().contains("VIOLATION"), "{replayed:?}");
}

#[test]
fn each_cut_of_cut_off_holder_causes_an_outage() {
    for seed in 0..5 {
        let command = format!("check cut-off-holder --replay {seed} --json");
        let report = json_of(folder().path(), 0, &command);
        let outages = report["outages"].as_array().unwrap().iter();
        let nodes: Vec<_> = outages.map(|outage| &outage["nodes"][0]).collect();
        assert_eq!(nodes, ["node1", "node2", "node3", "node1"], "seed {seed}");
    }
}

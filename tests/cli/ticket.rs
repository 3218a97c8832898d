//! The saving of `compact` as a new user sees it: `compare`, `run` and `sizes`.

use std::fs;
use std::path::Path;
use std::time::Duration;

use leasehold_input::listing::{Listing, ReadOptions};
use leasehold_test_util::eventually;
use serde_json::{Value, json};

use crate::support::background::BackgroundProcess;
use crate::support::command::{command, json_of, leasehold, stdout_of};
use crate::support::flags::SLOW_STORE;
use crate::support::folders::folder;
use crate::support::processes::start_run;
use crate::support::reports::assert_fits_80_columns;

const RUN: &str = "run --tables 4 --speed max --for 1m --listen 127.0.0.1:0";

/// The words of the first line that starts with `name`, after that name.
fn cells<'a>(text: &'a str, name: &str) -> Vec<&'a str> {
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    line.unwrap_or_else(|| panic!("no {name} in {text}"))
        .split_whitespace()
        .collect()
}

#[test]
fn bench_says_that_its_batch_is_fitted_and_quotes_only_the_times_of_the_ticket() {
    let report = stdout_of(".", 0, "bench");
    assert_fits_80_columns(&report);
    assert!(report.lines().count() <= 23, "{report}");
    assert!(report.starts_with("The workload reference, generated and fitted to"));
    for size in ["4,712,658", "126,503"] {
        assert_eq!(report.matches(size).count(), 1, "{report}");
    }
    assert!(report.contains("\ncompact is 37× smaller than naive.\n"));
    assert!(report.contains(" rounds, without a store."));
    assert!(report.contains("\nAs a delta, a renewal takes 24 bytes, "));
    assert_eq!(
        cells(&report, "format").join(" "),
        "bytes vs. naive encode vs. naive decode vs. naive"
    );
    assert_eq!(cells(&report, "naive  ")[0], "4,712,658");
    for (format, bytes, ratio) in [
        ("naive+zstd", "211,844", "22×"),
        ("compact  ", "126,503", "37×"),
        ("columnar", "49,663", "95×"),
    ] {
        let cells = cells(&report, format);
        assert_eq!(cells[..3], [bytes, ratio, "smaller"], "{report}");
        for ratio in [&cells[5..7], &cells[9..11]] {
            let is_ratio = ratio[0].ends_with('×')
                && !ratio[0].starts_with("0.")
                && ["faster", "slower"].contains(&ratio[1]);
            assert!(is_ratio || ratio == ["about", "equal"], "{report}");
        }
    }
    assert_eq!(cells(&report, "compact+zstd").len(), 11);
    assert_eq!(
        cells(&report, "compact in leasehold, with lease objects").len(),
        4
    );
    let ticket = |name| cells(&report, name).join(" ");
    assert_eq!(ticket("naive in Java"), "21,362 µs 68,862 µs");
    assert_eq!(ticket("compact in Java"), "4,019 µs 1,321 µs");
}

#[test]
fn other_batches_have_no_figures_of_the_ticket_and_all_fits_80_columns() {
    for flags in [
        "--tables 3 --all",
        "--workload restart-storm --snapshot-every 8 --all",
        "--zones 2 --tables 1 --all",
    ] {
        let report = stdout_of(".", 0, &format!("compare {flags}"));
        assert_fits_80_columns(&report);
        assert!(
            !report.contains("Java") && report.contains("columnar+zstd"),
            "{report}"
        );
        assert!(report.contains("per lease"), "{report}");
        // The number of rounds decides whether there are columns for the 99th percentile.
        let columns = report.lines().rfind(|line| line.starts_with("format "));
        let times = columns.unwrap().split_whitespace().count() - 1;
        assert!([4, 6].contains(&times), "{report}");
        for row in ["compact (borrowed)", "columnar (owned)"] {
            assert_eq!(cells(&report, row).len(), 2 * times, "{report}");
        }
        assert_eq!(
            report.contains("naive (borrowed)"),
            !flags.contains("zones")
        );
    }
    for flags in ["--steps --all", "--steps --sketches"] {
        stdout_of(".", 2, &format!("compare {flags}"));
    }
}

#[test]
fn steps_lead_from_naive_to_compact() {
    let here = Path::new(".");
    let flags = "--tables 3 --nodes 12 --churn 20";
    let steps = json_of(here, 0, &format!("compare {flags} --steps --json"));
    let compared = json_of(here, 0, &format!("compare {flags} --json"));
    let compact = &compared["formats"][2];
    assert_eq!(compact["format"], "compact");
    assert_eq!(compact["variant"], "compact-v1-tables-only");
    let all = steps["steps"].as_array().unwrap();
    let saved: i64 = all
        .iter()
        .map(|step| step["saved_bytes"].as_i64().unwrap())
        .sum();
    assert_eq!(steps["naive_bytes"], compared["naive_bytes"]);
    assert_eq!(all[10]["bytes"], compact["bytes"]);
    assert_eq!(
        steps["naive_bytes"],
        saved + compact["bytes"].as_i64().unwrap()
    );

    let report = stdout_of(here, 0, "compare --steps");
    assert_fits_80_columns(&report);
    assert_eq!(
        cells(&report, " 3 dictionary of nodes"),
        ["521,946", "1,337,565", "29.2", "%", "1,476,582", "11.67"]
    );
}

#[test]
fn csv_is_measured_without_its_gaps_and_their_cost_follows() {
    let folder = folder();
    let csv = |last: u32| format!("1,0,a,1700000000,\n1,{last},b,1700000001,NULL\n");
    fs::write(folder.path().join("dense.csv"), csv(1)).unwrap();
    let dense = json_of(folder.path(), 0, "compare dense.csv --steps --json");
    assert_eq!(dense["gaps"], Value::Null);
    let dense_bytes = dense["compact_bytes"].as_u64().unwrap();
    // The last gap is too large for compact.
    for (last, bytes) in [
        (900_000, json!(dense_bytes + 900_001)),
        (2_000_000_000, Value::Null),
    ] {
        fs::write(folder.path().join("gaps.csv"), csv(last)).unwrap();
        let gaps = &json_of(folder.path(), 0, "compare gaps.csv --json")["gaps"];
        assert_eq!(gaps["partitions"], last - 1);
        assert_eq!(
            gaps["formats"]["compact"],
            json!({"bytes": bytes, "consecutive_bytes": dense_bytes})
        );
        let report = stdout_of(folder.path(), 0, "compare gaps.csv");
        assert_fits_80_columns(&report);
        assert_eq!(gaps["is_renumbered"], true);
        assert_eq!(cells(&report, "compact  ")[0], dense_bytes.to_string());
        assert!(report.contains("The file's own"), "{report}");
    }
}

#[test]
fn stored_batch_is_measured_with_its_gaps_unless_they_are_too_many() {
    let folder = folder();
    for (last, is_measured) in [(1_000, true), (20_000_000, false)] {
        let csv = format!("1,0,a,1700000000,\n1,{last},b,1700000001,\n");
        let leases = Listing::read(&mut csv.as_bytes(), &ReadOptions::default()).unwrap();
        let batch = leases.to_batch(Duration::ZERO).unwrap();
        let bytes = leasehold::encode(leasehold::Format::Naive, &batch).unwrap();
        fs::write(folder.path().join("batch.bin"), bytes).unwrap();
        let report = stdout_of(folder.path(), 0, "compare batch.bin");
        assert_fits_80_columns(&report);
        assert!(report.contains("above include gaps"), "{report}");
        assert_eq!(
            report.contains("larger than naive"),
            is_measured,
            "{report}"
        );
        assert_eq!(report.contains("many to measure"), !is_measured, "{report}");
    }
}

#[test]
fn formats_of_ignite_store_whole_batches_unless_deltas_are_chosen() {
    for (flags, format, has_deltas) in [
        ("", "compact-v1-tables-only", false),
        ("steady", "compact-v1-tables-only", false),
        ("--format compact", "compact-v1-tables-only", false),
        ("--format compact --zones 1", "compact-v1", false),
        ("--format naive", "naive", false),
        (
            "--format compact --layout delta",
            "compact-v1-tables-only",
            true,
        ),
        (
            "--layout delta --snapshot-every 8",
            "compact-v1-tables-only",
            true,
        ),
        ("--format columnar", "columnar", true),
    ] {
        let folder = folder();
        let output = leasehold(folder.path(), format!("{RUN} {flags}").trim_end());
        let messages = output.stderr;
        let forecast = "this run stores about 427.17 kB in 1m";
        assert_eq!(messages.contains(forecast), format == "naive", "{messages}");
        // The stored cluster continues in the same way, and needs no new snapshot.
        stdout_of(folder.path(), 0, RUN);
        let sizes = json_of(folder.path(), 0, "sizes --json");
        assert_eq!(sizes["rows"][0]["format"], format, "{flags}");
        let summary = &sizes["summary"];
        assert_eq!(summary["deltas"] != 0, has_deltas, "{flags}");
        assert_eq!(
            summary["snapshots"].as_u64() < Some(4),
            has_deltas,
            "{flags}"
        );
        stdout_of(folder.path(), 0, "verify");
    }
}

#[test]
fn layout_of_a_stored_cluster_follows_a_new_format() {
    let folder = folder();
    for (flag, stored) in [
        ("", "one compact batch"),
        (" --format columnar", "columnar with a delta"),
        ("", "columnar with a delta"),
        (" --format compact", "one compact batch"),
    ] {
        let messages = leasehold(folder.path(), &format!("{RUN}{flag}")).stderr;
        assert!(
            messages.contains(&format!("{stored} every 2.5s")),
            "{messages}"
        );
    }
}

#[test]
fn long_run_at_full_speed_says_how_much_it_will_store() {
    let folder = folder();
    let run = "run --tables 10 --speed max --for 300d --listen 127.0.0.1:0";
    let mut process = BackgroundProcess::start(&mut command(folder.path(), run));
    let messages = eventually("the run has started", || {
        let messages = process.stderr();
        messages
            .contains("driver is active")
            .then_some(messages)
            .ok_or("not yet")
    });
    process.kill();
    let messages = messages.replace('\n', " ");
    assert!(
        messages.contains("stores about 22.84 GB in 300d")
            && messages.contains("--format columnar"),
        "{messages}"
    );
}

#[test]
fn repeated_warning_is_printed_once_unless_a_log_filter_is_given() {
    let folder = folder();
    let scenario = "operation = [{ at = '20s', every = '1m', do = 'stall-store', for = '20s' }]";
    fs::write(folder.path().join("my.toml"), scenario).unwrap();
    let run = "run my.toml --tables 1 --store memory --speed max --for 3m --listen 127.0.0.1:0";
    let messages = leasehold(folder.path(), run).stderr;
    assert!(
        messages.contains("outage 1 began") && !messages.contains("outage 2 began"),
        "{messages}"
    );
    assert!(
        messages.contains("warning, 3 times: outage … began"),
        "{messages}"
    );
    let messages = leasehold(folder.path(), &format!("{run} --log warn")).stderr;
    assert_eq!(messages.matches(" began").count(), 3, "{messages}");
}

#[test]
fn summary_and_sizes_begin_with_the_same_result() {
    let folder = folder();
    let summary = stdout_of(folder.path(), 0, RUN);
    let table = stdout_of(folder.path(), 0, "sizes");
    let sizes = json_of(folder.path(), 0, "sizes --json");
    let [naive, stored] =
        ["naive_bytes", "stored_bytes"].map(|name| sizes["summary"][name].as_f64().unwrap());
    assert!(summary.lines().take(2).eq(table.lines().take(2)), "{table}");
    let result = format!("as compact: {:.0}× smaller than naive", naive / stored);
    for output in [&summary, &table] {
        assert_fits_80_columns(output);
        assert!(output.lines().count() <= 24, "{output}");
        assert!(output.lines().next().unwrap().contains(&result), "{output}");
        assert!(
            output.contains(&format!("{:.2} kB", stored / 1e3)),
            "{output}"
        );
        // A stored batch has a header of 14 bytes, except in `columnar`.
        assert_eq!(cells(output, "naive ")[..2], ["17.72", "kB"]);
        for (format, header) in [("compact", 14), ("columnar", 0)] {
            let bytes = sizes["formats"]["bytes"][format].as_u64().unwrap();
            assert_eq!(cells(output, format)[0], (bytes + header).to_string());
        }
    }
    let whole = |format| cells(&table, format)[2];
    assert!(
        whole("columnar") == "≈" && whole("compact") != "≈",
        "{table}"
    );
}

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn summary_names_all_formats_of_the_run_as_sizes_does() {
    let folder = folder();
    let summary = folder.path().join("summary");
    let mut run = command(
        folder.path(),
        "run --tables 4 --speed 20 --listen 127.0.0.1:0",
    );
    let mut process = BackgroundProcess::start(run.stdout(fs::File::create(&summary).unwrap()));
    let url = process
        .wait_for_instance(&folder.path().join("leasehold-data"))
        .url;
    let wait_for = |forms: Value| {
        eventually("batches are stored", || {
            let sizes = json_of(folder.path(), 0, "sizes --json");
            let is_stored = sizes["summary"]["stored_as"] == forms;
            is_stored.then_some(()).ok_or("not yet")
        });
    };
    wait_for(json!(["compact"]));
    ureq::patch(format!("{url}/v1/store"))
        .send_json(json!({"format": "naive"}))
        .unwrap();
    wait_for(json!(["naive", "compact"]));
    process.signal("INT");
    process.wait();

    let summary = fs::read_to_string(&summary).unwrap();
    assert!(summary.contains(" as naive and compact: "), "{summary}");
    let sizes = stdout_of(folder.path(), 0, "sizes");
    assert!(sizes.contains(" as naive and compact: "), "{sizes}");
}

#[test]
fn summary_as_json_has_the_sums_of_sizes() {
    for flags in ["--json", "--json --log-format json"] {
        let folder = folder();
        let summary = json_of(folder.path(), 0, &format!("{RUN} {flags}"));
        let sizes = json_of(folder.path(), 0, "sizes --json");
        for field in ["rows", "stored_bytes", "naive_bytes", "stored_as"] {
            assert_eq!(summary["stored"][field], sizes["summary"][field], "{field}");
        }
        assert_eq!(summary["elapsed_ms"], 60_000);
        assert_eq!([&summary["partitions"], &summary["served"]], [100, 100]);
        assert_eq!(summary["outages"], 0);
        assert_eq!(summary["commit_times"]["commits"], sizes["summary"]["rows"]);
    }
}

#[test]
fn summary_has_the_times_of_sizes() {
    let folder = folder();
    let summary = json_of(folder.path(), 0, &format!("{RUN} --json"));
    let sizes = json_of(folder.path(), 0, "sizes --json");
    for format in summary["format_sample"]["formats"].as_array().unwrap() {
        let stored = &sizes["summary"]["formats"][format["format"].as_str().unwrap()];
        for time in ["encode_us", "decode_us"] {
            assert!(format[time].is_f64(), "{format}");
            assert_eq!(format[time], stored[time], "{format}");
        }
    }
}

#[test]
fn continued_run_does_not_call_its_own_bytes_all() {
    let folder = folder();
    let total = |command| {
        let text = stdout_of(folder.path(), 0, command);
        text.lines().nth(1).unwrap().to_owned()
    };
    assert_eq!(total(RUN), total("sizes"));
    assert!(total(RUN).contains(" in this run, "));
    assert!(total("sizes").contains(" in all, "));
}

#[test]
fn commit_times_include_simulated_delays() {
    let folder = folder();
    let scenario = "operation = [{ at = '1s', do = 'slow-store', for = '1h', delay = '900ms' }]";
    fs::write(folder.path().join("slow.toml"), scenario).unwrap();
    for flags in ["--store-faults latency=900ms", "slow.toml --data other"] {
        let summary = json_of(folder.path(), 0, &format!("{RUN} {flags} --json"));
        let times = &summary["commit_times"];
        assert_eq!(times["has_simulated_delays"], true, "{times}");
        assert!(
            times["store_us"]["median"].as_f64().unwrap() > 890e3,
            "{times}"
        );
        assert!(times["store_us"]["p99"].is_null(), "{times}");
    }
}

#[test]
fn running_cluster_is_compared_and_has_samples_and_metrics() {
    let folder = folder();
    let run = "run --tables 4 --data mine --lease-interval 8s --listen 127.0.0.1:0";
    let (_process, url, _) = start_run(&mut command(folder.path(), run));
    let get = |path: &str| {
        let mut response = ureq::get(format!("{url}{path}")).call().unwrap();
        response.body_mut().read_to_string().unwrap()
    };
    let sample = eventually("a batch is sampled", || {
        let batches: Value = get("/v1/batches").parse().unwrap();
        let rows = batches["rows"].as_array().unwrap();
        rows.iter()
            .map(|row| row["formats"].clone())
            .rfind(|formats| formats["naive"]["encode_us"].is_f64())
            .ok_or("none yet")
    });
    assert_eq!(sample["naive"]["bytes"], 17_704);
    let metrics = get("/metrics");
    for name in ["bytes", "encode_seconds", "decode_seconds"] {
        for format in ["naive", "compact", "columnar"] {
            let series = format!("\nleasehold_batch_{name}{{format=\"{format}\"}} ");
            assert!(metrics.contains(&series), "{series} in {metrics}");
        }
    }
    for source in ["mine", "--data mine", &format!("--url {url}")] {
        let csv = stdout_of(folder.path(), 0, &format!("compare {source} --csv"));
        assert!(csv.contains("\n100,naive,17704,"), "{csv}");
        let compared = json_of(folder.path(), 0, &format!("compare {source} --json"));
        assert_eq!(compared["naive_bytes"], 17_704);
    }
}

#[test]
#[ignore = "slow"]
fn batch_that_ignite_misreads_is_reported() {
    const WARNING: &str = "MISREAD BY IGNITE: ";
    let (here, file) = (Path::new("."), "tests/data/faults/misread.toml");
    let run = "--store memory --speed max --for 1m --listen 127.0.0.1:0";
    for (command, expected) in [
        (
            format!("check {file} --for 1m --allow-unchecked"),
            "2 batches, the first after 32.5 s",
        ),
        (format!("run {file} {run}"), "2 batches"),
        (
            format!("plan {file} {SLOW_STORE}"),
            "this can happen if a restarted",
        ),
    ] {
        let report = stdout_of(here, 0, &command);
        assert!(report.contains(&format!("{WARNING}{expected}")), "{report}");
        for flags in ["--model leasehold", "--nodes 9"] {
            let report = stdout_of(here, 0, &format!("{command} {flags}"));
            assert!(!report.contains(WARNING), "{report}");
        }
    }
    stdout_of(here, 1, &format!("check {file} --for 1m"));
}

#[test]
fn forecast_restarts_lead_to_a_misread_batch_and_fewer_do_not() {
    let here = Path::new(".");
    let cluster = "--model ignite-3 --tables 4 --nodes 6 --drivers 1";
    let plan = json_of(here, 0, &format!("plan {cluster} {SLOW_STORE} --json"));
    assert_eq!(plan["restarts_until_misread"], 3);
    for (restarts, is_misread) in [(2, false), (3, true)] {
        let faults = (0..restarts)
            .map(|index| format!(" --do restart-node+node{}+at+30s+down+1s", 6 - index));
        let faults: String = faults.collect();
        let check = format!(
            "check {cluster}{faults} --do create-tables+count+2+at+31500ms --for 1m --json \
             --allow-unchecked"
        );
        assert_eq!(
            json_of(here, 0, &check)["misread_batches"] != 0,
            is_misread,
            "{check}"
        );
    }
}

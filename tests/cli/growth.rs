//! `leasehold compare` with a list of values, `--csv` and `--html`.

use std::fs;

use leasehold_format::codec::{self, Format};
use leasehold_format::model::workload::Workload;

use crate::support::browser::Browser;
use crate::support::command::{json_of, leasehold, stdout_of};
use crate::support::folders::folder;
use crate::support::reports::assert_fits_80_columns;

#[test]
fn table_csv_and_json_have_each_format_for_each_number() {
    let folder = folder();
    let command = "compare --workload steady --leases 50,1,26,50";
    let report = json_of(folder.path(), 0, &format!("{command} --json"));
    let results = report["results"].as_array().unwrap();
    assert_eq!(results.len(), 15);
    // Each lease of this workload takes 177 bytes in `naive`.
    for (batch, leases) in results.chunks(5).zip([1, 26, 50]) {
        assert_eq!(batch[0]["leases"], leases);
        assert_eq!(batch[0]["bytes"], 4 + 177 * leases);
    }
    let compact = codec::encode(Format::Compact, &Workload::Steady.with_tables(2)).unwrap();
    assert_eq!(results[12]["bytes"], compact.len());

    let csv = stdout_of(folder.path(), 0, &format!("{command} --csv"));
    assert!(
        csv.lines().all(|line| line.split(',').count() == 13),
        "{csv}"
    );
    let table = stdout_of(folder.path(), 0, command).replace(',', "");
    let words = table.split_whitespace().collect::<Vec<_>>().join(" ");
    for result in results {
        let format = result["format"].as_str().unwrap();
        let [leases, bytes] = [&result["leases"], &result["bytes"]];
        assert!(
            csv.contains(&format!("\n{leases},{format},{bytes},")),
            "{csv}"
        );
        let (_, rest) = words.split_once(&format!(" {leases} lease")).unwrap();
        let rows = rest.split(':').nth(1).unwrap();
        assert!(rows.contains(&format!(" {format} {bytes} ")), "{table}");
    }
}

#[test]
fn each_value_of_a_list_gives_the_batch_of_that_value_alone() {
    for (flag, values, field, numbers, title) in [
        ("nodes", ["3", "12"], "nodes", [3, 12], "12 nodes, 50"),
        (
            "partitions",
            ["1", "40"],
            "partitions",
            [1, 40],
            "40 partitions per table, 80",
        ),
        ("age", ["0s", "1h"], "age_ms", [0, 3_600_000], "Age 1h, 50"),
    ] {
        let folder = folder();
        let path = folder.path();
        let command = format!("compare --tables 2 --{flag} {},{}", values[1], values[0]);
        let report = json_of(path, 0, &format!("{command} --json"));
        let results = report["results"].as_array().unwrap();
        assert_eq!(results.len(), 10);
        let csv = stdout_of(path, 0, &format!("{command} --csv"));
        assert!(csv.starts_with(&format!("{field},leases,format,")), "{csv}");
        for ((batch, value), number) in results.chunks(5).zip(values).zip(numbers) {
            let alone = format!("compare --tables 2 --{flag} {value} --steps --json");
            let alone = json_of(path, 0, &alone);
            let [leases, bytes] = [&alone["leases"], &alone["compact_bytes"]];
            assert_eq!(batch[2][field], number);
            assert_eq!(batch[2]["bytes"], *bytes);
            let line = format!("\n{number},{leases},compact,{bytes},");
            assert!(csv.contains(&line), "{csv}");
        }

        let table = stdout_of(path, 0, &format!("{command} --html page.html"));
        assert_fits_80_columns(&table);
        assert!(
            table.starts_with("The generated workload reference, with --tables 2.\n")
                && table.contains(&format!("\n{title} leases:\n")),
            "{table}"
        );
        let page = fs::read_to_string(path.join("page.html")).unwrap();
        assert_eq!(page.matches("<circle").count(), 30);
        assert!(page.contains(title) && !page.contains("NaN"), "{page}");
    }
}

#[test]
fn csv_without_starts_takes_its_ages_from_the_flag_and_says_so() {
    const NOTE: &str = "The result depends on --age";
    let folder = folder();
    let path = folder.path();
    let rows: Vec<_> = (0..20)
        .map(|id| format!("orders,p{id},{}", id % 3))
        .collect();
    let csv = format!("table,partition,holder\n{}", rows.join("\n"));
    fs::write(path.join("kafka.csv"), &csv).unwrap();
    for flags in ["", "--steps", "--age 1d", "--age 5s,30d"] {
        let command = format!("compare kafka.csv {flags}");
        let report = stdout_of(path, 0, command.trim_end());
        assert_fits_80_columns(&report);
        assert!(report.contains(NOTE), "{report}");
    }
    for flags in ["--csv", "--csv --age 5s,30d"] {
        let command = format!("compare kafka.csv {flags} --html page.html --force");
        let output = leasehold(path, &command).expect_code(0);
        assert!(output.stderr.contains(NOTE), "{output:?}");
        let page = fs::read_to_string(path.join("page.html")).unwrap();
        assert_eq!(page.matches(NOTE).count(), 1);
    }

    let old = json_of(path, 0, "compare kafka.csv --steps --json");
    assert_eq!(old["assumed_starts"]["leases"], 20);
    assert_eq!(old["assumed_starts"]["max_age_ms"], 2_592_000_000_u64);
    let sweep = json_of(path, 0, "compare kafka.csv --age 5s,30d --json");
    let [first, second] = [2, 7].map(|index| sweep["results"][index]["bytes"].as_u64());
    assert_eq!(second, old["compact_bytes"].as_u64());
    assert!(second > first, "{sweep}");
}

#[test]
fn wrong_arguments_are_refused_with_their_reason() {
    let folder = folder();
    fs::write(folder.path().join("my.toml"), "leases = 5").unwrap();
    fs::write(folder.path().join("timed.csv"), "1,0,a,2026-03-20,").unwrap();
    let many: Vec<_> = (1..=21).map(|leases| leases.to_string()).collect();
    for (flags, reason) in [
        ("--leases 0", "from 1 to 4000000"),
        ("--leases 4000001", "from 1 to 4000000"),
        ("--leases 1,,2", "such as 1000,25000"),
        ("--leases 25,050", "without thousands separators"),
        (&format!("--leases {}", many.join(",")), "at most 20"),
        ("--leases 5 --workload run", "--leases has no effect"),
        ("--leases 5 --tables 3 --partitions 2", "all set the size"),
        ("--leases 5,50 --tables 6", "can't be spread over 6 tables"),
        ("--leases 5 --tables 0", "can't be spread over 0 tables"),
        ("--leases 5 --zones 1", "no lease for the tables"),
        ("--workload run --nodes 4", "--nodes has no effect"),
        ("timed.csv --age 1d", "--age has no effect on a file"),
        ("--data . --tables 4", "--tables has no effect"),
        ("--replicas 3", "unexpected argument"),
        ("--leases 5,6 --all", "give --leases only one value"),
        ("--nodes 5,6 --steps", "give --nodes only one value"),
        ("--leases 5,6 --age 1h,1d", "--leases and --age both have"),
        ("--partitions 1,2 --nodes 1,2", "both have a list"),
        ("--partitions 1,024", "`024` is not a number"),
        ("--nodes 0,3", "whole numbers from 1"),
        ("--age 1d,99y", "at most 50 years"),
        ("--age old", "expected a duration"),
        ("timed.csv --nodes 1,2", "--nodes has no effect"),
        ("--leases 5 --sketches", "cannot be used with"),
        (". --data .", "cannot be used with"),
        ("http://127.0.0.1:7117", "use --url"),
        ("--steps --force", "--html"),
        ("--leases 5 batch.bin", "cannot be used with"),
        ("--leases 5 --csv --json", "cannot be used with"),
        ("--steps --csv", "cannot be used with"),
        ("--leases 5 --all --changed 6", "give at most 5"),
        ("--exchange --html page.html", "cannot be used with"),
        ("--config my.toml", "`leases`"),
    ] {
        let output = leasehold(folder.path(), &format!("compare {flags}"));
        let error = output.stderr;
        assert_eq!(output.code, 2, "{flags}: {error}");
        assert!(error.contains(reason), "{flags}: {error}");
    }
}

#[test]
fn leases_combine_with_the_flags_of_shape() {
    let folder = folder();
    for (flags, shape) in [
        ("--nodes 7", "5 tables, 7 nodes"),
        ("--nodes 1 --partitions 10", "11 tables, 1 node"),
        ("--tables 100", "100 tables, 3 nodes"),
        ("--zones 2 --zone-partitions 30", "2 tables, 2 zones"),
        ("--zones 2 --model ignite-3", "2 zones"),
        ("--age 0s", "5 tables, 3 nodes, granted at once"),
    ] {
        let report = stdout_of(
            folder.path(),
            0,
            &format!("compare --leases 101 --steps {flags}"),
        );
        assert!(
            report.contains(&format!("\n101 leases, {shape}")),
            "{flags}: {report}"
        );
    }
    let sizes = |size: &str| -> Vec<String> {
        let csv = stdout_of(
            folder.path(),
            0,
            &format!("compare --csv --nodes 7 --churn 30 {size}"),
        );
        csv.lines()
            .skip(1)
            .map(|line| line.split(',').nth(2).unwrap().to_owned())
            .collect()
    };
    assert_eq!(sizes("--leases 3,50")[5..], sizes("--tables 2"));
}

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn name_of_a_file_is_escaped_and_the_file_is_not_replaced() {
    let folder = folder();
    let path = folder.path();
    let name = "=<b>,\"&";
    fs::write(path.join(name), "1,0,a,2026-03-20,").unwrap();
    stdout_of(path, 2, &format!("compare {name} --force --html ./{name}"));
    let csv = stdout_of(path, 0, &format!("compare {name} --csv --html page.html"));
    assert_eq!(csv.matches(",\"./=<b>,\"\"&\",\n").count(), 5, "{csv}");
    let page = fs::read_to_string(path.join("page.html")).unwrap();
    assert!(page.contains("=&lt;b&gt;,&quot;&amp;") && !page.contains("<b>"));
    stdout_of(path, 1, "compare missing --html other.html");
    assert!(!path.join("other.html").exists());
}

#[test]
fn csv_and_page_say_why_a_format_is_missing() {
    let folder = folder();
    let csv = stdout_of(
        folder.path(),
        0,
        "compare --tables 0 --zones 1 --all --csv --html page.html",
    );
    assert!(
        csv.contains("\n25,naive,,,,,,,,,,reference (varied),\"can't encode"),
        "{csv}"
    );
    assert!(csv.contains("\n25,columnar (owned),"), "{csv}");
    let page = fs::read_to_string(folder.path().join("page.html")).unwrap();
    assert!(page.contains("naive can't store distribution zones"));
    assert!(!page.contains("naive (owned) can't"));
}

#[test]
fn page_replaces_a_file_only_with_force() {
    let folder = folder();
    let file = folder.path().join("page.html");
    fs::write(&file, "old").unwrap();
    let command = "compare --leases 1 --html page.html";
    assert_eq!(stdout_of(folder.path(), 1, command), "");
    assert_eq!(fs::read_to_string(&file).unwrap(), "old");
    stdout_of(folder.path(), 0, &format!("{command} --force"));
    let page = fs::read_to_string(&file).unwrap();
    assert!(
        page.contains("width: 100.00%") && !page.contains("<circle") && !page.contains("NaN"),
        "{page}"
    );
}

#[test]
#[ignore = "needs chromedriver"]
fn page_has_all_points_and_fits_on_a_phone() {
    let folder = folder();
    stdout_of(folder.path(), 0, "compare --leases 10,100 --html page.html");
    let browser = Browser::open();
    browser.emulate_phone(360);
    browser.visit(&format!("file://{}/page.html", folder.path().display()));
    assert_eq!(
        browser.value("document.querySelectorAll('circle').length"),
        30
    );
    assert_eq!(browser.value("document.documentElement.scrollWidth"), 360);
    assert_eq!(browser.errors(), [""; 0]);
}

//! `leasehold compare --leases`, `--csv` and `--html`.

use std::fs;

use leasehold_format::codec::{self, Format};
use leasehold_format::model::workload::Workload;

use crate::support::browser::Browser;
use crate::support::command::{json_of, leasehold, stdout_of};
use crate::support::folders::folder;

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
        assert!(
            words.contains(&format!(" {format} {leases} {bytes} ")),
            "{table}"
        );
    }
}

#[test]
fn wrong_arguments_are_refused_with_their_reason() {
    let folder = folder();
    fs::write(folder.path().join("my.toml"), "leases = 5").unwrap();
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
        ("batch.bin --age 1d", "--age has no effect on a file"),
        ("--data . --tables 4", "--tables has no effect"),
        ("--replicas 3", "unexpected argument"),
        ("--leases 5,6 --all", "only one number"),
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
    assert!(page.contains("=&lt;b>,\"&amp;") && !page.contains("<b>"));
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

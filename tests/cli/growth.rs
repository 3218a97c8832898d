//! `leasehold compare --leases`.

use std::fs;

use leasehold_format::codec::{self, Format};
use leasehold_format::model::workload::Workload;

use crate::check::{folder, json, leasehold, stdout_of, text};
use crate::support::browser::Browser;

#[test]
fn table_csv_and_json_have_each_format_for_each_number() {
    let folder = folder();
    let command = "compare --workload steady --leases 50,1,26,50";
    let report = json(folder.path(), 0, &format!("{command} --json"));
    let results = report["results"].as_array().unwrap();
    assert_eq!(results.len(), 12);
    // Each lease of this workload takes 177 bytes in `naive`.
    for (batch, leases) in results.chunks(4).zip([1, 26, 50]) {
        assert_eq!(batch[0]["leases"], leases);
        assert_eq!(batch[0]["bytes"], 4 + 177 * leases);
    }
    let compact = codec::encode(Format::Compact, &Workload::Steady.with_tables(2)).unwrap();
    assert_eq!(results[10]["bytes"], compact.len());

    let csv = stdout_of(folder.path(), 0, &format!("{command} --csv"));
    assert!(
        csv.lines().all(|line| line.split(',').count() == 11),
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
        ("--leases 5 --workload run", "has a fixed size"),
        ("--leases 5 --tables 3", "cannot be used with"),
        ("--leases 5 batch.bin", "cannot be used with"),
        ("--leases 5 --csv --json", "cannot be used with"),
        ("--steps --csv", "cannot be used with"),
        ("--csv", "--leases"),
        ("--html page.html", "--leases"),
        ("--config my.toml", "`leases`"),
    ] {
        let output = leasehold(folder.path(), &format!("compare {flags}"));
        let error = text(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{flags}: {error}");
        assert!(error.contains(reason), "{flags}: {error}");
    }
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
    assert!(page.contains("<circle") && !page.contains("NaN"), "{page}");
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
        24
    );
    assert_eq!(browser.value("document.documentElement.scrollWidth"), 360);
    assert_eq!(browser.errors(), [""; 0]);
}

//! The module `leasehold::compare`, and that it agrees with the command.

use leasehold::compare::{Codec, CodecErrorKind, Subject, measure};
use leasehold::{Format, HybridTimestamp, Lease, LeaseBatch, decode, encode};
use leasehold_input::lease_file::LeaseFile;
use leasehold_input::listing::ReadOptions;
use leasehold_test_util::vectors::vectors;

use crate::support::command::json_of;
use crate::support::reports::assert_fits_80_columns;

#[allow(dead_code, reason = "its `main` would read the arguments of the tests")]
#[path = "../../docs/examples/codec.rs"]
mod example;

const CSV: &str = "tests/data/leases.csv";

fn three_leases() -> Subject {
    let csv = b"1,0,a,1970-01-01T00:00:01,1970-01-01T00:00:09\n\
                1,1,b,1970-01-01T00:00:02,1970-01-01T00:00:09\n\
                1,2,a,1970-01-01T00:00:03,1970-01-01T00:00:09";
    let file = LeaseFile::read(&mut &csv[..], &ReadOptions::default(), 0).unwrap();
    Subject::from_file("three", file).unwrap()
}

/// A codec whose decoder changes the leases.
fn codec(name: &str, change: fn(&mut Vec<Lease>)) -> Codec<'static> {
    Codec::new(
        name,
        |batch| Ok(encode(Format::Compact, batch)?),
        move |bytes| {
            let mut leases = decode(bytes)?.batch.owned_leases().collect();
            change(&mut leases);
            Ok(LeaseBatch::from_leases(&leases)?)
        },
    )
}

fn error_of(codec: Codec<'_>) -> String {
    measure(&three_leases(), vec![codec])
        .unwrap_err()
        .to_string()
}

#[test]
#[allow(clippy::disallowed_methods, reason = "the codec waits")]
fn codec_that_waits_or_uses_a_thread_counts_with_its_elapsed_time() {
    let pause = std::time::Duration::from_millis(2);
    let slow = Codec::new(
        "slow",
        move |batch| {
            std::thread::sleep(pause);
            Ok(encode(Format::Compact, batch)?)
        },
        move |bytes| {
            std::thread::spawn(move || std::thread::sleep(pause))
                .join()
                .unwrap();
            Ok(decode(bytes)?.batch)
        },
    );
    let report = measure(&three_leases(), vec![slow]).unwrap();
    let measured = report.get("slow").unwrap();
    assert!(measured.encode.min.min(measured.decode.min) >= pause.as_secs_f64());
    assert!(report.to_string().contains("elapsed"), "{report}");
}

#[test]
fn example_adds_a_row_to_those_of_the_command() {
    let report = example::compare(CSV).unwrap();
    let names: Vec<_> = report.iter().map(|(name, _)| name).collect();
    assert_eq!(
        names.join(" "),
        "naive naive+zstd compact compact+zstd columnar json"
    );
    let command = json_of(".", 0, &format!("compare {CSV} --json"));
    for (name, measured) in report.iter().take(5) {
        let mut formats = command["formats"].as_array().unwrap().iter();
        assert_eq!(
            formats.find(|entry| entry["format"] == name).unwrap()["bytes"],
            measured.bytes
        );
    }
    let leases: Vec<_> = Subject::read(CSV).unwrap().batch().owned_leases().collect();
    assert_eq!(
        report.get("json").unwrap().bytes,
        serde_json::to_vec(&leases).unwrap().len()
    );
    let text = report.to_string();
    assert!(
        text.contains("\njson  ") && text.contains(&format!("of {} rounds", report.rounds())),
        "{text}"
    );
    assert_eq!(
        text.contains("warning: this is a debug build"),
        cfg!(debug_assertions)
    );
    assert_fits_80_columns(&text);
}

#[test]
fn errors_of_the_input_name_the_file_or_the_workloads() {
    let error = |name| example::compare(name).unwrap_err().to_string();
    assert!(error("missing.csv").starts_with("missing.csv: "));
    assert!(error("Cargo.toml").starts_with("Cargo.toml: line 1, "));
    assert!(error("unknown").contains("reference, steady"));
}

#[test]
fn leases_may_come_back_in_another_order() {
    measure(
        &three_leases(),
        vec![codec("mine", |leases| leases.reverse())],
    )
    .unwrap();
}

#[test]
fn error_names_the_codec_and_the_first_lease_that_differs() {
    let error = |change| error_of(codec("mine", change));
    assert_eq!(
        error(|leases| {
            leases[1].start = HybridTimestamp::new(2_000, 1).unwrap();
            leases[2].accepted = false;
            leases.reverse();
        }),
        "mine changes the lease of table/1/1: start was 2000 ms (logical 0), but is decoded as 2000 ms (logical 1)"
    );
    assert_eq!(
        error(|leases| drop(leases.remove(1))),
        "mine loses the lease of table/1/1"
    );
    assert_eq!(
        error(|leases| leases.truncate(2)),
        "mine loses the lease of table/1/2"
    );
    let moved = error(|leases| leases[2].group = "table/0/0".parse().unwrap());
    assert!(
        moved.starts_with("mine adds a lease for table/0/0"),
        "{moved}"
    );
    let added = error(|leases| {
        leases.push(leases[0].clone());
        leases[3].group = "table/2/0".parse().unwrap();
    });
    assert!(
        added.starts_with("mine adds a lease for table/2/0"),
        "{added}"
    );
}

#[test]
fn failure_of_a_function_is_an_error_even_in_a_later_round() {
    for failing_call in [1, 5] {
        let mut calls = 0;
        let fail_once = move || {
            calls += 1;
            if calls == failing_call {
                Err("full")
            } else {
                Ok(())
            }
        };
        let mut check = fail_once;
        let encoder = Codec::new(
            "mine",
            |batch| {
                check()?;
                Ok(encode(Format::Naive, batch)?)
            },
            |bytes| Ok(decode(bytes)?.batch),
        );
        assert_eq!(error_of(encoder), "mine can't encode this batch: full");
        let mut check = fail_once;
        let decoder = Codec::new(
            "mine",
            |batch| Ok(encode(Format::Naive, batch)?),
            |bytes| {
                check()?;
                Ok(decode(bytes)?.batch)
            },
        );
        assert_eq!(error_of(decoder), "mine can't decode its own bytes: full");
    }
}

#[test]
fn name_of_a_format_is_refused() {
    let error = measure(&three_leases(), vec![codec("naive", |_| ())]).unwrap_err();
    assert_eq!(error.kind, CodecErrorKind::DuplicateName);
}

#[test]
fn report_says_what_the_formats_cannot_store() {
    let mut leases: Vec<_> = three_leases().batch().owned_leases().collect();
    leases[2].holder_name = "other".into();
    let subject = Subject::new("renamed", LeaseBatch::from_leases(&leases).unwrap()).unwrap();
    let report = measure(&subject, Vec::new()).unwrap();
    assert!(report.get("naive").is_some() && report.get("compact").is_none());
    for name in ["compact", "columnar"] {
        assert!(
            report
                .to_string()
                .contains(&format!("\n{name} can't encode this batch")),
            "{report}"
        );
    }

    let bytes = vectors()
        .into_iter()
        .find_map(|vector| vector.broken())
        .unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, bytes).unwrap();
    let error = Subject::read(&file).unwrap_err().to_string();
    assert!(error.contains("more than one way"), "{error}");
}

//! `leasehold import`.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::Stdio;

use leasehold_format::codec::record::decode_record;
use leasehold_format::codec::{Format, encode};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{Incarnation, NodeId};
use leasehold_format::model::lease::Lease;
use leasehold_format::model::topology::{AssignedReplica, Assignment};
use leasehold_metadata::records::BATCH_KEY;
use leasehold_metadata::records::cluster::read_catalog;
use leasehold_metastorage::store::Metastorage;
use leasehold_test_util::wait_until;
use serde_json::{Value, json};
use tempfile::{TempDir, tempdir};

use crate::support::background::BackgroundProcess;
use crate::support::cluster;
use crate::support::command::{command, json_of, leasehold, outputs_of, stdout_of};
use crate::support::folders::file_names;
use crate::support::reports::column;

const LEASES: &str = "placementdriver.leases";
const DATA: &str = "leasehold-data";

fn test_data(name: &str) -> Vec<u8> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    fs::read(root.join("tests/data/metastorage").join(name)).unwrap()
}

fn genuine_dump(name: &str) -> String {
    String::from_utf8(test_data(&format!("{name}.ldb.txt"))).unwrap()
}

/// A new directory with the file `dump`.
fn with_dump(dump: &str) -> TempDir {
    let folder = tempdir().unwrap();
    fs::write(folder.path().join("dump"), dump).unwrap();
    folder
}

fn line(revision: u64, time: u64, key: &str, value: Option<&[u8]>) -> String {
    let (key, flag) = (hex::encode_upper(key), u8::from(value.is_some()));
    let value = hex::encode_upper(value.unwrap_or_default());
    format!("0x{revision:016X}{key} ==> 0x{time:012X}0000{flag:02X}{value}\n")
}

/// The id of the holder is the start.
fn lease(group: &str, holder: &str, start: u64, expiration: u64) -> Lease {
    let (name, id) = (holder.into(), NodeId::from_halves(0, start));
    let [start, end] = [start, expiration].map(|millis| HybridTimestamp::new(millis, 0).unwrap());
    Lease::new(
        group.parse().unwrap(),
        &Incarnation { name, id },
        start,
        end,
    )
}

fn batch(leases: &[Lease]) -> Vec<u8> {
    encode(Format::CompactV2, &LeaseBatch::from_leases(leases).unwrap()).unwrap()
}

fn renewal(revision: u64, time: u64, expiration: u64) -> String {
    let batch = batch(&[lease("table/1/0", "a", 1, expiration)]);
    line(revision, time, LEASES, Some(&batch))
}

#[test]
fn invalid_name_of_a_holder_is_a_warning_and_the_cluster_still_opens() {
    let folder = tempdir().unwrap();
    let start = 1_774_000_000_000;
    let leases = [lease("table/1/0", " a", start, start + 5_000)];
    fs::write(folder.path().join("batch"), batch(&leases)).unwrap();
    let text = outputs_of(folder.path(), 0, "import batch");
    assert!(text.contains("the node ` a` can't connect"), "{text}");
    assert!(!text.contains("not simulated"), "{text}");
}

#[test]
fn genuine_dumps_have_the_expected_leases_at_every_revision() {
    for (name, batches) in [("head-tables", 30), ("3.0.0-tables", 29)] {
        let dump = genuine_dump(name);
        let folder = with_dump(&dump);
        let path = folder.path();
        let summary = json_of(path, 0, "import dump --json");
        assert_eq!(summary["batches"], batches);
        assert_eq!(summary["warnings"], 0);
        assert_eq!(summary["assignments"], 240);
        assert_eq!(summary["lease_interval_ms"], 5000);
        assert_eq!(json_of(path, 0, "verify --json")["batches"], batches);

        let expected = zstd::decode_all(&*test_data(&format!("{name}.expected.json.zst")));
        let expected: Vec<Value> = serde_json::from_slice(&expected.unwrap()).unwrap();
        let first = expected[0]["revision"].as_u64().unwrap();
        for revision in first..=55 {
            let is_stored = |stored: &&Value| stored["revision"].as_u64() <= Some(revision);
            let expected = expected.iter().rfind(is_stored).unwrap();
            let found = json_of(path, 0, &format!("leases --revision {revision} --json"));
            let leases = column(&found["leases"], "lease");
            assert_eq!(found["revision"], expected["revision"]);
            assert!(leases == expected["leases"], "{name} {revision}");
            if expected["revision"] == revision {
                assert_eq!(found["time"], expected["operation_timestamp"]["physical"]);
            }
        }
        for (revision, why) in [(first - 1, "no batch"), (first - 2, "history compaction")] {
            let text = outputs_of(path, 1, &["leases", "--revision", &revision.to_string()]);
            assert!(text.contains(why), "{text}");
        }
        let earlier = json_of(path, 0, "leases --at 2026-03-02T09:00:29 --json");
        assert_eq!(earlier["revision"], 24);
        assert_eq!(earlier["time"], 1_772_442_029_000_u64);

        stdout_of(path, 0, &["backup", "backup"]);
        stdout_of(path, 0, &["restore", "backup", "--data", "again"]);
        assert_eq!(
            json_of(path, 0, "leases --data again --json"),
            json_of(path, 0, "leases --json")
        );
        let stored = cluster::open(&path.join(DATA))
            .get(BATCH_KEY, None)
            .unwrap()
            .unwrap();
        let payload = hex::encode_upper(decode_record(&stored.value).unwrap().payload);
        assert!(dump.contains(&format!("01{payload}\n")));
    }
}

#[test]
fn running_instance_lists_the_leases_of_a_revision() {
    let folder = tempdir().unwrap();
    let path = folder.path();
    // Two pages.
    let run = ["run", "--listen=127.0.0.1:0", "--tables=401"];
    stdout_of(path, 0, &[&run[..], &["--speed=max", "--for=20s"]].concat());
    let revision = &json_of(path, 0, "sizes --last 2 --json")["rows"][0]["revision"];
    let query = format!("leases --revision {revision}");
    let stored = json_of(path, 0, &format!("{query} --json"));
    assert_eq!(stored["leases"].as_array().unwrap().len(), 10_025);
    let mut instance = BackgroundProcess::start(&mut command(path, &run));
    instance.wait_for_instance(&path.join(DATA));
    assert!(json_of(path, 0, &format!("{query} --json")) == stored);
}

#[test]
fn other_spellings_of_a_dump_are_read() {
    let dump = genuine_dump("head-tables");
    let other = dump
        .to_lowercase()
        .replace("==>", ":")
        .replace('\n', "\r\n");
    let import = |dump: &str| json_of(with_dump(dump).path(), 0, "import dump --json");
    assert_eq!(import(&other), import(&dump));
}

#[test]
fn damaged_line_is_named_and_can_be_skipped() {
    let valid = renewal(6, 2000, 7000);
    for (damaged, why) in [
        ("Corruption: \x1b\n".to_owned(), "expected `0xKEY"),
        (valid.replace('\n', "0\n"), "odd number"),
        (valid.replace('\n', "0G\n"), "not a hexadecimal digit"),
        (valid.replace('\n', "00\n"), "the batch of revision 6"),
        ("0x01 ==> 0x01\n".to_owned(), "start with a revision"),
        ("0x0000000000000006 ==> 0x\n".to_owned(), "with a timestamp"),
        (line(6, 1, "a", None).replace('\n', "00\n"), "tombstone has"),
        (renewal(6, 0, 7000), "timestamp is invalid"),
        (renewal(5, 2000, 7000), "twice"),
        (renewal(4, 2000, 7000), "must ascend"),
        (renewal(1 << 60, 2000, 7000), "revisions are missing"),
        (renewal(u64::MAX, 2000, 7000), "start with a revision"),
    ] {
        let folder = with_dump(&[renewal(5, 1000, 6000), damaged, renewal(9, 3000, 8000)].concat());
        let path = folder.path();
        let error = outputs_of(path, 1, &["import", "dump"]);
        assert_eq!(file_names(path), ["dump"]);
        let warning = leasehold(path, &["import", "dump", "--skip-damaged"]).both_outputs();
        assert!(warning.contains("The import is INCOMPLETE"), "{warning}");
        for text in [error, warning] {
            assert!(
                text.contains("dump, line 2: ") && text.contains(why),
                "{text}"
            );
        }
        assert_eq!(json_of(path, 0, "verify --json")["batches"], 2);
    }
}

#[test]
fn unusable_input_leaves_nothing() {
    let dump = genuine_dump("head-tables");
    for (dump, files, code, why) in [
        ("", &["-"][..], 1, "standard input: it is empty"),
        ("key : value\n", &["dump"], 1, "ldb --hex scan"),
        (&line(1, 1, "a", None), &["dump"], 1, "has no leases"),
        // Without its last byte, the last batch is valid too.
        (&dump[..dump.len() - 3], &["dump"], 1, "cut off"),
        (
            &format!("0x{}", "0".repeat(121 << 20)),
            &["dump"],
            1,
            "line 1: the line is longer",
        ),
        (&dump, &["dump", "dump"], 2, "without other files"),
        (&dump, &["."], 2, "is a directory"),
        (&dump, &["dump", "--data", "."], 1, "choose an empty"),
    ] {
        let folder = with_dump(dump);
        let text = outputs_of(folder.path(), code, &[&["import"], files].concat());
        assert!(text.contains(why), "{text}");
        assert_eq!(file_names(folder.path()), ["dump"]);
    }
}

#[test]
fn missing_last_revisions_are_a_warning() {
    let dump = genuine_dump("head-tables");
    let folder = with_dump(&dump[..dump.find("0x0000000000000030").unwrap()]);
    let text = outputs_of(folder.path(), 0, "import dump");
    let warning = "ends at revision 47, but the metastorage was at revision 55";
    assert!(text.contains(warning), "{text}");
}

#[test]
#[ignore = "slow"]
fn imported_lease_interval_is_the_default_of_the_flag() {
    let folder = with_dump(&[renewal(1, 1000, 5000), renewal(2, 3000, 7000)].concat());
    json_of(folder.path(), 0, "import dump --data mine --json");
    for (flags, interval, tick) in [
        ("", 4000, 500),
        (" --model leasehold", 4000, 400),
        (" --lease-interval 9s", 9000, 500),
    ] {
        let command = format!("plan --data mine --sweep store-latency=1ms..2ms:2{flags}");
        let plan = json_of(folder.path(), 0, &format!("{command} --json"));
        assert_eq!(plan["settings"]["timings"]["lease_interval_ms"], interval);
        assert_eq!(plan["settings"]["timings"]["tick_ms"], tick);
    }
}

#[test]
fn configuration_of_a_dump_gives_settings_and_the_begin_of_outages() {
    let import = |unit: &str, skew: u64| {
        let settings = [
            ("replication.leaseExpirationInterval", 8000),
            ("replication.leaseAgreementAcceptanceTimeLimit", 9000),
            ("schemaSync.maxClockSkew", skew),
        ]
        .map(|(key, value)| {
            let value = [&[5][..], &value.to_le_bytes()].concat();
            line(1, 1, &format!("dst-cfg.ignite.{key}{unit}"), Some(&value))
        });
        let renewals = [renewal(2, 1000, 9000), renewal(3, 20_000, 27_000)];
        let folder = with_dump(&(settings.concat() + &renewals.concat()));
        let summary = json_of(folder.path(), 0, "import dump --json");
        assert_eq!(summary["lease_interval_ms"], 8000);
        let begin = json_of(folder.path(), 0, "outages --json")["outages"][0]["from_ms"].clone();
        let catalog = read_catalog(&cluster::open(&folder.path().join(DATA)))
            .unwrap()
            .unwrap();
        let chosen = &catalog.record().settings.chosen;
        assert_eq!(chosen["acceptance-limit"], "9s");
        json!([chosen.get("max-skew"), begin, summary["warnings"]])
    };
    assert_eq!(import("Millis", 100), json!(["100ms", 8900, 0]));
    assert_eq!(import("", 900), json!(["900ms", 8100, 0]));
    assert_eq!(import("Millis", u64::MAX), json!([null, 8500, 1]));
}

#[test]
fn history_may_have_gaps_slow_writes_clock_steps_and_tombstones() {
    let dump = [
        renewal(1 << 40, 1000, 9000),
        renewal((1 << 40) + 1, 5020, 13_000),
        renewal((1 << 40) + 20_000, 12_000, 17_000),
        renewal((1 << 40) + 20_001, 11_000, 21_000),
        line((1 << 40) + 20_002, 14_000, LEASES, None),
        line((1 << 40) + 20_003, 15_000, "other", None),
    ];
    let folder = with_dump(&dump.concat());
    let path = folder.path();
    let summary = json_of(path, 0, "import dump --json");
    assert_eq!(summary["lease_interval_ms"], 8000);
    // The clock step, and the empty last batch.
    assert_eq!(summary["warnings"], 2);
    let rows = &json_of(path, 0, "sizes --json")["rows"];
    let causes = ["none", "renewal", "renewal", "renewal", "remove"];
    assert_eq!(column(rows, "cause"), json!(causes));
    assert_eq!(
        column(rows, "time"),
        json!([1000, 5020, 12_000, 12_000, 14_000])
    );
    let last = json_of(path, 0, "leases --json");
    assert_eq!(
        (&last["leases"], &last["time"]),
        (&json!([]), &json!(15_000))
    );
    assert_eq!(json_of(path, 0, "verify --json")["batches"], 5);
}

#[test]
fn cluster_is_derived_from_last_batch_and_latest_assignments() {
    let mut leases = [
        lease("table/7/0", "n10", 1, 9000),
        lease("table/7/1", "n10", 3, 9000),
        lease("zone/9/0", "n10", 2, 9000),
    ];
    leases[0].proposed_candidate = Some("n3".into());
    let old = Some(&b"\x01\xef\xbe\x43\x02\x04old\x01"[..]);
    let new = Some(&b"\x01\xef\xbe\x43\x03\x04n10\x01\x03n2\x00"[..]);
    let dump = [
        line(1, 1, "assignments.stable.7_part_0", old),
        line(1, 1, "assignments.stable.7_part_1", old),
        line(1, 1, "assignments.stable.8_part_0", old),
        line(1, 1, "zone.assignments.stable.9_part_0", old),
        line(2, 4000, LEASES, Some(&batch(&leases))),
        line(3, 4001, "assignments.stable.7_part_0", None),
        line(3, 4001, "assignments.stable.7_part_1", Some(b"other")),
        line(3, 4001, "zone.assignments.stable.9_part_0", new),
    ];
    let folder = with_dump(&dump.concat());
    let text = leasehold(folder.path(), &["import", "dump"]).both_outputs();
    assert!(
        text.contains("line 7: the assignment of table/7/1"),
        "{text}"
    );
    let store = cluster::open(&folder.path().join(DATA));
    let catalog = read_catalog(&store).unwrap().unwrap();
    assert_eq!(json!(catalog.members().names()), json!(["n2", "n3", "n10"]));
    assert_eq!(
        (catalog.tables().last_id, catalog.record().replicas),
        (7, 1)
    );
    assert!(catalog.tables().iter().map(|table| table.1).eq([2, 1]));
    assert!(catalog.has_replica_on(leases[1].group, &leases[1].holder_name));
    let replica = |name: &str, is_voter| AssignedReplica {
        name: name.into(),
        is_voter,
    };
    let zone = Assignment {
        stable: [replica("n10", true), replica("n2", false)].into(),
        pending: [].into(),
    };
    assert_eq!(catalog.assignment(leases[2].group), zone);
    assert!(
        catalog
            .record()
            .settings
            .assumed
            .contains_key("lease-interval")
    );
}

#[test]
fn single_batches_are_just_renewed() {
    let folder = tempdir().unwrap();
    let path = folder.path();
    let formats = [Format::Naive, Format::CompactV1, Format::Columnar];
    for (format, expiration) in formats.into_iter().zip([10_000, 12_500, 12_500]) {
        let batch = LeaseBatch::from_leases(&[lease("table/1/0", "a", 1, expiration)]).unwrap();
        fs::write(path.join(format.name()), encode(format, &batch).unwrap()).unwrap();
    }
    let summary = json_of(path, 0, "import naive compact-v1 columnar --json");
    assert_eq!(summary["lease_interval_ms"], Value::Null);
    assert_eq!(summary["replicas"], 1);
    let rows = &json_of(path, 0, "sizes --json")["rows"];
    assert_eq!(column(rows, "time"), json!([5000, 7500, 7500]));
    assert_eq!(column(rows, "format"), json!(formats.map(Format::name)));
    assert_eq!(json_of(path, 0, "verify --json")["batches"], 3);
}

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn interrupted_import_leaves_no_store() {
    for signal in ["INT", "KILL"] {
        let folder = tempdir().unwrap();
        let path = folder.path();
        let mut import = BackgroundProcess::start(command(path, "import").stdin(Stdio::piped()));
        let mut input = import.child().stdin.take().unwrap();
        input
            .write_all(genuine_dump("head-tables").as_bytes())
            .unwrap();
        wait_until("the directory", || path.join(DATA).exists());
        if signal == "INT" {
            import.signal(signal);
            assert_eq!((import.wait(), file_names(path).len()), (130, 0));
        } else {
            import.kill();
            assert!(outputs_of(path, 1, "leases").contains("unfinished"));
        }
    }
}

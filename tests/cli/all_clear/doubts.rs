//! No command states the leases of a batch as facts if its bytes leave them open.

use std::fs;
use std::path::Path;

use leasehold_test_util::vectors::vectors;
use serde_json::Value;

use crate::support::command::{leasehold, stdout_of};
use crate::support::folders::folder;

const AMBIGUOUS: &str = "more than one way";
const CUT_OFF: &str = "cut off before its distribution zones";

/// A batch of Ignite whose bytes leave holders open.
fn ambiguous_batch() -> Vec<u8> {
    vectors().iter().find_map(|vector| vector.broken()).unwrap()
}

/// A batch of Ignite 3.1.0 with 24 leases, all of distribution zones.
fn batch_of_zones() -> Vec<u8> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    fs::read(root.join("tests/data/metastorage/3.1.0-driver.bin")).unwrap()
}

/// The header, the dictionary and the empty section for tables of [`batch_of_zones`].
fn cut_batch() -> Vec<u8> {
    batch_of_zones()[..12 + 22 + 52 + 1].to_vec()
}

fn dump_line(revision: u64, batch: &[u8]) -> String {
    let key = hex::encode_upper("placementdriver.leases");
    let batch = hex::encode_upper(batch);
    format!("0x{revision:016X}{key} ==> 0x{revision:012X}000001{batch}\n")
}

fn assert_says(path: &Path, code: i32, command: &str, part: &str) {
    let outcome = leasehold(path, command).expect_code(code);
    assert!(outcome.stderr.contains(part), "{command}: {outcome:?}");
    assert!(code == 0 || outcome.stdout.is_empty(), "{outcome:?}");
}

#[test]
fn each_reader_refuses_a_doubtful_batch_unless_it_is_lenient() {
    for (batch, doubt) in [(ambiguous_batch(), AMBIGUOUS), (cut_batch(), CUT_OFF)] {
        let folder = folder();
        let path = folder.path();
        fs::write(path.join("batch"), &batch).unwrap();
        fs::write(path.join("dump"), dump_line(1, &batch)).unwrap();
        for command in [
            "decode batch",
            "inspect batch",
            "compare batch --csv",
            "import batch --data of-batch",
            "import dump --data of-dump",
        ] {
            assert_says(path, 1, command, doubt);
            assert_says(path, 1, command, "--lenient");
            assert_says(path, 0, &format!("{command} --lenient"), doubt);
        }
    }
}

#[test]
fn directory_keeps_the_doubt_of_each_imported_batch() {
    let folder = folder();
    let path = folder.path();
    fs::write(path.join("open"), ambiguous_batch()).unwrap();
    fs::write(path.join("certain"), batch_of_zones()).unwrap();
    stdout_of(path, 0, "import open certain --lenient --data mine");
    let listing = stdout_of(path, 0, "leases --data mine --revision 1 --json");
    let listing: Value = serde_json::from_str(&listing).unwrap();
    assert!(listing["doubt"].as_str().unwrap().contains(AMBIGUOUS));
    let group = &listing["leases"][0]["lease"]["group"];
    let one = format!(
        "leases table/{}/{}",
        group["object_id"], group["partition_id"]
    );
    for command in ["decode", "inspect", "leases", &one] {
        assert_says(
            path,
            0,
            &format!("{command} --data mine --revision 1"),
            AMBIGUOUS,
        );
    }
    assert_says(
        path,
        1,
        "decode --data mine --revision 1 --strict",
        AMBIGUOUS,
    );
    stdout_of(path, 0, "sizes --data mine --by table --revision 1");
    for command in ["decode --strict", "inspect", "leases"] {
        leasehold(path, &format!("{command} --data mine"))
            .expect_code(0)
            .quiet_stdout();
    }
}

#[test]
fn line_of_a_dump_that_has_lost_its_zones_is_damaged() {
    // The tables of this batch use all its nodes and expirations, so only the previous line shows
    // that its zones are missing.
    let tables = vectors()[1].bytes(leasehold_format::Format::CompactV1TablesOnly);
    let dump = dump_line(1, &batch_of_zones()) + &dump_line(2, &tables.unwrap());
    let folder = folder();
    fs::write(folder.path().join("dump"), dump).unwrap();
    assert_says(folder.path(), 1, "import dump", CUT_OFF);
}

#[test]
fn file_that_has_lost_the_zones_of_the_previous_one_is_refused() {
    let tables = vectors()[1].bytes(leasehold_format::Format::CompactV1TablesOnly);
    let folder = folder();
    let path = folder.path();
    fs::write(path.join("zones"), batch_of_zones()).unwrap();
    fs::write(path.join("tables"), tables.unwrap()).unwrap();
    assert_says(path, 1, "import zones tables", CUT_OFF);
    assert_says(path, 0, "import zones tables --lenient", CUT_OFF);
    stdout_of(path, 0, "import tables zones --data upgraded");
}

//! `import --every` stores successive listings as the history of a cluster.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use leasehold::{Format, Lease, LeaseBatch, encode};
use leasehold_format::model::random::SplitMix64;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::command::{json_of, leasehold, stderr_of, stdout_of};
use crate::support::folders::file_names;
use crate::support::reports::assert_fits_80_columns;

/// Kafka 4.1 has printed these. Broker 3 is stopped after the first, and started after the third.
const KAFKA: [&str; 4] = [
    include_str!("../data/kafka/00.txt"),
    include_str!("../data/kafka/01.txt"),
    include_str!("../data/kafka/02.txt"),
    include_str!("../data/kafka/03.txt"),
];

/// Writes the listings into a new folder, and returns it with the command that imports them.
fn with_listings(listings: &[impl AsRef<[u8]>]) -> (TempDir, String) {
    let folder = tempfile::tempdir().unwrap();
    let mut import = "import".to_owned();
    for (index, listing) in listings.iter().enumerate() {
        let name = format!("{index:02}.txt");
        fs::write(folder.path().join(&name), listing).unwrap();
        import += &format!(" {name}");
    }
    (folder, import)
}

fn size_records(folder: &Path) -> Vec<Value> {
    let report = json_of(folder, 0, "sizes --json");
    report["rows"].as_array().unwrap().clone()
}

fn leases_at(folder: &Path, revision: &Value) -> Vec<Lease> {
    let lines = stdout_of(
        folder,
        0,
        &format!("decode --data leasehold-data --revision {revision}"),
    );
    let leases = lines
        .lines()
        .map(|line| serde_json::from_str(line).unwrap());
    leases.collect()
}

#[test]
fn restart_of_a_broker_shows_in_the_import_and_in_the_sizes() {
    let (folder, import) = with_listings(&KAFKA);
    let path = folder.path();
    let said = leasehold(path, &format!("{import} --every 10s")).quiet_stdout();
    assert_fits_80_columns(&said);
    for part in [
        "13 batches in 30s",
        "24 moved, 1 added, 1 removed",
        "01.txt   2026-03-20 09:46:50     12      0        1\n03.txt ",
        "The first listing has no `start` for 39 leases",
        "no lease has moved unseen",
    ] {
        assert!(said.contains(part), "{said}");
    }
    assert!(stdout_of(path, 0, "sizes").contains("no lease has moved unseen"));

    // The topic that has lost one leader is neither dropped nor created.
    let largest = stdout_of(path, 0, "sizes --largest 3");
    assert!(largest.contains("13 leases were changed."), "{largest}");
    assert!(
        largest.contains("13 leases were replaced or added."),
        "{largest}"
    );

    let first = leases_at(path, &json!(1));
    let run = stdout_of(path, 0, "run --for 20m --speed max --listen 127.0.0.1:0");
    for part in ["stored as deltas", "39 of 39", "no outage"] {
        assert!(run.contains(part), "{run}");
    }
    assert_eq!(leases_at(path, &json!(1)), first);
    assert!(stdout_of(path, 0, "verify").contains("no damage"));
}

#[test]
fn imported_renewals_cost_what_those_of_our_driver_do() {
    let (folder, import) = with_listings(&[KAFKA[0], KAFKA[0]]);
    let path = folder.path();
    stdout_of(path, 0, &format!("{import} --every 10m"));
    stdout_of(path, 0, "run --for 10m --speed max --listen 127.0.0.1:0");
    let records = size_records(path);
    let (imported, simulated) = (&records[40..240], &records[records.len() - 200..]);
    for (figure, tolerance) in [
        ("/stored_bytes", 0.03),
        ("/naive_bytes", 0.0),
        ("/formats/compact/bytes", 0.01),
        ("/formats/columnar/bytes", 0.01),
    ] {
        let [imported, simulated] = [imported, simulated].map(|records| {
            let values = records.iter().map(|record| record.pointer(figure).unwrap());
            values.map(|value| value.as_f64().unwrap()).sum::<f64>()
        });
        let error = (imported / simulated - 1.0).abs();
        assert!(error <= tolerance, "{figure}: {imported} and {simulated}");
    }
}

/// The holder of each partition, by table and partition. The name of a holder begins with those of
/// its partition, so that a stored lease shows which one it is.
type Cluster = BTreeMap<(u64, u64), Option<String>>;

fn change_randomly(cluster: &mut Cluster, random: &mut SplitMix64) {
    for _ in 0..random.below(12) {
        let (table, partition) = (random.below(5), 3 * random.below(4));
        let holder = format!("{table}-{partition}-{}", random.below(3));
        match random.below(10) {
            0 => cluster.retain(|(other, _), _| *other != table),
            1 => _ = cluster.remove(&(table, partition)),
            2 => _ = cluster.insert((table, partition), None),
            _ => _ = cluster.insert((table, partition), Some(holder)),
        }
    }
    cluster.insert((9, 0), Some("9-0-0".to_owned()));
}

fn shuffled_csv(cluster: &Cluster, random: &mut SplitMix64) -> String {
    let rows = cluster.iter().map(|((table, partition), holder)| {
        format!(
            "t{table},{partition},{}\n",
            holder.as_deref().unwrap_or("none")
        )
    });
    let mut rows: Vec<_> = rows.collect();
    rows.sort_by_cached_key(|_| random.next());
    format!("topic,partition,leader\n{}", rows.concat())
}

#[test]
fn stored_history_has_the_leases_of_each_listing() {
    for (seed, every_ms) in [(1, 5_000), (2, 6_000), (3, 1_000)] {
        let mut random = SplitMix64::new(seed);
        let mut cluster = Cluster::new();
        let (mut states, mut listings) = (Vec::new(), Vec::new());
        for index in 0..16 {
            change_randomly(&mut cluster, &mut random);
            if (6..9).contains(&index) {
                for holder in cluster.values_mut() {
                    *holder = None;
                }
            }
            listings.push(shuffled_csv(&cluster, &mut random));
            states.push(cluster.values().flatten().cloned().collect::<Vec<_>>());
        }
        let (folder, import) = with_listings(&listings);
        let path = folder.path();
        stdout_of(path, 0, &format!("{import} --every {every_ms}ms"));
        assert!(stdout_of(path, 0, "verify").contains("no damage"));

        let records = size_records(path);
        let time = |record: &Value| record["time"].as_u64().unwrap();
        let begin = time(&records[0]);
        let is_renewal = |record: &&Value| record["cause"].as_str().unwrap().contains("renewal");
        let renewals: Vec<_> = records.iter().filter(is_renewal).map(time).collect();
        let expected = (begin + 2_500..=begin + 15 * every_ms).step_by(2_500);
        assert_eq!(renewals, expected.collect::<Vec<_>>());

        let mut groups = BTreeMap::new();
        let mut starts = BTreeMap::new();
        for (index, holders) in (0..).zip(&states) {
            let now = begin + index * every_ms;
            let record = records.iter().rfind(|record| time(record) <= now).unwrap();
            let leases = leases_at(path, &record["revision"]);
            let mut stored: Vec<_> = leases.iter().map(|l| l.holder_name.to_string()).collect();
            stored.sort();
            let mut holders = holders.clone();
            holders.sort();
            assert_eq!(stored, holders, "seed {seed}, listing {index}");

            let mut new_starts = BTreeMap::new();
            for lease in &leases {
                let (partition, _) = lease.holder_name.rsplit_once('-').unwrap();
                let group = *groups.entry(partition.to_owned()).or_insert(lease.group);
                assert_eq!(lease.group, group, "seed {seed}, listing {index}");
                let start = lease.start.physical();
                if index > 0 {
                    assert_eq!(start, *starts.get(&lease.holder_name).unwrap_or(&now));
                }
                new_starts.insert(lease.holder_name.clone(), start);
                assert!((now + 2_500..=now + 5_000).contains(&lease.expiration.physical()));
            }
            starts = new_starts;
            let batch = LeaseBatch::from_leases(&leases).unwrap();
            assert_eq!(
                record["naive_bytes"],
                encode(Format::Naive, &batch).unwrap().len()
            );
        }
        let mut distinct: Vec<_> = groups.values().collect();
        distinct.sort();
        distinct.dedup();
        assert_eq!(distinct.len(), groups.len(), "seed {seed}");
    }
}

#[test]
fn only_a_table_without_any_row_counts_as_dropped() {
    let (folder, import) = with_listings(&[
        "a,0,n\na,1,n\nb,0,n\nc,0,n\nc,1,n\nc,2,n",
        "a,0,n\na,1,n\nb,0,none\nc,0,n\nc,1,n\nc,2,n",
        "b,0,n\nc,0,n\nc,1,n\nc,2,n",
        "d,0,n\nb,0,n\nc,0,n\nc,1,n\nc,2,m",
    ]);
    let report = json_of(folder.path(), 0, &format!("{import} --every 2.5s --json"));
    let listings = json!({"count": 4, "every_ms": 2_500, "last_revision": 4});
    assert_eq!(report["listings"], listings);
    assert_eq!(report["listing"]["left_out"]["without_holder"], 1);
    let time = &report["last_time"];
    let last = json!({"file": "03.txt", "time": time, "moved": 1, "added": 1, "removed": 0});
    assert_eq!(report["changes"][2], last);
    let records = size_records(folder.path());
    let changes = records
        .iter()
        .map(|record| [&record["changed"], &record["changed_for_tables"]]);
    let changes: Vec<_> = changes.collect();
    assert_eq!(json!(changes), json!([[0, 0], [1, 0], [3, 2], [2, 1]]));
}

#[test]
fn bad_listing_is_named_and_leaves_no_directory() {
    let cut_off = &KAFKA[2][..KAFKA[2].rfind("\tTopic:").unwrap()];
    for (bad, expected) in [
        (cut_off, "02.txt: line 39, it counts 3 partitions"),
        ("", "02.txt: it is empty"),
        ("[]", "02.txt: it is empty, or is no listing"),
    ] {
        let (folder, import) = with_listings(&[KAFKA[0], KAFKA[1], bad, KAFKA[3], "also bad"]);
        let error = stderr_of(folder.path(), 1, &format!("{import} --every 1m --data a/b"));
        assert!(error.contains(expected), "{error}");
        assert_eq!(file_names(folder.path()).len(), 5);
    }
}

#[test]
fn files_that_are_no_history_are_refused() {
    let (folder, _) = with_listings(&KAFKA);
    for (arguments, expected) in [
        ("00.txt 01.txt", "as in --every 1m"),
        ("1.txt 10.txt 2.txt --every 1m", "10.txt comes before 2.txt"),
        ("- - --every 1m", "standard input"),
    ] {
        let error = stderr_of(folder.path(), 2, &format!("import {arguments}"));
        assert!(error.contains(expected), "{error}");
        assert_eq!(file_names(folder.path()).len(), KAFKA.len());
    }
}

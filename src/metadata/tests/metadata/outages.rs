//! The outage detector, with batches and reports that the tests write by hand. Times are
//! milliseconds.

use std::collections::BTreeMap;

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, GroupKind, Incarnation, NodeId};
use leasehold_format::model::lease::{AppliedLeases, Lease, NodeReport};
use leasehold_format::model::time::ClusterTime;
use leasehold_format::model::topology::{Assignment, Assignments, Topology};
use leasehold_metadata::catalog::timings::Timings;
use leasehold_metadata::outages::OutageCause::{self, NodeLost, NodeStopped, StoreLostWrites};
use leasehold_metadata::outages::{
    DriverActivity, GroupState, Groups, OutageDetector, StoredOutages,
};

fn time_ms(ms: u64) -> ClusterTime {
    ClusterTime::from_millis(ms)
}

fn at(ms: u64) -> HybridTimestamp {
    HybridTimestamp::from_time(time_ms(ms))
}

fn node(number: u64) -> Incarnation {
    Incarnation {
        name: format!("node{number}").as_str().into(),
        id: NodeId::from_halves(1, number),
    }
}

fn group(table: i32) -> GroupId {
    GroupId::new(GroupKind::Table, table, 0).unwrap()
}

fn lease(table: i32, holder: u64, start: u64, expiration: u64) -> Lease {
    Lease::new(group(table), &node(holder), at(start), at(expiration))
}

/// An active driver with three nodes, and two tables of one partition.
struct Driver {
    detector: OutageDetector,
    assignments: Assignments,
    topology: Topology,
}

impl Driver {
    fn new() -> Self {
        let nodes = [1, 2, 3].map(node);
        let replicas = Assignment::stable(nodes.iter().map(|node| node.name.clone()));
        let topology = Topology::new(nodes);
        let mut detector = OutageDetector::new(Timings::default());
        detector.record_topology(&Topology::default(), &topology, time_ms(0));
        detector
            .evidence
            .record_state(DriverActivity::Working, time_ms(0));
        detector.activate(StoredOutages::default(), time_ms(0));
        Self {
            detector,
            assignments: (1..=2)
                .map(|table| (group(table), replicas.clone()))
                .collect(),
            topology,
        }
    }

    fn call(&mut self, call: impl FnOnce(&mut OutageDetector, Groups<'_>)) {
        let groups = Groups {
            assignments: &self.assignments,
            state: &|_| GroupState::Other,
        };
        call(&mut self.detector, groups);
    }

    fn tick(&mut self, now: u64) {
        self.call(|detector, groups| detector.update(time_ms(now), groups));
    }

    fn store(&mut self, now: u64, leases: &[Lease]) {
        let batch = LeaseBatch::from_leases(leases).unwrap();
        self.call(|detector, groups| detector.on_batch(&batch, time_ms(now), time_ms(now), groups));
    }

    /// From `written_at` until `until`, a node reports twice a second that it has the renewal of
    /// `written_at`.
    fn report(&mut self, sender: u64, written_at: u64, until: u64) {
        for now in (written_at..=until).step_by(500) {
            let report = NodeReport {
                node: node(sender).id,
                sent: at(now),
                last_driver_time: None,
                last_offer_time: None,
                leases: AppliedLeases {
                    batch_time: Some(at(written_at)),
                    expiration: Some(at(written_at + 5_000)),
                    held_until: None,
                },
                is_leaving: false,
                pause: None,
                done_until: None,
            };
            self.call(|detector, groups| detector.on_report(&report, time_ms(now), Some(groups)));
        }
    }

    fn change_topology(&mut self, now: u64, change: impl FnOnce(&mut Topology)) {
        let old = self.topology.clone();
        change(&mut self.topology);
        self.detector
            .record_topology(&old, &self.topology, time_ms(now));
    }

    /// The cause, the number of partitions, the start and the end of each outage.
    fn outages(mut self) -> Vec<(OutageCause, u64, u64, Option<u64>)> {
        let mut stored = BTreeMap::new();
        while let Some(write) = self.detector.log.next_write(time_ms(0)) {
            self.detector.log.on_stored(&write);
            for outage in write.records.iter().map(|record| &record.outage) {
                stored.insert(
                    outage.number,
                    (
                        outage.cause,
                        outage.partitions,
                        outage.from.millis(),
                        outage.to.map(ClusterTime::millis),
                    ),
                );
            }
        }
        stored.into_values().collect()
    }
}

#[test]
fn planned_stop_is_an_outage_only_if_the_reports_end_before_the_lease() {
    for (last_report, start) in [
        (12_000, Some(12_250)),
        (14_000, Some(14_250)),
        (14_500, Some(14_750)),
        (15_000, None),
    ] {
        let mut driver = Driver::new();
        driver.store(10_000, &[lease(1, 1, 1, 15_000)]);
        driver.change_topology(10_000, |topology| topology.set_leaving(node(1)));
        driver.report(1, 10_000, last_report.min(14_500));
        // The report from the end of the lease arrives after this tick.
        driver.tick(15_001);
        if last_report == 15_000 {
            driver.report(1, 10_000, last_report);
        }
        driver.store(15_600, &[lease(1, 2, 15_600, 20_600)]);
        let expected = start.map(|start| (NodeStopped, 1, start, Some(15_600)));
        assert_eq!(driver.outages(), expected.as_slice(), "{last_report}");
    }
}

#[test]
fn failover_to_a_failed_node_counts_no_time_twice() {
    let mut driver = Driver::new();
    driver.store(10_000, &[lease(1, 1, 1, 15_000)]);
    driver.report(1, 10_000, 11_000);
    driver.change_topology(12_000, |topology| topology.remove_node("node1"));
    driver.report(2, 10_000, 15_500);
    driver.store(16_500, &[lease(1, 2, 15_500, 21_500)]);
    driver.change_topology(16_600, |topology| topology.remove_node("node2"));
    driver.store(22_500, &[lease(1, 3, 22_500, 27_500)]);
    assert_eq!(
        driver.outages(),
        [
            (NodeLost, 1, 11_250, Some(16_500)),
            (NodeLost, 1, 16_500, Some(22_500))
        ]
    );
}

#[test]
fn leases_of_a_lost_takeover_end_at_the_next_batch() {
    let mut driver = Driver::new();
    let old = [lease(1, 1, 1, 15_000)];
    driver.store(10_000, &old);
    // Another driver renews the lease, and may have granted one for the second table.
    for written_at in [12_500, 15_000, 17_500] {
        driver.report(1, written_at, written_at + 2_000);
        driver.tick(written_at + 2_000);
    }
    driver.store(20_000, &old);
    driver.tick(20_500);
    // Only the reports suggest a loss, and they are no proof.
    assert_eq!(driver.outages(), [(OutageCause::Unknown, 2, 20_000, None)]);
}

#[test]
fn missing_batch_shows_lost_writes_and_an_empty_one_does_not() {
    for is_missing in [false, true] {
        let mut driver = Driver::new();
        driver.report(1, 10_000, 16_000);
        driver
            .detector
            .load(&LeaseBatch::default(), None, time_ms(16_000));
        if is_missing {
            driver.detector.record_missing_batch(time_ms(16_000));
        }
        driver.tick(16_500);
        let expected = is_missing.then_some((StoreLostWrites, 2, 15_000, None));
        assert_eq!(driver.outages(), expected.as_slice());
    }
}

#[test]
fn a_store_without_a_batch_has_lost_writes_only_if_a_node_knows_leases() {
    for (expiration, held_until, expected) in [
        (at(0), None, OutageCause::NoDriver),
        (at(0), Some(at(10_000)), StoreLostWrites),
        (at(15_000), None, StoreLostWrites),
    ] {
        let mut driver = Driver::new();
        let leases = AppliedLeases {
            batch_time: Some(at(10_000)),
            expiration: Some(expiration),
            held_until,
        };
        let detector = &mut driver.detector;
        detector
            .evidence
            .record_applied(node(1).id, &leases, time_ms(20_000));
        detector.load(&LeaseBatch::default(), None, time_ms(20_000));
        detector.record_missing_batch(time_ms(20_000));
        detector.record_inherited_outage(&driver.assignments, time_ms(20_000));
        driver.tick(20_500);
        let causes: Vec<_> = driver.outages().iter().map(|(cause, ..)| *cause).collect();
        assert_eq!(causes, [expected]);
    }
}

#[test]
fn late_report_of_held_leases_shows_lost_writes_until_a_lease_is_accepted() {
    for (has_accepted_lease, are_tables_new) in [(false, false), (true, false), (false, true)] {
        let mut driver = Driver::new();
        driver
            .detector
            .load(&LeaseBatch::default(), None, time_ms(0));
        driver.detector.record_missing_batch(time_ms(0));
        driver.store(1_000, &[]);
        if are_tables_new {
            let assignments = std::mem::take(&mut driver.assignments);
            driver.tick(1_500);
            driver.assignments = assignments;
        }
        if has_accepted_lease {
            driver.store(2_500, &[lease(1, 2, 2_500, 7_500)]);
        }
        let report = NodeReport {
            node: node(1).id,
            sent: at(3_000),
            last_driver_time: None,
            last_offer_time: None,
            leases: AppliedLeases {
                batch_time: Some(at(1_000)),
                expiration: Some(at(0)),
                held_until: Some(at(2_000)),
            },
            is_leaving: false,
            pause: None,
            done_until: None,
        };
        driver.call(|detector, groups| detector.on_report(&report, time_ms(3_000), Some(groups)));
        driver.tick(3_500);
        let is_outage = !has_accepted_lease && !are_tables_new;
        let expected = is_outage.then_some((StoreLostWrites, 2, 2_000, None));
        assert_eq!(driver.outages(), expected.as_slice());
    }
}

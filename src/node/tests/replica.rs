//! Tests a node's `Replica` on its own, with one group and without a driver: which offers it
//! accepts, declines or ignores, and under which stored leases it serves.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::time::Duration;

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::diff::{LeaseUpdate, diff};
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, Incarnation, NodeId, NodeName};
use leasehold_format::model::lease::{GrantDecision, Lease, LeaseGranted};
use leasehold_format::model::time::ClusterTime;
use leasehold_node::replica::{Input, Output, Replica};

const SKEW: Duration = Duration::from_millis(500);

fn ts(time_ms: u64) -> HybridTimestamp {
    HybridTimestamp::new(time_ms, 0).unwrap()
}

fn group() -> GroupId {
    "table/1/0".parse().unwrap()
}

fn incarnation() -> Incarnation {
    Incarnation {
        name: "node1".into(),
        id: NodeId::from_halves(1, 1),
    }
}

fn offer(start: u64, force: bool) -> LeaseGranted {
    LeaseGranted {
        group: group(),
        start: ts(start),
        expiration: ts(start + 120_000),
        predecessor_expiration: None,
        force,
        sent: ts(start),
    }
}

fn stored(revision: u64, holder: NodeId, start: u64, accepted: bool) -> LeaseUpdate {
    let lease = Lease {
        group: group(),
        holder_name: "node1".into(),
        holder_id: holder,
        start: ts(start),
        expiration: ts(start + 5_000),
        accepted,
        prolongable: true,
        proposed_candidate: None,
    };
    let batch = LeaseBatch::from_leases(&[lease]).unwrap();
    LeaseUpdate {
        revision,
        previous_revision: revision - 1,
        time: ts(start),
        changes: diff(&LeaseBatch::default(), &batch).into(),
        batch,
    }
}

fn step(replica: &mut Replica, time_ms: u64, input: Input) -> Vec<Output> {
    let mut out = Vec::new();
    replica.step(ClusterTime::from_millis(time_ms), input, &mut out);
    out
}

/// Gives the replica an offer when its clock shows `time_ms`, and returns its outputs. `leader`
/// names the group's raft leader, and the replica's own name is `node1`.
fn send_offer(
    replica: &mut Replica,
    time_ms: u64,
    offer: LeaseGranted,
    leader: Option<&str>,
) -> Vec<Output> {
    let leader = leader.map(NodeName::from);
    step(replica, time_ms, Input::Offered { offer, leader })
}

fn decision(outputs: &[Output]) -> Option<&GrantDecision> {
    outputs.iter().find_map(|output| match output {
        Output::Answer(answer) => Some(&answer.decision),
        _ => None,
    })
}

#[test]
fn leader_accepts_an_offer_after_it_has_caught_up() {
    let mut replica = Replica::new(incarnation(), SKEW);
    let out = send_offer(&mut replica, 1000, offer(1000, false), Some("node1"));
    assert_eq!(out, [Output::CatchUp(group(), ts(1000))]);
    let out = step(&mut replica, 1010, Input::CaughtUp(group(), ts(1000)));
    assert_eq!(decision(&out), Some(&GrantDecision::Accepted));
    let again = send_offer(&mut replica, 1500, offer(1000, false), Some("node1"));
    assert_eq!(
        decision(&again),
        Some(&GrantDecision::Accepted),
        "a repeated offer gets the same answer"
    );
}

#[test]
fn other_replica_redirects_to_the_leader_unless_the_offer_is_forced() {
    let mut replica = Replica::new(incarnation(), SKEW);
    let out = send_offer(&mut replica, 1000, offer(1000, false), Some("leader"));
    assert_eq!(
        decision(&out),
        Some(&GrantDecision::Redirect("leader".into()))
    );
    let out = send_offer(&mut replica, 1000, offer(1001, true), Some("leader"));
    assert_eq!(out, [Output::CatchUp(group(), ts(1001))]);
    let out = step(&mut replica, 1010, Input::CaughtUp(group(), ts(1001)));
    assert!(out.contains(&Output::TakeLeadership(group())));
    assert_eq!(decision(&out), Some(&GrantDecision::Accepted));
}

#[test]
fn offer_gets_no_answer_while_the_group_has_no_leader() {
    let mut replica = Replica::new(incarnation(), SKEW);
    assert_eq!(send_offer(&mut replica, 1000, offer(1000, false), None), []);
}

#[test]
fn acceptance_waits_until_the_previous_lease_has_expired_on_all_clocks() {
    let mut replica = Replica::new(incarnation(), SKEW);
    let mut with_predecessor = offer(1000, false);
    with_predecessor.predecessor_expiration = Some(ts(900));
    send_offer(&mut replica, 1000, with_predecessor, Some("node1"));
    let out = step(&mut replica, 1010, Input::CaughtUp(group(), ts(1000)));
    assert_eq!(
        out,
        [Output::Wait(group(), ts(1000), Duration::from_millis(391))]
    );
    let out = step(&mut replica, 1401, Input::CaughtUp(group(), ts(1000)));
    assert_eq!(decision(&out), Some(&GrantDecision::Accepted));
}

#[test]
fn replica_serves_only_with_a_stored_accepted_lease() {
    let mut replica = Replica::new(incarnation(), SKEW);
    send_offer(&mut replica, 1000, offer(1000, false), Some("node1"));
    step(&mut replica, 1010, Input::CaughtUp(group(), ts(1000)));
    assert!(!replica.serves(group(), ClusterTime::from_millis(1020)));
    replica.apply(&stored(1, incarnation().id, 1000, false));
    assert!(
        !replica.serves(group(), ClusterTime::from_millis(1030)),
        "stored but not accepted"
    );
    replica.apply(&stored(2, incarnation().id, 1000, true));
    assert!(replica.serves(group(), ClusterTime::from_millis(5999)));
    assert!(
        !replica.serves(group(), ClusterTime::from_millis(6000)),
        "expired on the node's clock"
    );
    replica.apply(&stored(1, incarnation().id, 1000, false));
    assert!(
        replica.serves(group(), ClusterTime::from_millis(1050)),
        "an older revision is ignored"
    );
}

#[test]
fn lease_of_an_earlier_incarnation_is_not_served() {
    let mut replica = Replica::new(incarnation(), SKEW);
    let former = NodeId::from_halves(1, 0);
    replica.apply(&stored(1, former, 1000, true));
    assert!(!replica.serves(group(), ClusterTime::from_millis(1010)));
}

#[test]
fn clock_that_steps_back_does_not_prolong_a_lease() {
    let mut replica = Replica::new(incarnation(), SKEW);
    replica.apply(&stored(1, incarnation().id, 1000, true));
    send_offer(&mut replica, 6000, offer(6000, false), Some("leader"));
    assert!(!replica.serves(group(), ClusterTime::from_millis(3000)));
}

#[test]
fn offers_older_than_a_known_lease_or_offer_are_ignored() {
    let mut replica = Replica::new(incarnation(), SKEW);
    replica.apply(&stored(1, incarnation().id, 1000, true));
    assert_eq!(
        send_offer(&mut replica, 1000, offer(999, false), Some("node1")),
        []
    );
    let late_duplicate = send_offer(&mut replica, 9000, offer(1000, true), Some("node1"));
    assert_eq!(late_duplicate, []);
    send_offer(&mut replica, 2000, offer(2000, false), Some("node1"));
    assert_eq!(
        send_offer(&mut replica, 2000, offer(1999, true), Some("node1")),
        []
    );
}

#[test]
fn offer_older_than_a_declined_one_is_ignored() {
    let mut replica = Replica::new(incarnation(), SKEW);
    let out = send_offer(&mut replica, 2000, offer(2000, false), Some("leader"));
    assert!(matches!(decision(&out), Some(GrantDecision::Redirect(_))));
    let late = send_offer(&mut replica, 2100, offer(1000, true), Some("leader"));
    assert_eq!(late, []);
}

#[test]
fn changes_since_a_missed_revision_are_found_by_comparison() {
    let mut replica = Replica::new(incarnation(), SKEW);
    let first = stored(1, incarnation().id, 1000, true);
    assert_eq!(*replica.apply(&first), *first.changes);
    let third = stored(3, incarnation().id, 2000, true);
    let changes = replica.apply(&third);
    assert_eq!(*changes, *diff(&first.batch, &third.batch));
    assert!(changes[0].old.is_some());
    assert!(replica.apply(&third).is_empty(), "not newer");
}

#[test]
fn expired_offer_and_offer_from_a_clock_beyond_the_skew_are_ignored() {
    let mut replica = Replica::new(incarnation(), SKEW);
    send_offer(&mut replica, 1000, offer(1000, false), Some("node1"));
    let late = step(&mut replica, 121_000, Input::CaughtUp(group(), ts(1000)));
    assert_eq!(decision(&late), None);
    let mut replica = Replica::new(incarnation(), SKEW);
    assert_eq!(
        send_offer(&mut replica, 1000, offer(1501, false), Some("node1")),
        []
    );
}

#[test]
fn only_a_served_lease_can_be_resigned() {
    let mut replica = Replica::new(incarnation(), SKEW);
    let resign = || Input::Resign(group(), Some("candidate".into()));
    assert_eq!(step(&mut replica, 1000, resign()), []);
    replica.apply(&stored(1, incarnation().id, 1000, true));
    let out = step(&mut replica, 1010, resign());
    assert!(matches!(&out[..], [Output::Stop(stop)] if stop.holder == incarnation().id));
}

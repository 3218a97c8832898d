//! Says why leases are not renewed, so that `leasehold sizes` can explain a large batch later.
//! Nothing here affects a lease: `leases.rs` and `renewal.rs` make those decisions.

use std::collections::BTreeMap;

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::ids::Incarnation;
use leasehold_format::model::row::Row;
use leasehold_metadata::records::facts::{BatchFacts, EndReason};

use crate::renewal::RenewalPlan;
use crate::roster::{Roster, is_candidate};

/// Finds the reasons for the leases that one batch does not renew.
pub(crate) struct EndReasons<'a> {
    batch: &'a LeaseBatch,
    roster: &'a Roster,
    /// The reason for a denied lease whose holder is well.
    for_denied: EndReason,
    /// What is wrong with the holders that have been looked up so far, by their index in the
    /// batch.
    by_holder: BTreeMap<u32, Option<EndReason>>,
}

impl<'a> EndReasons<'a> {
    /// `batch` is the result of `plan`, and `previous` has the facts of the batch before it.
    pub(crate) fn new(
        batch: &'a LeaseBatch,
        roster: &'a Roster,
        plan: &RenewalPlan,
        previous: &BatchFacts,
    ) -> Self {
        // A denied lease does not say who has asked for that, so only the batch that denies it can
        // tell. The batches after it repeat that reason.
        let requested = plan.stopped.len() as u32;
        let for_denied = match previous.ending.as_ref().map(|ending| ending.reason) {
            _ if plan.cause.denied > 2 * requested => EndReason::Balancing,
            _ if requested > 0 => EndReason::Released,
            Some(reason @ (EndReason::Balancing | EndReason::Released)) => reason,
            _ => EndReason::Unknown,
        };
        Self {
            batch,
            roster,
            for_denied,
            by_holder: BTreeMap::new(),
        }
    }

    /// Why this lease of the batch was not renewed.
    pub(crate) fn of(&mut self, row: &Row) -> EndReason {
        let roster = self.roster;
        let (id, name) = self.batch.dictionary().node(row.holder());
        let of_holder = self.by_holder.entry(row.holder()).or_insert_with(|| {
            let name = name.clone();
            problem_of(&Incarnation { name, id }, roster)
        });
        if let Some(reason) = *of_holder {
            return reason;
        }
        match roster.assignments.get(&row.group()) {
            None => EndReason::TableDropped,
            Some(replicas) if !is_candidate(name, replicas, &roster.topology) => {
                EndReason::ReplicaMoved
            }
            Some(_) if !row.is_prolongable() => self.for_denied,
            Some(_) => EndReason::Unknown,
        }
    }
}

/// Why a node can't keep any of its leases. `None` if it can.
fn problem_of(node: &Incarnation, roster: &Roster) -> Option<EndReason> {
    if roster.up.is_leaving(node) {
        Some(EndReason::Stopping)
    } else if roster.up.id_of(&node.name).is_none() {
        Some(EndReason::Down)
    } else if !roster.up.is_alive(node.id) {
        Some(EndReason::Restarted)
    } else if roster.health.has_wrong_clock(node.id) {
        Some(EndReason::WrongClock)
    } else if roster.health.is_stalled(node.id) {
        Some(EndReason::Stalled)
    } else if roster.draining.contains(&node.name) {
        Some(EndReason::Draining)
    } else {
        None
    }
}

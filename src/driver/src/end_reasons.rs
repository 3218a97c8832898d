//! Says why leases are not renewed, so that `leasehold sizes` can explain a large batch later.
//! Nothing here affects a lease: `leases.rs` and `renewal.rs` make those decisions.

use std::collections::BTreeMap;

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::ids::Incarnation;
use leasehold_format::model::lease::LeaseId;
use leasehold_format::model::row::Row;
use leasehold_injected_bugs::inject;
use leasehold_metadata::records::facts::EndReason;

use crate::renewal::RenewalPlan;
use crate::roster::{Roster, is_candidate};

/// Finds the reasons for the leases that a batch does not renew.
#[derive(Debug, Default)]
pub(crate) struct EndReasons {
    /// Why this driver has denied leases. The lease itself does not say who has asked for that.
    denied: GroupMap<(LeaseId, EndReason)>,
}

impl EndReasons {
    /// Remembers the reasons for the leases that a batch denies.
    pub(crate) fn add_denials(&mut self, plan: &RenewalPlan) {
        for &(lease, reason) in &plan.denials {
            self.denied.insert(lease.group, (lease, reason));
        }
    }

    /// Returns a function that says why a lease of `batch` was not renewed.
    pub(crate) fn in_batch<'a>(
        &'a self,
        batch: &'a LeaseBatch,
        roster: &'a Roster,
    ) -> impl FnMut(&Row) -> EndReason + 'a {
        let mut by_holder = BTreeMap::new();
        move |row| {
            let (id, name) = batch.dictionary().node(row.holder());
            let of_holder = by_holder.entry(row.holder()).or_insert_with(|| {
                let name = name.clone();
                problem_of(&Incarnation { name, id }, roster)
            });
            if let Some(reason) = *of_holder {
                return reason;
            }
            let denial = self.denied.get(&row.group());
            match roster.assignments.get(&row.group()) {
                None => EndReason::TableDropped,
                Some(replicas) if !is_candidate(name, replicas, &roster.topology) => {
                    EndReason::ReplicaMoved
                }
                Some(_) => match denial {
                    Some(&(lease, reason)) if lease == row.id() && !row.is_prolongable() => reason,
                    _ => EndReason::Unknown,
                },
            }
        }
    }
}

/// Why a node can't keep any of its leases. `None` if it can.
fn problem_of(node: &Incarnation, roster: &Roster) -> Option<EndReason> {
    if roster.up.is_leaving(node) {
        Some(EndReason::Stopping)
    } else if roster.up.id_of(&node.name).is_none() {
        inject!(DownCalledRestarted, return Some(EndReason::Restarted));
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

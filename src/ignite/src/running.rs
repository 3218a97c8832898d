//! [`RunningCluster`]: a cluster as Ignite's REST API shows it.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupKind, Incarnation, NodeId, NodeName};
use leasehold_format::model::lease::Lease;
use leasehold_format::model::topology::Assignments;
use leasehold_metadata::catalog::ignite::IgniteCluster;
use uuid::Uuid;

use crate::configuration::LeaseSettings;

/// A cluster whose nodes are all up.
pub(crate) struct RunningCluster {
    pub id: Uuid,
    pub nodes: BTreeMap<NodeName, NodeId>,
    /// Replicas are sorted by name. The API shows no ids of zones: they are numbered in the order
    /// of their names.
    pub assignments: Assignments,
    pub ignite: IgniteCluster,
    pub settings: LeaseSettings,
    /// For how long the metastorage keeps its history, if that is configured.
    pub retain: Option<Duration>,
}

impl RunningCluster {
    /// The median time until a dead node leaves the topology.
    pub(crate) fn detection(&self) -> Duration {
        self.ignite.timers.detection(self.nodes.len() as u32)
    }

    /// Leases that start at `time`. Each goes to the replica with the fewest leases of its zone or
    /// table.
    pub(crate) fn assume_leases(&self, time: HybridTimestamp) -> Vec<Lease> {
        let expiration = time.plus(self.settings.timings(None).lease_interval);
        let mut of_object = BTreeMap::<_, u64>::new();
        let mut total = BTreeMap::<_, u64>::new();
        let leases = self.assignments.iter().filter_map(|(group, assignment)| {
            if group.partition() == 0 {
                of_object.clear();
            }
            let names = assignment.stable.iter().map(|replica| &replica.name);
            let name = names.min_by_key(|name| (of_object.get(name), total.get(name)))?;
            *of_object.entry(name).or_default() += 1;
            *total.entry(name).or_default() += 1;
            let (name, id) = (name.clone(), *self.nodes.get(name)?);
            Some(Lease::new(
                *group,
                &Incarnation { name, id },
                time,
                expiration,
            ))
        });
        leases.collect()
    }

    /// Names the zones of a dump. Returns a warning if the cluster has changed since, and fails for
    /// another cluster.
    pub(crate) fn match_dump(
        &mut self,
        id: Option<Uuid>,
        leases: &LeaseBatch,
        assignments: &Assignments,
    ) -> Result<Option<String>, String> {
        let difference = self.match_zones(assignments);
        let mut holders = leases.leases().map(|lease| lease.holder_name);
        let unknown = holders.find(|name| !self.nodes.contains_key(*name));
        let difference = unknown
            .map(|name| format!("its node {name} is not in the cluster"))
            .or(difference);
        let why = match (id, difference) {
            (Some(id), _) if id != self.id => format!("it has the id {id}, not {}", self.id),
            (None, Some(why)) => format!("it has no id, and {why}"),
            (_, None) => return Ok(None),
            (Some(_), Some(why)) => {
                return Ok(Some(format!(
                    "the dump is stale: {why}. Forecasts have the partitions and replicas of the dump: \
                     for the present ones, import without it"
                )));
            }
        };
        Err(format!(
            "the dump is not of the cluster of --ignite: {why}. Import only one of them"
        ))
    }

    /// Gives the zone names the ids of a dump. A zone keeps its name only if exactly one zone of
    /// the cluster and one of the dump have its replicas. Returns the first difference between
    /// both.
    fn match_zones(&mut self, dump: &Assignments) -> Option<String> {
        let mut names = std::mem::take(&mut self.ignite.zone_names);
        let mut dumped = by_replicas(dump);
        let mut difference = None;
        for (replicas, objects) in by_replicas(&self.assignments) {
            match (
                &objects[..],
                &dumped.remove(&replicas).unwrap_or_default()[..],
            ) {
                ([(GroupKind::Zone, number)], [(GroupKind::Zone, id)]) => {
                    self.ignite
                        .zone_names
                        .extend(names.remove(number).map(|name| (*id, name)));
                }
                ([.., (kind, id)], found) if found.len() != objects.len() => {
                    let name = names.remove(id).unwrap_or_else(|| id.to_string());
                    difference.get_or_insert(format!(
                        "it differs in {kind} {name}, or in one with the same replicas"
                    ));
                }
                _ => {}
            }
        }
        let dropped = dumped.into_values().flatten().next();
        difference.or(dropped.map(|(kind, id)| format!("its {kind} {id} is not in the cluster")))
    }
}

/// The partition and the node of each replica of a zone or table.
type Replicas<'a> = Vec<(u32, &'a NodeName)>;

fn by_replicas(assignments: &Assignments) -> BTreeMap<Replicas<'_>, Vec<(GroupKind, i32)>> {
    let mut objects = BTreeMap::<_, Replicas<'_>>::new();
    for (group, assignment) in assignments.iter() {
        let replicas = objects.entry((group.kind(), group.object())).or_default();
        replicas.extend(
            assignment
                .stable
                .iter()
                .map(|replica| (group.partition(), &replica.name)),
        );
    }
    let mut found = BTreeMap::<_, Vec<_>>::new();
    for (object, replicas) in objects {
        found.entry(replicas).or_default().push(object);
    }
    found
}

//! A running cluster as Ignite's REST API shows it: with nodes, replicas and settings, but without
//! leases and without the ids of zones. The importer either makes up leases for a
//! [`RunningCluster`], or matches it with a dump that has the real ones.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_embed::clock::wall_clock;
use leasehold_format::codec::{self, Format};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupKind, Incarnation, NodeId, NodeName};
use leasehold_format::model::lease::Lease;
use leasehold_format::model::random::SplitMix64;
use leasehold_format::model::time::DurationExt;
use leasehold_format::model::topology::Assignments;
use leasehold_metadata::catalog::assumed_ages::AssumedAges;
use leasehold_metadata::catalog::ignite::IgniteCluster;
use uuid::Uuid;

use crate::error::ImportError;
use crate::ignite::configuration::LeaseSettings;
use crate::writer::Writer;

/// A cluster whose nodes are all up.
pub(crate) struct RunningCluster {
    pub id: Uuid,
    pub nodes: BTreeMap<NodeName, NodeId>,
    /// The replicas of each partition, sorted by name. The API does not show the ids of zones, so
    /// the zones are numbered in the order of their names.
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

    /// Stores a batch of made-up leases. This is for an import without a dump, because the REST API
    /// does not show the real leases.
    pub(crate) fn write_assumed_batch(
        &mut self,
        writer: &mut Writer<'_>,
        max_age: Duration,
    ) -> Result<AssumedAges, ImportError> {
        let time = HybridTimestamp::new(wall_clock().to_cluster_time().millis(), 0)
            .map_err(|error| writer.error(error))?;
        let batch = LeaseBatch::from_leases(&self.assume_leases(time, max_age))
            .map_err(|error| writer.error(error))?;
        let payload =
            codec::encode(Format::CompactV1, &batch).map_err(|error| writer.error(error))?;
        let decoded = codec::decode(&payload).map_err(|error| writer.error(error))?;
        self.ignite.has_assumed_holders = true;
        writer.revision += 1;
        writer.add_batch(time, &payload, decoded)?;
        let leases = batch.len() as u64;
        Ok(AssumedAges { leases, max_age })
    }

    /// Makes up a lease for each partition, which has a random age of up to `max_age` at `time`.
    /// Each goes to the replica that has the fewest leases of that zone or table so far.
    fn assume_leases(&self, time: HybridTimestamp, max_age: Duration) -> Vec<Lease> {
        let mut random = SplitMix64::new(0);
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
            let age = Duration::from_millis(random.below(max_age.millis().saturating_add(1)));
            let start = HybridTimestamp::from_time(time.time() - age);
            let holder = Incarnation { name, id };
            Some(Lease::new(*group, &holder, start, expiration))
        });
        leases.collect()
    }

    /// Compares this cluster with the id, the leases and the replicas of a dump, and finds the
    /// names of the dump's zones. Returns a warning if the cluster has changed since the dump, and
    /// an error if the dump seems to be of another cluster.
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

    /// Matches the zones of the REST API, which have only names, with those of a dump, which have
    /// only ids. Two zones match if they have the same replicas and no other zone has these
    /// replicas. The names without a match are dropped.
    ///
    /// Returns a description of the first difference between the cluster and the dump, if there is
    /// one.
    fn match_zones(&mut self, dump: &Assignments) -> Option<String> {
        let mut names = std::mem::take(&mut self.ignite.zone_names);
        let mut dumped = by_replicas(dump);
        let mut difference = None;
        for (replicas, objects) in by_replicas(&self.assignments) {
            let found = dumped.remove(&replicas).unwrap_or_default();
            match (&objects[..], &found[..]) {
                ([(GroupKind::Zone, number)], [(GroupKind::Zone, id)]) => {
                    if let Some(name) = names.remove(number) {
                        self.ignite.zone_names.insert(*id, name);
                    }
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
        for replica in assignment.stable.iter() {
            replicas.push((group.partition(), &replica.name));
        }
    }
    let mut found = BTreeMap::<_, Vec<_>>::new();
    for (object, replicas) in objects {
        found.entry(replicas).or_default().push(object);
    }
    found
}

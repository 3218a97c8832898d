//! [`ServingCheck`]: checks which nodes serve each group, at true time.
//!
//! An event of one node changes only what that node serves. So in a large cluster that node is asked first, and the others
//! only about the groups that it serves.

use std::mem;

use crate::cluster::Cluster;
use crate::cluster::context::MICROS_PER_MILLI;
use crate::cluster::event::Event;
use crate::cluster::scenario::{Action, Process};
use crate::metastorage::store::Revision;
use crate::model::batch::LeaseBatch;
use crate::model::diff::{LeaseChanges, LeaseUpdate};
use crate::model::group_map::{GroupMap, GroupSet};
use crate::model::hlc::HybridTimestamp;
use crate::model::ids::{GroupId, NodeId};
use crate::model::sorted::SortedMap;
use crate::placement::replica::{self, Replica};
use crate::placement::tracker::route;
use crate::sim::check::violation::{
    CheckCounts, CheckResult, Invariant, MAX_EXHAUSTIVE_LEASES, check_failed, describe_lease,
};
use crate::sim::transcript::{format_clock, format_time, short_id};

/// Number of groups in each sample.
const GROUPS_PER_SAMPLE: usize = 3;

/// Up to this number of nodes, each check asks all of them.
const MAX_EXHAUSTIVE_NODES: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct ServingCheck {
    node_views: SortedMap<usize, NodeView>,
    /// All groups that have ever had a lease.
    groups: GroupSet,
    /// The last changes and the last batch whose groups were added to `groups`. Many nodes receive the same ones.
    added_changes: LeaseChanges,
    added_batch: LeaseBatch,
    scope: Scope,
    /// The node that the current event is for, if it concerns no other.
    node: Option<usize>,
    /// Last group of the previous sample.
    last_sampled: Option<GroupId>,
    /// For each group, the latest start of a lease under which it was served.
    tokens: GroupMap<HybridTimestamp>,
}

/// The latest batch that a node has received.
#[derive(Debug, Default)]
struct NodeView {
    id: Option<NodeId>,
    revision: Revision,
    batch: LeaseBatch,
}

/// What to check after the current event.
#[derive(Debug, Default)]
enum Scope {
    #[default]
    Nothing,
    Groups(Vec<GroupId>),
    Changes(LeaseChanges),
    All,
}

impl ServingCheck {
    pub fn before_event(&mut self, cluster: &Cluster, event: &Event) {
        self.node = None;
        self.scope = match event {
            Event::Node { index, inputs, .. } => {
                self.node = Some(*index);
                Scope::Groups(inputs.iter().flat_map(replica::Input::groups).collect())
            }
            // A clock that steps or drifts may change which nodes serve.
            Event::Operation(index) => {
                let operation = cluster.scenario().operations.get(*index);
                match operation.map(|operation| operation.action) {
                    Some(Action::StepClock | Action::DriftClock) => Scope::All,
                    _ => Scope::Groups(self.next_sample()),
                }
            }
            Event::Heal => Scope::All,
            Event::SafeTime => Scope::Groups(self.next_sample()),
            _ => Scope::Nothing,
        };
        if self.groups.len() <= MAX_EXHAUSTIVE_LEASES && !matches!(self.scope, Scope::Nothing) {
            self.scope = Scope::All;
        }
    }

    /// Updates the view of a node that has applied a batch.
    pub fn on_applied(
        &mut self,
        cluster: &Cluster,
        index: usize,
        id: NodeId,
        update: &LeaseUpdate,
    ) {
        let view = self.node_views.get_or_default(index);
        if view.id != Some(id) {
            *view = NodeView {
                id: Some(id),
                ..NodeView::default()
            };
        }

        let is_next = update.previous_revision == view.revision;
        // If the leases had expired on the node's clock, all of them may become valid again.
        let physical = cluster.now() / MICROS_PER_MILLI + cluster.scenario().clock_bound_ms();
        let common = view.batch.common_expiration();
        let had_expired = common.physical() <= physical && !view.batch.is_empty();
        view.revision = update.revision;
        view.batch = update.batch.clone();
        if !update.changes.is_empty() && !update.changes.is_shared_with(&self.added_changes) {
            self.groups.extend(update.changed_groups());
            self.added_changes = update.changes.clone();
        }
        if (!is_next || had_expired) && !update.batch.shares_rows_with(&self.added_batch) {
            (self.groups).extend(update.batch.rows().iter().map(|row| row.group()));
            self.added_batch = update.batch.clone();
        }
        let is_only_change = matches!(self.scope, Scope::Nothing);
        self.node = Some(index).filter(|_| is_only_change || self.node == Some(index));
        self.scope = match is_only_change
            && is_next
            && !had_expired
            && self.groups.len() > MAX_EXHAUSTIVE_LEASES
        {
            true => Scope::Changes(update.changes.clone()),
            false => Scope::All,
        };
    }

    /// Checks the groups that the last event concerned.
    pub fn check(&mut self, cluster: &Cluster, counts: &CheckCounts) -> CheckResult {
        let scope = mem::take(&mut self.scope);
        let groups: &mut dyn Iterator<Item = GroupId> = match &scope {
            Scope::Nothing => return Ok(()),
            Scope::Groups(groups) => &mut groups.iter().copied(),
            Scope::Changes(changes) => &mut changes.iter().filter_map(|it| it.group()),
            Scope::All => &mut self.groups.iter().copied(),
        };
        let node = (self.node).filter(|_| cluster.nodes().len() > MAX_EXHAUSTIVE_NODES);
        let groups: Vec<_> = match node.and_then(|index| cluster.nodes().get(index)) {
            None => groups.collect(),
            Some(node) => {
                let replica = node.replica(cluster.now());
                groups
                    .filter(|group| {
                        replica.is_some_and(|(it, physical)| it.serves(*group, physical))
                    })
                    .collect()
            }
        };
        if groups.is_empty() {
            return Ok(());
        }
        let mut tokens = mem::take(&mut self.tokens);
        let result = self.check_groups(cluster, &groups, &mut tokens, counts);
        self.tokens = tokens;
        result
    }

    /// A few groups that no event concerns, others each time.
    fn next_sample(&mut self) -> Vec<GroupId> {
        let groups: &mut dyn Iterator<Item = GroupId> = match self.last_sampled {
            Some(last) => &mut self.groups.iter_from(last).filter(move |it| *it != last),
            None => &mut self.groups.iter().copied(),
        };
        let sample: Vec<_> = groups.take(GROUPS_PER_SAMPLE).collect();
        self.last_sampled = sample.last().copied();
        sample
    }

    fn check_groups(
        &self,
        cluster: &Cluster,
        groups: &[GroupId],
        tokens: &mut GroupMap<HybridTimestamp>,
        counts: &CheckCounts,
    ) -> CheckResult {
        let now = cluster.now();
        let nodes = cluster.nodes().iter().enumerate();
        let nodes: Vec<_> = nodes
            .filter_map(|(index, node)| {
                let (replica, physical) = node.replica(now)?;
                Some((index, physical, replica))
            })
            .collect();
        for group in groups {
            let mut server: Option<(usize, u64)> = None;
            for (index, physical, replica) in &nodes {
                if !replica.serves(*group, *physical) {
                    continue;
                }
                counts.count(Invariant::OneServer);
                counts.count(Invariant::RightToServe);
                self.check_right(cluster, *index, *group, *physical, replica.incarnation().id)?;
                check_start_and_route(replica, *group, *physical, counts)?;
                if let Some((other, other_physical)) = server.replace((*index, *physical)) {
                    let describe = |index, physical| {
                        let clock = format_clock(physical);
                        format!(
                            "{} serves it at {clock} on its clock",
                            cluster.name_of(Process::Node(index))
                        )
                    };
                    return check_failed(
                        Invariant::OneServer,
                        Some(*group),
                        describe(other, other_physical),
                        describe(*index, *physical),
                    );
                }
            }
            let Some((index, _)) = server else { continue };
            let replica = cluster.nodes().get(index).and_then(|it| it.replica(now));
            let Some(start) = replica.and_then(|(it, _)| Some(it.batch().get(*group)?.start()))
            else {
                continue;
            };
            let latest = tokens.get_or_insert_with(*group, || start);
            if start != *latest {
                counts.count(Invariant::TokensGrow);
            }
            if start < *latest {
                return check_failed(
                    Invariant::TokensGrow,
                    Some(*group),
                    format!(
                        "the group was served under the lease from {}",
                        format_time(*latest)
                    ),
                    format!(
                        "{} serves it under the lease from {}",
                        cluster.name_of(Process::Node(index)),
                        format_time(start)
                    ),
                );
            }
            *latest = start;
        }
        Ok(())
    }

    /// Checks that a node that serves a group has received a valid lease for it.
    fn check_right(
        &self,
        cluster: &Cluster,
        index: usize,
        group: GroupId,
        physical: u64,
        id: NodeId,
    ) -> CheckResult {
        let view = self
            .node_views
            .get(&index)
            .filter(|view| view.id == Some(id));
        let row = view.and_then(|view| Some((&view.batch, view.batch.get(group)?)));
        let now = HybridTimestamp::new(physical, 0).unwrap_or(HybridTimestamp::MIN);
        let is_valid = row.is_some_and(|(batch, row)| {
            let (holder, _) = batch.dictionary().node(row.holder());
            row.is_accepted() && holder == id && now < row.expiration(batch.common_expiration())
        });
        if is_valid {
            return Ok(());
        }
        let lease = row.map(|(batch, row)| batch.lease(row));
        check_failed(
            Invariant::RightToServe,
            Some(group),
            format!(
                "the latest revision that {} received is {}, which contains {}",
                cluster.name_of(Process::Node(index)),
                view.map_or(0, |view| view.revision),
                describe_lease(lease.as_ref())
            ),
            format!(
                "the node serves the group with id {} at {} on its clock",
                short_id(id),
                format_clock(physical)
            ),
        )
    }
}

/// Checks that the clock of a node that serves a group has reached the lease's start, and that requests find the node.
fn check_start_and_route(
    replica: &Replica,
    group: GroupId,
    physical: u64,
    counts: &CheckCounts,
) -> CheckResult {
    let (batch, name, time) = (
        replica.batch(),
        &replica.incarnation().name,
        replica.time(physical),
    );
    let fail = |invariant, first| {
        let second = format!(
            "{name} serves the group at {} on its clock",
            format_time(time)
        );
        check_failed(invariant, Some(group), first, second)
    };
    if let Some(row) = batch.get(group).filter(|row| row.start() > time) {
        return fail(
            Invariant::RightToServe,
            format!("its lease starts at {}", format_time(row.start())),
        );
    }
    counts.count(Invariant::Routed);
    match route(batch, group, time) {
        Some(node) if node == name => Ok(()),
        node => fail(
            Invariant::Routed,
            format!("the look-up names {}", node.map_or("no node", |it| it)),
        ),
    }
}

/// Checks a node that has just become done with the leases that expire until a time.
pub(crate) fn check_done(
    cluster: &Cluster,
    index: usize,
    until: HybridTimestamp,
    counts: &CheckCounts,
) -> CheckResult {
    let Some((replica, _)) = cluster
        .nodes()
        .get(index)
        .and_then(|it| it.replica(cluster.now()))
    else {
        return Ok(());
    };
    counts.count(Invariant::FinalDone);
    let batch = replica.batch();
    let is_covered = |group: &GroupId| {
        batch
            .get(*group)
            .is_some_and(|row| row.expiration(batch.common_expiration()) <= until)
    };
    let group = replica.running_requests().find(is_covered);
    let second = match group {
        Some(_) => "a request runs under such a lease",
        None if replica.time(0) < until => "its clock shows less if the machine's clock steps back",
        None => return Ok(()),
    };
    let name = &replica.incarnation().name;
    let first = format!(
        "{name} was done with the leases that expire until {}",
        format_time(until)
    );
    check_failed(Invariant::FinalDone, group, first, second)
}

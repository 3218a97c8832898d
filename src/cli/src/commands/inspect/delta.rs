//! [`DeltaReport`]: lists the changes of a delta, with the names of their partitions and nodes.

use leasehold_format::codec::delta::{DeltaFrame, DeltaLease, DeltaLog};
use leasehold_format::model::ids::GroupId;

use crate::output::{CommandError, Context};

/// The contents of a delta frame.
pub(super) struct DeltaReport {
    pub delta: DeltaFrame,
    pub bytes: usize,
    pub changes: Vec<Change>,
}

pub(super) struct Change {
    pub kind: &'static str,
    /// The index of the lease in the previous batch. `None` for an added lease.
    pub position: Option<u32>,
    /// The partition of the lease. A delta identifies a removed or replaced lease only by its
    /// index, so for those this is `None` unless the previous batch is available.
    pub group: Option<GroupId>,
    /// The new lease. `None` for a removed one.
    pub lease: Option<DeltaLease>,
    pub holder: Option<String>,
    pub candidate: Option<String>,
}

impl DeltaReport {
    /// Decodes a frame. `previous` has the leases that the delta applies to. With it, the report
    /// has the names of groups and nodes, and a delta that does not apply is an error.
    pub(super) fn new(
        name: &str,
        bytes: &[u8],
        previous: Option<&DeltaLog>,
    ) -> Result<Self, CommandError> {
        let delta = DeltaFrame::read(bytes).context(name)?;
        let applied = previous.map(|log| log.apply(bytes));
        let applied = applied.transpose().context(name)?;
        let before = previous.map(|log| log.batch().rows());
        let group = |position: u32| Some(before?.get(position as usize)?.group());
        let after = applied.as_ref().map(|(log, _)| log.batch().dictionary());
        let name = |index: u32| match after {
            None => Some(format!("name {index}")),
            Some(dictionary) => Some(dictionary.names().get(index as usize)?.to_string()),
        };
        let holder = |index: u32| match after {
            None => Some(format!("node {index}")),
            Some(dictionary) => name(dictionary.nodes().get(index as usize)?.name),
        };
        let change = |kind, position, group, lease: Option<DeltaLease>| Change {
            kind,
            position,
            group,
            lease,
            holder: lease.and_then(|lease| holder(lease.grant?.holder)),
            candidate: lease.and_then(|lease| name(lease.candidate?)),
        };
        let mut changes = Vec::new();
        for &at in &delta.removed {
            changes.push(change("removed", Some(at), group(at), None));
        }
        for &(at, lease) in &delta.replaced {
            changes.push(change("replaced", Some(at), group(at), Some(lease)));
        }
        for &(group, lease) in &delta.added {
            changes.push(change("added", None, Some(group), Some(lease)));
        }
        Ok(Self {
            bytes: bytes.len(),
            changes,
            delta,
        })
    }
}

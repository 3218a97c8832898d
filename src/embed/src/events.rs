//! Tells a program which groups its embedded node begins and ceases to serve. After each turn of
//! the node's loop, a `LeaseEventSender` compares the served leases with those that it has reported
//! before, and sends the differences to a [`LeaseEvents`] stream.

use std::pin::Pin;
use std::task::{Context, Poll};

use leasehold_format::model::ids::GroupId;
use leasehold_format::model::lease::LeaseId;
use leasehold_format::model::time::LocalTime;
use leasehold_node::Node;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio_stream::Stream;

/// A change of the leases of an [`EmbeddedNode`](super::embedded::EmbeddedNode). Each list ascends
/// by group.
///
/// Events are for preparing and cleaning up. When one is read it may be out of date: only
/// [`begin_request`](super::embedded::EmbeddedNode::begin_request) says whether the node may serve
/// now.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LeaseEvent {
    /// The node is to get the leases of these groups. Load their data, then call
    /// [`ready`](super::embedded::EmbeddedNode::ready). Only with
    /// [`confirms_readiness`](super::embedded::NodeOptions::confirms_readiness). The lease may
    /// still go to another node.
    Preparing(Vec<GroupId>),
    /// The node may serve these groups. A lease that was reported as [`Ending`](Self::Ending) is
    /// reported here again, with the same start, if the driver renews it after all.
    ///
    /// A request can begin before this event is read. The previous holder may have written until a
    /// moment ago, so the first request under a lease must bring the group's data up to date.
    Acquired(Vec<LeaseId>),
    /// These leases are not prolonged. The node serves until they expire, within one lease
    /// interval.
    Ending(Vec<LeaseId>),
    /// These leases have expired. After a failure, no [`Ending`](Self::Ending) comes first.
    Ended(Vec<LeaseId>),
}

/// The stream of a node's [`LeaseEvent`]s. It ends with the node. Events wait in memory until they
/// are read, so drop it if they are of no interest.
///
/// # Examples
///
/// ```
/// # use leasehold_embed as leasehold;
/// # mod driver { include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/support/driver.rs")); }
/// use leasehold::{EmbeddedNode, LeaseEvent, NodeOptions};
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let driver_url = driver::start().await?;
/// let (node, mut events) = EmbeddedNode::join(NodeOptions::new("a", [driver_url])).await?;
/// while let Some(event) = events.next().await {
///     if let LeaseEvent::Acquired(leases) = event {
///         assert_eq!(leases[0].group, "table/1/0".parse()?);
///         break;
///     }
/// }
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct LeaseEvents(UnboundedReceiver<LeaseEvent>);

impl LeaseEvents {
    /// The next event; `None` if the node has ended.
    pub async fn next(&mut self) -> Option<LeaseEvent> {
        self.0.recv().await
    }
}

impl Stream for LeaseEvents {
    type Item = LeaseEvent;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<LeaseEvent>> {
        self.0.poll_recv(context)
    }
}

/// The sending side of one [`LeaseEvents`] stream. It remembers which leases it has reported, and
/// derives new events by comparing them with the leases that the node serves.
#[derive(Debug)]
pub(crate) struct LeaseEventSender {
    sender: UnboundedSender<LeaseEvent>,
    /// The leases that the node served at the last update, in ascending order. The flag says
    /// whether the lease was ending.
    served: Vec<(LeaseId, bool)>,
    is_leaving: bool,
}

impl LeaseEventSender {
    pub(crate) fn new() -> (Self, LeaseEvents) {
        let (sender, receiver) = unbounded_channel();
        let sender = Self {
            sender,
            served: Vec::new(),
            is_leaving: false,
        };
        (sender, LeaseEvents(receiver))
    }

    /// Whether the receiver is gone.
    pub(crate) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    pub(crate) fn send(&self, event: LeaseEvent) {
        // Sending fails if the program has dropped the stream, which it is free to do.
        let _ = self.sender.send(event);
    }

    /// Sends the events for all changes since the last call. `has_changes` says whether the node
    /// has meanwhile received any change of its leases other than a renewal.
    pub(crate) fn update(&mut self, node: &mut Node, now: LocalTime, has_changes: bool) {
        let was_leaving = std::mem::replace(&mut self.is_leaving, node.is_leaving());
        let is_same =
            node.served_count(now) == self.served.len() as u64 && was_leaving == self.is_leaving;
        if is_same && !has_changes {
            return;
        }
        let prolonged_until = node.prolonged_until(now);
        let served = node.replica(now).into_iter().flat_map(|(replica, time)| {
            let common = replica.batch().common_expiration();
            let rows = replica.served_rows(time);
            rows.map(move |row| {
                (
                    row.id(),
                    !row.is_prolongable() || Some(row.expiration(common)) < prolonged_until,
                )
            })
        });
        let served = served.map(|(lease, is_ending)| (lease, is_ending || self.is_leaving));
        self.set_served(served.collect());
    }

    fn set_served(&mut self, served: Vec<(LeaseId, bool)>) {
        let (mut ended, mut acquired, mut ending) = (Vec::new(), Vec::new(), Vec::new());
        let mut before = self.served.iter().peekable();
        for &(lease, is_ending) in &served {
            let mut was_ending = None;
            while let Some(&(old, is_old_ending)) = before.next_if(|(old, _)| *old <= lease) {
                if old == lease {
                    was_ending = Some(is_old_ending);
                } else {
                    ended.push(old);
                }
            }
            if was_ending.is_none_or(|was_ending| was_ending && !is_ending) {
                acquired.push(lease);
            }
            if is_ending && was_ending != Some(true) {
                ending.push(lease);
            }
        }
        ended.extend(before.map(|(lease, _)| *lease));
        self.served = served;
        let kinds: [fn(_) -> _; 3] = [LeaseEvent::Ended, LeaseEvent::Acquired, LeaseEvent::Ending];
        for (leases, event) in [ended, acquired, ending].into_iter().zip(kinds) {
            if !leases.is_empty() {
                self.send(event(leases));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use leasehold_format::model::hlc::HybridTimestamp;

    use super::*;

    #[test]
    fn the_end_of_a_lease_comes_before_the_next_lease_of_its_group() {
        let lease = |partition, start| LeaseId {
            group: format!("table/1/{partition}").parse().unwrap(),
            start: HybridTimestamp::MIN.plus(Duration::from_millis(start)),
        };
        let (a, b, next_b) = (lease(0, 1), lease(1, 1), lease(1, 2));
        let (mut sender, mut events) = LeaseEventSender::new();
        sender.set_served(vec![(a, false), (b, false)]);
        sender.set_served(vec![(a, true), (b, true)]);
        sender.set_served(vec![(a, false), (next_b, false)]);
        sender.set_served(Vec::new());
        let events: Vec<_> = std::iter::from_fn(|| events.0.try_recv().ok()).collect();
        let expected = [
            LeaseEvent::Acquired(vec![a, b]),
            LeaseEvent::Ending(vec![a, b]),
            LeaseEvent::Ended(vec![b]),
            LeaseEvent::Acquired(vec![a, next_b]),
            LeaseEvent::Ended(vec![a, next_b]),
        ];
        assert_eq!(events, expected);
    }
}

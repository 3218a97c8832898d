//! The methods of a node for the code that serves requests under its leases: which groups it may
//! serve, which requests are running, and how much load they cause.

use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::lease::{Lease, Request, window_at};
use leasehold_format::model::time::{ClusterTime, LocalTime};

use crate::node::{Node, NodeOutput};
use crate::replica::Replica;

impl Node {
    /// Returns the [`Replica`], which is the part of the node that decides which groups it serves,
    /// and the cluster time to pass to the methods of that `Replica`. This time is the node's
    /// estimate, rounded down to a millisecond. `None` before the first batch, and after a
    /// [`failure`](Self::failure).
    #[inline]
    pub fn replica(&self, now: LocalTime) -> Option<(&Replica, ClusterTime)> {
        let held = self.held.as_ref().filter(|_| self.failure.is_none())?;
        Some((&held.replica, held.serving_time(now)?))
    }

    /// The estimate of cluster time by which the node decides what it serves, to the microsecond.
    /// The simulator checks that it is never behind the driver's clock. `None` before the first
    /// batch.
    #[inline]
    pub fn exact_time(&self, now: LocalTime) -> Option<ClusterTime> {
        self.held.as_ref()?.exact_serving_time(now)
    }

    /// Checks that the node may serve a client's request, and counts the request towards the node's
    /// load. Returns false, and counts nothing, if the node may not serve the request's group.
    pub fn serve(&mut self, now: LocalTime, request: &Request) -> bool {
        self.serve_group(now, request.group, [(&request.key, request.cost)])
    }

    /// Checks that the node may serve a group, and counts several requests to it towards the node's
    /// load. Each request is given as its key and its cost. Returns false, and counts nothing, if
    /// the node may not serve the group.
    pub fn serve_group(
        &mut self,
        now: LocalTime,
        group: GroupId,
        requests: impl IntoIterator<Item = (impl AsRef<[u8]>, u64)>,
    ) -> bool {
        self.close_window(now);
        let is_served = self
            .replica(now)
            .is_some_and(|(replica, time)| replica.serves(group, time));
        if is_served {
            for (key, cost) in requests {
                self.load_meter.record(group, cost, || key);
            }
        }
        is_served
    }

    /// Begins a request if the node may serve its group. Returns the lease, and the local time at
    /// which it expires, which is the deadline of the request.
    ///
    /// Until [`end_request`](Self::end_request), the node does not tell the drivers that it is done
    /// with the lease, so no successor can start early.
    pub fn begin_request(&mut self, now: LocalTime, group: GroupId) -> Option<(Lease, LocalTime)> {
        let held = self.held.as_mut().filter(|_| self.failure.is_none())?;
        let lease = held.replica.begin_request(group, held.serving_time(now)?)?;
        // The deadline must never be too late. So the expiration is rounded down, and the time for
        // which the machine may have been frozen counts as used up.
        let expiration = lease.expiration.time();
        let deadline = held.clock.local_time(expiration - held.clock.unmeasured());
        Some((lease, deadline.unwrap_or(now)))
    }

    /// Like [`begin_request`](Self::begin_request), but the request ends by itself at the returned
    /// deadline. This is for a service in another process, which does not report the end of its
    /// requests.
    ///
    /// The request must count as running, because the node's estimate of cluster time can jump
    /// forwards and make the lease expire before the deadline. The node would otherwise send Done
    /// for the lease while the service is still serving under it.
    pub fn begin_timed_request(
        &mut self,
        now: LocalTime,
        group: GroupId,
    ) -> Option<(Lease, LocalTime)> {
        let (lease, deadline) = self.begin_request(now, group)?;
        // `tick` ends only one timed request per group. If the group already has one,
        // `extend_request` has moved its end to this deadline, so the request that was just begun
        // is ended again. Otherwise it would count as running forever.
        if self.service.extend_request(group, deadline) {
            self.end_request(now, group);
        }
        Some((lease, deadline))
    }

    /// Ends a request that [`begin_request`](Self::begin_request) has begun. If it was the last one
    /// under an expired lease, the node tells the drivers that it is done with that lease.
    pub fn end_request(&mut self, now: LocalTime, group: GroupId) {
        if self
            .held
            .as_mut()
            .is_some_and(|held| held.replica.right.end_request(group))
        {
            self.finish_expired(now);
        }
    }

    /// If leases have expired and no request runs under them, promises the drivers that the node is
    /// done with these leases. The promise goes out in a heartbeat at once, because a handover may
    /// be waiting for it.
    pub(super) fn finish_expired(&mut self, now: LocalTime) {
        let done_until = self.held.as_mut().and_then(|held| {
            let time = held.time(now)?;
            held.replica
                .right
                .finish_expired(time, |group| held.stale.contains(group))
        });
        if let Some(until) = done_until {
            self.links.request_heartbeats(now);
            self.outputs.push(NodeOutput::Done(until));
        }
    }

    /// Takes the result of a health check of the service. While the service is down, the node keeps
    /// only the leases that no other replica can take.
    #[inline]
    pub fn on_service_check(&mut self, now: LocalTime, is_healthy: bool) {
        if self.service.record_check(is_healthy) {
            self.links.request_heartbeats(now);
        }
    }

    /// Whether the service has failed its last two health checks, or has health checks and has not
    /// passed one yet.
    pub fn is_service_down(&self) -> bool {
        self.service.is_down()
    }

    /// The leases under which the node may serve now, in ascending order of their groups. With
    /// `after`, the list begins after that group, so that a caller can read it in pages.
    pub fn leases(&self, now: LocalTime, after: Option<GroupId>) -> impl Iterator<Item = Lease> {
        self.replica(now)
            .into_iter()
            .flat_map(move |(replica, time)| {
                let rows = replica
                    .served_rows(time)
                    .skip_while(move |row| Some(row.group()) <= after);
                rows.map(|row| replica.batch().lease(row))
            })
    }

    /// The expiration that the last renewal has given to the node's leases. A lease that expires
    /// earlier was left out of that renewal, so it is ending.
    ///
    /// This is the common expiration of the node's batch. The result is `None` before the first
    /// batch, and if the common expiration is too far ahead to come from a renewal. That happens
    /// when most leases are only offered, because it is then their deadline for accepting.
    pub fn prolonged_until(&self, now: LocalTime) -> Option<HybridTimestamp> {
        let held = self.held.as_ref()?;
        let longest = held
            .welcome
            .lease_interval
            .saturating_add(held.welcome.max_skew);
        let common = held.replica.batch().common_expiration();
        (common.time() <= held.time(now)? + longest).then_some(common)
    }

    /// The number of leases under which the node may serve now. This is much cheaper than counting
    /// [`leases`](Self::leases).
    pub fn served_count(&self, now: LocalTime) -> u64 {
        self.replica(now)
            .map_or(0, |(replica, time)| replica.served_count(time))
    }

    /// The node measures its load in *windows*, which are fixed periods of cluster time. If the
    /// current window is over, this outputs its load and begins the next one.
    pub(super) fn close_window(&mut self, now: LocalTime) {
        let Some(time) = self.held.as_ref().and_then(|held| held.time(now)) else {
            return;
        };
        let present = window_at(time);
        self.window.get_or_insert(present);
        while let Some(ended) = self.window.filter(|window| *window < present) {
            // Many load windows can end during a long pause of the process. Only the first and the
            // last of them are reported, because no request was served in the others. See the test
            // `load_windows_count_served_requests_only`.
            self.window = Some((ended + 1).max(present - 1));
            self.outputs.push(NodeOutput::Window(Box::new(
                self.load_meter.close_window(ended),
            )));
        }
    }
}

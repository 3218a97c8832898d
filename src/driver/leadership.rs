//! Leadership: which driver is active, and when a standby takes over.
//!
//! ```text
//! Unknown ─read─► Standby ─no heartbeat for takeover_ms─► takes the epoch ─► Reading ─► Active
//!                    ▲                                                          │         │
//!                    └──────────────── another driver takes the epoch ◄─────────┴─────────┘
//! ```
//!
//! The **epoch** is the revision at which a driver last wrote the key `lease/epoch`. The active
//! driver writes under the condition that the epoch is unchanged, so a replaced driver can't write.
//!
//! A standby measures the time without heartbeats on its monotonic clock, so steps of the physical
//! clock have no influence. It may have missed heartbeats, because it was paused or the store's
//! watch lags. The store therefore checks again: it commits a takeover only if no heartbeat was
//! stored since the last one that the standby has seen.
//!
//! A driver that reaches no replica of some group stores with its heartbeats how many nodes it reaches. It stores 0 if
//! the store answers it too late to renew leases in time. A standby replaces it if for twice the takeover time it has
//! reached more nodes, and the store has answered its probes quickly. Each such takeover raises the number, so drivers
//! with equal faults do not replace each other.
//!
//! A driver without standbys sends a heartbeat only if no renewal has carried one in time.
//!
//! A driver that has tried for two lease intervals to read or store the leases sends no more heartbeats.

use crate::injected_bugs::{Bug, bug_enabled};
use crate::metastorage::store::Revision;
use crate::model::hlc::HybridTimestamp;
use crate::model::timings::Timings;
use crate::records::request::Epoch;

/// Role of a driver.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum Role {
    /// The driver has not read the store yet.
    #[default]
    Unknown,
    /// Another driver is active, or none is.
    Standby {
        /// The other driver's epoch; 0 if no driver was ever active.
        epoch: Revision,
    },
    /// The driver has taken the epoch and is reading the stored leases.
    Reading {
        /// Its epoch.
        epoch: Revision,
    },
    /// The driver grants and renews leases.
    Active {
        /// Its epoch.
        epoch: Revision,
    },
    /// The stored leases are unreadable, so the driver has stopped. Contains the reason.
    Halted(String),
}

impl Role {
    /// Whether the driver grants and renews leases.
    pub const fn is_active(&self) -> bool {
        matches!(self, Self::Active { .. })
    }
}

/// A driver's role, and the times at which it has to act. Times are monotonic milliseconds.
#[derive(Debug, Default)]
pub(crate) struct Leadership {
    role: Role,
    /// When another driver's heartbeat was last seen.
    heartbeat_seen_at: u64,
    /// Revision of the last known heartbeat.
    heartbeat_revision: Revision,
    /// When this driver last sent a heartbeat.
    heartbeat_sent_at: Option<u64>,
    /// Time of this driver's last takeover.
    epoch_time: Option<HybridTimestamp>,
    /// Number of nodes that the active driver reaches, and when a heartbeat last had that number.
    reached_by_active: Option<(u32, u64)>,
    /// Since when this standby reaches more nodes.
    reaches_more_since: Option<u64>,
    /// Time from the reply to a takeover until the driver reads the leases. A driver that sends heartbeats may be replaced at any
    /// moment, and must find its epoch doubtful if a restore undoes that.
    pub activation_delay_ms: u64,
    /// The end of that time.
    read_at: u64,
}

impl Leadership {
    pub fn role(&self) -> &Role {
        &self.role
    }

    /// The own epoch, while the driver is active.
    pub fn active_epoch(&self) -> Option<Epoch> {
        self.own_epoch().filter(|_| self.role.is_active())
    }

    /// The own epoch, while the driver is active or reads the stored leases before that.
    pub fn own_epoch(&self) -> Option<Epoch> {
        match self.role {
            Role::Active { epoch } | Role::Reading { epoch } => Some(Epoch {
                revision: epoch,
                time: self.epoch_time,
            }),
            _ => None,
        }
    }

    /// Whether the driver has to read the store.
    pub fn read_due(&self, now: u64) -> bool {
        match self.role {
            Role::Unknown => true,
            Role::Reading { .. } => now >= self.read_at,
            Role::Standby { .. } | Role::Active { .. } | Role::Halted(_) => false,
        }
    }

    /// If this standby has to replace a driver without heartbeats, returns the known epoch and last heartbeat.
    pub fn takeover_due_to_silence(
        &self,
        now: u64,
        timings: &Timings,
    ) -> Option<(Revision, Revision)> {
        match self.role {
            Role::Standby { epoch } => {
                let is_overdue = epoch == 0 || now >= self.heartbeat_seen_at + timings.takeover_ms;
                is_overdue.then_some((epoch, self.heartbeat_revision))
            }
            _ => None,
        }
    }

    /// Records that the active driver reaches only this number of nodes.
    pub fn observe_reach(&mut self, nodes: u32, now: u64) {
        self.reached_by_active = Some((nodes, now));
    }

    /// For a standby: the epoch of the active driver and its number of nodes, if that reaches too few.
    pub fn impaired_driver(&self, now: u64, timings: &Timings) -> Option<(Revision, u32)> {
        let (nodes, seen_at) = self.reached_by_active?;
        match self.role {
            Role::Standby { epoch } => {
                (now < seen_at + timings.takeover_ms).then_some((epoch, nodes))
            }
            _ => None,
        }
    }

    /// If this standby has to replace a driver that reaches fewer nodes, returns that driver's epoch and number of nodes.
    pub fn takeover_due_to_reach(
        &mut self,
        reached: u32,
        now: u64,
        timings: &Timings,
    ) -> Option<(Revision, u32)> {
        let fewer = (self.impaired_driver(now, timings))
            .filter(|(_, nodes)| *nodes < reached && !bug_enabled(Bug::IsolatedDriverKept));
        if fewer.is_none() {
            self.reaches_more_since = None;
            return None;
        }
        let since = *self.reaches_more_since.get_or_insert(now);
        fewer.filter(|_| now >= since + 2 * timings.takeover_ms)
    }

    /// Handles a new epoch or heartbeat that the store's watch delivered. Returns whether this
    /// driver has lost the epoch to another one.
    pub fn observe(
        &mut self,
        epoch: Option<Revision>,
        heartbeat: Option<Revision>,
        now: u64,
    ) -> bool {
        // After a restore of the store, revisions are lower than the known ones.
        self.heartbeat_revision = heartbeat.unwrap_or(self.heartbeat_revision);
        match self.role {
            Role::Active { epoch: own } | Role::Reading { epoch: own } => {
                let newer = epoch.filter(|epoch| *epoch > own);
                if let Some(epoch) = newer {
                    self.become_standby(epoch, self.heartbeat_revision, now);
                }
                newer.is_some()
            }
            Role::Standby { epoch: known } => {
                // The new epoch may be the own one, whose reply is still on the way.
                if let Some(epoch) = epoch.filter(|epoch| *epoch != known) {
                    self.role = Role::Standby { epoch };
                    self.heartbeat_seen_at = now;
                    self.reaches_more_since = None;
                } else if heartbeat.is_some() {
                    self.heartbeat_seen_at = now;
                }
                false
            }
            Role::Unknown | Role::Halted(_) => false,
        }
    }

    /// Another driver has the epoch. `heartbeat` is the revision of its last heartbeat.
    pub fn become_standby(&mut self, epoch: Revision, heartbeat: Revision, now: u64) {
        self.role = Role::Standby { epoch };
        self.heartbeat_revision = heartbeat;
        self.reaches_more_since = None;
        self.heartbeat_seen_at = now;
        self.heartbeat_sent_at = None;
    }

    /// A takeover was refused. Returns whether this standby knew the last heartbeat, but had an epoch from before a restore.
    /// Then it need not wait again.
    pub fn correct_epoch(&mut self, epoch: Revision, heartbeat: Revision) -> bool {
        let is_wrong = matches!(self.role, Role::Standby { epoch: known } if known != epoch)
            && heartbeat == self.heartbeat_revision
            && heartbeat > epoch;
        if is_wrong {
            self.role = Role::Standby { epoch };
        }
        is_wrong
    }

    /// The store has committed a takeover by this driver. Returns whether the epoch is valid: the
    /// driver is still a standby and has seen no later epoch.
    pub fn epoch_acquired(&mut self, epoch: Revision, time: HybridTimestamp, now: u64) -> bool {
        let is_valid = matches!(self.role, Role::Standby { epoch: known } if known <= epoch);
        if is_valid {
            self.role = Role::Reading { epoch };
            self.epoch_time = Some(time);
            self.read_at = now + self.activation_delay_ms;
        }
        is_valid
    }

    /// The driver keeps its epoch, but has to read the stored leases again.
    pub fn read_again(&mut self, epoch: Revision) {
        self.role = Role::Reading { epoch };
    }

    /// The driver has the epoch and has read the stored leases.
    pub fn activate(&mut self, epoch: Revision) {
        self.role = Role::Active { epoch };
    }

    pub fn halt(&mut self, reason: String) {
        self.role = Role::Halted(reason);
    }

    pub fn heartbeat_due(&self, now: u64, interval_ms: u64) -> bool {
        (self.heartbeat_sent_at).is_none_or(|sent_at| now >= sent_at + interval_ms)
    }

    /// The driver has sent a heartbeat, or a batch, which carries one.
    pub fn heartbeat_sent(&mut self, now: u64) {
        self.heartbeat_sent_at = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn activation_delay_counts_from_the_reply_to_the_takeover() {
        let mut standby = Leadership::default();
        standby.become_standby(1, 2, 0);
        standby.activation_delay_ms = 1_500;
        assert!(standby.epoch_acquired(3, HybridTimestamp::MIN, 100));
        assert!(!standby.read_due(1_599) && standby.read_due(1_600));
    }

    #[test]
    fn standby_with_an_epoch_from_before_a_restore_does_not_wait_twice() {
        let (mut standby, timings) = (Leadership::default(), Timings::default());
        standby.become_standby(50, 60, 0);
        standby.observe(None, Some(20), 0);
        assert!(!standby.correct_epoch(7, 21), "it has missed a heartbeat");
        assert!(standby.correct_epoch(7, 20));
        assert_eq!(
            standby.takeover_due_to_silence(timings.takeover_ms, &timings),
            Some((7, 20))
        );
    }
}

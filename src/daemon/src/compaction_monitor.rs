//! Warns if the history of etcd grows and no one compacts it, because all leases stop at etcd's
//! quota. The warning appears in the log, the status and the metrics.
//!
//! A driver that does not compact can't ask etcd whether something else does. So the
//! [`CompactionMonitor`] observes the compacted revision and the size of the database.
//!
//! It warns in these cases:
//!
//! * etcd has batches that are older than `retain`, and the driver has seen no compaction for two
//!   hours. With the setting `auto`, it waits only one minute for the first compaction.
//! * Since the last compaction, etcd has used up a quarter of the room that was left below its
//!   quota.
//! * More than three quarters of the quota are in use.
//! * The setting is `driver`, but etcd does not let the user compact.

use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::Duration;

use leasehold_embed::clock::monotonic as now;
use leasehold_metadata::catalog::settings::HistoryCompaction;
use leasehold_metadata::records::compaction::Obstacle;
use leasehold_metadata::records::unmanaged_history::UnmanagedHistory;
use leasehold_metastorage::store::Revision;
use tracing::{info, warn};

use crate::DaemonError;
use crate::view::View;

/// Time until the first check, by which the event loop has put the cluster time into the status.
const START_DELAY: Duration = Duration::from_secs(1);

/// Time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(20);

/// How long expired history may stay if nothing suggests that another program compacts.
const MAX_WAIT_WITHOUT_COMPACTOR: Duration = Duration::from_secs(60);

/// How long expired history may stay if another program compacts. With a retention of an hour or
/// more, etcd compacts itself once an hour.
const MAX_WAIT_FOR_COMPACTOR: Duration = Duration::from_secs(2 * 60 * 60);

/// Time after which the log repeats the warning.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// The thread that keeps `Status::compaction_warning` up to date. It ends when the monitor is
/// dropped.
pub(crate) struct CompactionMonitor {
    _stop: Sender<()>,
}

impl CompactionMonitor {
    /// Starts the thread. Returns `None` for a private store, which a driver always compacts.
    pub(crate) fn start(view: &Arc<View>) -> Result<Option<Self>, DaemonError> {
        if !view.store().is_shared() {
            return Ok(None);
        }
        let view = view.clone();
        let (stop, stopped) = mpsc::channel();
        let builder = std::thread::Builder::new().name("compaction-monitor".to_owned());
        builder
            .spawn(move || run(&view, &stopped))
            .map_err(|error| DaemonError::Thread(error.to_string()))?;
        Ok(Some(Self { _stop: stop }))
    }
}

fn run(view: &View, stopped: &Receiver<()>) {
    let started_at = now();
    let mut progress = None;
    let mut last_obstacle = None;
    let mut warned_at = started_at;
    let mut pause = START_DELAY;
    while stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
        pause = CHECK_INTERVAL;
        let status = view.status();
        // The event loop reports a store that fails. The warning stays as it is meanwhile.
        let Ok(history) = UnmanagedHistory::read(&**view.store(), status.cluster_time()) else {
            continue;
        };
        let mut warning = None;
        if let Some(history) = &history {
            let time = started_at.elapsed();
            let progress = progress.get_or_insert_with(|| Progress::new(history, time));
            progress.update(history, time);
            if progress.is_overdue(history, time) {
                warning = Some(describe(&history.obstacle));
            }
        } else {
            progress = None;
        }

        let obstacle = history.map(|history| history.obstacle);
        if let Some(new) = &obstacle
            && last_obstacle.is_none()
        {
            info!(
                "this driver leaves history compaction to etcd or another program, because {new}"
            );
        }
        last_obstacle = obstacle;
        let has_changed = warning != status.compaction_warning;
        match &warning {
            Some(warning) if has_changed || warned_at.elapsed() >= REPEAT_INTERVAL => {
                warn!("{warning}");
                warned_at = now();
            }
            None if has_changed => info!("history compaction is no longer overdue"),
            _ => {}
        }
        view.update_status(|status| status.compaction_warning = warning);
    }
}

fn describe(obstacle: &Obstacle) -> String {
    format!(
        "etcd's history is not compacted, or too rarely, and all leases stop when etcd reaches its \
         quota. This driver does not compact, because {obstacle}. {}. You can give that flag to \
         `driver` or to `init --change-cluster`",
        obstacle.remedy()
    )
}

/// What has happened to the history since this driver has left it to others.
struct Progress {
    compacted: Revision,
    /// When `compacted` was first seen, as the time since the start of the monitor.
    since: Duration,
    /// The smallest size of the database since then, in bytes. etcd frees the space only some time
    /// after a compaction.
    min_used_bytes: Option<u64>,
    has_seen_compaction: bool,
}

impl Progress {
    fn new(history: &UnmanagedHistory, time: Duration) -> Self {
        Self {
            compacted: history.compacted,
            since: time,
            min_used_bytes: None,
            has_seen_compaction: false,
        }
    }

    fn update(&mut self, history: &UnmanagedHistory, time: Duration) {
        if history.compacted != self.compacted {
            *self = Self {
                has_seen_compaction: true,
                ..Self::new(history, time)
            };
        }
        let used_bytes = history.usage.map(|usage| usage.used_bytes);
        self.min_used_bytes = self.min_used_bytes.into_iter().chain(used_bytes).min();
    }

    fn is_overdue(&self, history: &UnmanagedHistory, time: Duration) -> bool {
        if let Some((usage, min_bytes)) = history.usage.zip(self.min_used_bytes) {
            let room_bytes = usage.quota_bytes.saturating_sub(min_bytes);
            let growth_bytes = usage.used_bytes.saturating_sub(min_bytes);
            if growth_bytes > room_bytes / 4 || usage.is_nearly_full() {
                return true;
            }
        }
        let max_wait = match history.setting {
            // The user relies on this driver, but it lacks the permission.
            HistoryCompaction::Driver => return true,
            HistoryCompaction::Auto if !self.has_seen_compaction => MAX_WAIT_WITHOUT_COMPACTOR,
            HistoryCompaction::Auto | HistoryCompaction::External => MAX_WAIT_FOR_COMPACTOR,
        };
        history.has_expired_batches && time.saturating_sub(self.since) >= max_wait
    }
}

#[cfg(test)]
mod tests {
    use leasehold_metastorage::store::QuotaUsage;

    use super::*;

    /// The first minute of a day in which the compaction is overdue. `state` gives the compacted
    /// revision and the used thousandths of the quota in each minute. Batches expire after 10
    /// minutes.
    fn first_warning(setting: HistoryCompaction, state: impl Fn(u64) -> (u64, u64)) -> Option<u64> {
        let mut progress = None;
        (0..24 * 60).find(|minute| {
            let (compacted, used_bytes) = state(*minute);
            let history = UnmanagedHistory {
                setting,
                obstacle: Obstacle::NoPermission,
                compacted,
                has_expired_batches: *minute >= 10,
                usage: Some(QuotaUsage {
                    used_bytes,
                    quota_bytes: 1_000,
                }),
            };
            let time = Duration::from_secs(60 * minute);
            let progress = progress.get_or_insert_with(|| Progress::new(&history, time));
            progress.update(&history, time);
            progress.is_overdue(&history, time)
        })
    }

    #[test]
    fn missing_compaction_is_reported_while_etcd_is_nearly_empty() {
        let never = |_| (0, 1);
        assert_eq!(first_warning(HistoryCompaction::Driver, never), Some(0));
        assert_eq!(first_warning(HistoryCompaction::Auto, never), Some(10));
        assert_eq!(first_warning(HistoryCompaction::External, never), Some(120));
        let stops = |minute: u64| (minute.min(300) / 5, 1);
        assert_eq!(first_warning(HistoryCompaction::Auto, stops), Some(420));
    }

    #[test]
    fn fast_growth_is_reported_long_before_the_quota() {
        let grows = |minute| (0, 200 + 50 * minute);
        assert_eq!(first_warning(HistoryCompaction::External, grows), Some(5));
        // Each compaction deletes less than was written since the previous one.
        let lags = |minute| (minute, 10 * minute);
        assert_eq!(first_warning(HistoryCompaction::External, lags), Some(76));
    }

    #[test]
    fn regular_compaction_by_another_program_is_not_reported() {
        let hourly = |minute| (minute / 60, 550 + minute % 60);
        assert_eq!(first_warning(HistoryCompaction::External, hourly), None);
        let often = |minute| (minute / 5, 550 + minute % 5);
        assert_eq!(first_warning(HistoryCompaction::Auto, often), None);
    }
}

//! Keeps a driver's copy of the cluster record equal to the stored one, and commits the commands
//! that change it. The cluster record has the tables, the members and the settings, so it decides
//! which groups need a lease and which nodes may get one. A [`Catalog`] is a decoded cluster
//! record. Standbys do this work too.
//!
//! The work is done in *rounds*. A round reads the cluster record, and then replaces it by
//! compare-and-set, once for each of these:
//!
//! 1. to restore what the store has lost or damaged;
//! 2. for nodes that have joined or left, and the other changes of `member_changes.rs`;
//! 3. for each command that arrived before the round. It is validated against the version that it
//!    replaces.
//!
//! The cluster record lists its recent versions, each with the id of its command. The driver looks
//! for that id in each version that it reads, so a command is applied only once, whichever replies
//! are lost.
//!
//! A driver repairs lost commands from its memory, unless the store has accepted another command
//! since the loss. It knows the commands that it has seen, and the 64 before its start. If the
//! restored record is even older, the driver can't tell whether there was such a command. It then
//! stores its own tables and settings, and warns that commands may be lost.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use leasehold_format::model::ids::NodeName;
use leasehold_format::model::time::LocalTime;
use leasehold_injected_bugs::inject;
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::command::{
    AdminError, AdminResult, Answer, CommandId, RecordChange,
};
use leasehold_metadata::catalog::error::UnreadableRecord;
use leasehold_metadata::catalog::members::Availability;
use leasehold_metadata::catalog::record::{ClusterRecord, RecordVersion};
use leasehold_metadata::records::request::{Epoch, RecordSwap, StoreReply, StoreRequest};
use leasehold_metastorage::store::Bytes;

use crate::messages::{DriverEvent, RequestId};

/// The ids of store requests for the cluster record begin here, far above the ids of the placement
/// driver's requests. So the id of a reply shows whether it is for [`RecordSync`] or for the
/// placement driver.
const FIRST_REQUEST_ID: RequestId = 1 << 62;

/// A read or write of the cluster record is sent again if it has not succeeded after this time.
const RESEND_AFTER: Duration = Duration::from_secs(1);

/// If the store replies that the outcome of a request is unknown, the request is sent again at
/// once, but only until it has been sent this many times. After that, it is repeated at the
/// interval [`RESEND_AFTER`].
const MAX_IMMEDIATE_COPIES: u32 = 5;

/// An operator's command gets an error if the driver has not seen it in the stored cluster record
/// within this time.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(9);

/// Reads and replaces the stored cluster record, with one request at a time.
#[derive(Debug)]
pub(crate) struct RecordSync {
    /// The newest cluster record that this driver has seen in the store.
    pub catalog: Arc<Catalog>,
    /// The store requests to send, the answers to operators' commands, and events for the log. The
    /// driver takes them from here at the end of each step.
    pub outputs: Vec<SyncOutput>,
    /// When the last successful read or write of the cluster record was first sent. So `catalog`
    /// has all changes that were stored before this time.
    pub read_at: LocalTime,
    /// Set if the store has the record of another cluster or of a newer release. The driver then
    /// halts, and gives this reason.
    pub halt_reason: Option<String>,
    /// Until this time, a command that creates tables waits, and so do the commands after it.
    pub creates_tables_from: LocalTime,
    /// The versions that have led to `catalog`, as far back as this driver has seen them without a
    /// gap, oldest first. The cluster record itself lists only the latest ones.
    ancestry: Vec<RecordVersion>,
    commands: VecDeque<QueuedCommand>,
    pending: Option<StoreRequest>,
    /// The id of the last request. Replies with other ids are ignored.
    id: RequestId,
    /// When the last request was first sent. A reply can belong to any repetition of the request,
    /// so it may show the store as it was at this time.
    sent_at: LocalTime,
    /// When the pending request is repeated if it still has no result.
    resend_at: LocalTime,
    /// How often the pending request has been sent.
    copies: u32,
    /// The last error of the pending request. A command that times out is answered with it.
    error: Option<String>,
}

#[derive(Debug)]
struct QueuedCommand {
    id: CommandId,
    change: RecordChange,
    deadline: LocalTime,
    /// The id of the last store request before this command arrived. The reply to that request can
    /// have an older cluster record than the operator has seen. So the command is only validated
    /// against the reply to a later request.
    arrived_after: RequestId,
    /// The version number that the cluster record gets if the last write with this command
    /// succeeds. `None` if no such write was sent yet, so that the command can't have taken
    /// effect.
    sent_version: Option<u64>,
    /// The store's explanation, if it has refused this command because the cluster would become
    /// too large.
    refusal: Option<String>,
}

#[derive(Debug)]
pub(crate) enum SyncOutput {
    Store(RequestId, StoreRequest),
    Answer(CommandId, Answer),
    Event(DriverEvent),
}

impl RecordSync {
    pub(crate) fn new(catalog: Arc<Catalog>) -> Self {
        Self {
            creates_tables_from: LocalTime::ZERO,
            ancestry: catalog.record().history.clone().into(),
            catalog,
            outputs: Vec::new(),
            read_at: LocalTime::ZERO,
            halt_reason: None,
            commands: VecDeque::new(),
            pending: None,
            id: FIRST_REQUEST_ID,
            sent_at: LocalTime::ZERO,
            resend_at: LocalTime::ZERO,
            copies: 0,
            error: None,
        }
    }

    pub(crate) const fn is_own_request(id: RequestId) -> bool {
        id >= FIRST_REQUEST_ID
    }

    pub(crate) fn submit(&mut self, now: LocalTime, id: CommandId, change: RecordChange) {
        self.commands.push_back(QueuedCommand {
            id,
            change,
            deadline: now + COMMAND_TIMEOUT,
            arrived_after: self.id,
            sent_version: None,
            refusal: None,
        });
        self.poll(now, Duration::ZERO);
    }

    /// Reads the cluster record if the last request was at least `interval` ago, or if a command is
    /// waiting. Also repeats an unanswered request, and fails the commands that have timed out.
    pub(crate) fn poll(&mut self, now: LocalTime, interval: Duration) {
        while let Some(command) = self
            .commands
            .front()
            .filter(|command| command.deadline <= now)
        {
            let reason = self
                .error
                .as_deref()
                .unwrap_or("the store has not answered in time");
            let error = if command.sent_version.is_some() {
                // The command has timed out after its write was sent, so the driver can't tell
                // whether it was stored. That write is not repeated any more, or the command could
                // take effect long after the operator got an error. See the test
                // `command_that_has_timed_out_on_a_full_store_is_not_applied_later`.
                self.pending = None;
                AdminError::outcome_unknown(reason)
            } else {
                // The command has timed out before its write was sent, so it has certainly had no
                // effect. The scenario `restore-undoes-table` reaches this.
                AdminError::Unavailable(reason.to_owned())
            };
            self.answer(Err(error));
        }
        match &self.pending {
            None if now >= self.sent_at + interval || self.is_command_due(now) => {
                self.send(now, StoreRequest::ReadRecord);
            }
            Some(_) if now >= self.resend_at => self.send_copy(now),
            _ => {}
        }
    }

    fn is_command_due(&self, now: LocalTime) -> bool {
        self.commands.front().is_some_and(|command| {
            now >= self.creates_tables_from
                || !matches!(command.change, RecordChange::CreateTables { .. })
        })
    }

    fn send(&mut self, now: LocalTime, request: StoreRequest) {
        self.id += 1;
        self.sent_at = now;
        self.copies = 0;
        self.error = None;
        self.pending = Some(request);
        self.send_copy(now);
    }

    fn send_copy(&mut self, now: LocalTime) {
        if let Some(request) = &self.pending {
            self.copies += 1;
            self.resend_at = now + RESEND_AFTER;
            self.outputs
                .push(SyncOutput::Store(self.id, request.clone()));
        }
    }

    /// Removes the oldest command from the queue, and outputs its answer.
    fn answer(&mut self, answer: Answer) {
        if let Some(command) = self.commands.pop_front() {
            self.outputs.push(SyncOutput::Answer(command.id, answer));
        }
    }

    /// Merges a cluster record from the store into the driver's own. `stored` is `None` if the key
    /// is missing. Returns whether the driver must write its record back, because the stored one is
    /// missing, is damaged or lacks changes. May set `halt_reason` instead.
    pub(crate) fn observe(&mut self, stored: Option<&Bytes>) -> bool {
        let Some(stored) = stored.filter(|value| *value != self.catalog.encoded()) else {
            return stored.is_none();
        };
        let stored = match Catalog::decode(stored.clone()) {
            Ok(stored) => stored,
            Err(UnreadableRecord::Damaged) => return true,
            // A newer release has written the cluster record. This driver must not overwrite it,
            // and with its outdated copy it would remove the leases of new tables. See the test
            // `intact_record_that_is_not_understood_halts_the_driver`.
            Err(error) => {
                self.halt_reason = Some(error.to_string());
                return false;
            }
        };
        let id = stored.record().identity.id;
        let own = self.catalog.record().identity.id;
        // The store belongs to another cluster, for example because it was emptied and initialised
        // again. This driver must not write to it. See the test
        // `driver_of_another_cluster_gets_neither_the_node_nor_the_store`.
        if id != own {
            self.halt_reason = Some(format!(
                "its store has cluster {id} now, not {own}. To bring that back, stop the drivers, empty the store, and use `leasehold restore` or `leasehold init --cluster-id`"
            ));
            return false;
        }
        let (known, stored) = (self.catalog.record(), stored.record());
        let found = stored.version();
        let is_ancestor = self.is_ancestor(found);
        // If this driver can't tell, it keeps its own commands. They are many, and it is less
        // likely that another driver has accepted a command so soon after a restore.
        let is_outdated = found.number < known.version().number && is_ancestor != Some(false);
        inject!(RecordNotRestored, let is_outdated = false);
        let merged = known.merge(stored, is_outdated);
        if is_outdated && is_ancestor.is_none() && known.identity == stored.identity {
            // See the test `repair_warns_if_it_may_undo_a_command`.
            self.outputs
                .push(SyncOutput::Event(DriverEvent::UnknownVersionReplaced(
                    found,
                )));
        } else if merged.version() != known.version() && !merged.supersedes(known) {
            // The store has lost commands that this driver has seen stored, for example in a
            // restore, and has accepted other commands since. The driver adopts the stored
            // commands, drops the lost ones, and warns the operator. See the test
            // `command_after_a_restore_replaces_a_lost_one_whose_ids_are_not_used_later`.
            self.outputs
                .push(SyncOutput::Event(DriverEvent::CommandsLost));
        }
        let needs_restoring = merged != *stored;
        if merged != *known {
            self.adopt(merged);
        }
        needs_restoring
    }

    /// Whether `version` is the driver's own one, or has led to it. `None` if the driver has seen
    /// no version with that number.
    fn is_ancestor(&self, version: RecordVersion) -> Option<bool> {
        let position = self
            .ancestry
            .binary_search_by_key(&version.number, |own| own.number);
        Some(self.ancestry[position.ok()?] == version)
    }

    fn adopt(&mut self, record: ClusterRecord) {
        // The versions before the listed ones are known only if both lists have a version in
        // common.
        let oldest = record.history.front();
        let oldest = oldest.filter(|oldest| self.is_ancestor(**oldest) == Some(true));
        let kept = oldest.map_or(0, |oldest| {
            self.ancestry
                .partition_point(|own| own.number < oldest.number)
        });
        self.ancestry.truncate(kept);
        self.ancestry.extend(&record.history);
        self.catalog = Arc::new(self.catalog.with_record(record));
    }

    /// Handles the store's reply to a read or a replacement of the cluster record, and sends the
    /// next change of that record if there is one.
    ///
    /// `due_changes` returns a new cluster record if the driver itself has changes to make, such as
    /// adding a node that has connected. Those changes are stored before any command of an
    /// operator. If the driver is active, it passes its `epoch`, and the store then refuses those
    /// changes once another driver has taken over.
    pub(crate) fn on_reply(
        &mut self,
        now: LocalTime,
        id: RequestId,
        reply: StoreReply,
        epoch: Option<Epoch>,
        availability: &dyn Fn(&NodeName) -> Availability,
        due_changes: impl FnOnce(&Catalog) -> Option<ClusterRecord>,
    ) {
        let stored = match (self.pending.as_ref().filter(|_| id == self.id), reply) {
            (Some(StoreRequest::SwapRecord(RecordSwap { new, .. })), StoreReply::Committed(_)) => {
                if Arc::ptr_eq(new, &self.catalog) {
                    self.outputs
                        .push(SyncOutput::Event(DriverEvent::RecordRestored));
                }
                Some(new.encoded().clone())
            }
            // The record is unchanged, so the store has refused the write for its epoch. The driver
            // will step down soon, and trying again at once would only load the store. See the
            // scenario `replaced-driver-stores-downtime`.
            (Some(StoreRequest::SwapRecord(swap)), StoreReply::Record(stored))
                if swap.epoch.is_some() && stored == swap.expected =>
            {
                self.pending = None;
                return;
            }
            (Some(_), StoreReply::Record(stored)) => stored,
            (Some(_), StoreReply::Unencodable(reason)) => return self.on_refused(now, reason),
            // The request or its reply was lost. A repetition is harmless, and its reply shows what
            // the store has. See the test
            // `write_with_an_unknown_outcome_is_repeated_at_once_but_not_endlessly`.
            (Some(_), StoreReply::Unknown(reason)) => {
                self.error = Some(reason);
                if self.copies < MAX_IMMEDIATE_COPIES {
                    self.send_copy(now);
                }
                return;
            }
            // The store is full, can't be reached, or has returned unreadable data. The request
            // stays pending, and `poll` repeats it. A command that times out meanwhile is answered
            // with this reason. See the test
            // `command_that_has_timed_out_on_a_full_store_is_not_applied_later`.
            (Some(_), StoreReply::Unavailable(reason) | StoreReply::Unreadable(reason)) => {
                self.error = Some(reason);
                return;
            }
            _ => return,
        };
        let needs_restoring = self.observe(stored.as_ref());
        if self.halt_reason.is_some() {
            return;
        }
        // The stored cluster record was deleted, damaged or restored from a backup. The driver
        // writes its own copy back before it makes any other change. See the test
        // `running_driver_stores_a_lost_record_again`.
        if needs_restoring {
            let swap = RecordSwap {
                expected: stored,
                new: self.catalog.clone(),
                before_command: None,
                epoch: None,
            };
            return self.send(now, StoreRequest::SwapRecord(swap));
        }
        self.pending = None;
        self.read_at = self.sent_at;
        self.find_outcome();
        let next = due_changes(&self.catalog).map(|record| self.catalog.with_record(record));
        let is_command = next.is_none();
        match next.or_else(|| self.apply_next(now, availability)) {
            Some(next) => {
                let swap = RecordSwap {
                    expected: stored,
                    new: Arc::new(next),
                    before_command: is_command.then(|| self.catalog.clone()),
                    epoch: epoch.filter(|_| !is_command),
                };
                self.send(now, StoreRequest::SwapRecord(swap));
            }
            None if self.is_command_due(now) => self.send(now, StoreRequest::ReadRecord),
            None => {}
        }
    }

    /// Handles the store's refusal of a command that would make the cluster too large. If the
    /// driver has sent the write more than once, an earlier attempt can have succeeded. So it reads
    /// the cluster record again before it answers the command. See the test
    /// `tables_above_a_known_limit_are_refused_and_later_commands_are_not`.
    fn on_refused(&mut self, now: LocalTime, reason: String) {
        if let Some(command) = self.commands.front_mut() {
            command.refusal = Some(reason);
        }
        self.send(now, StoreRequest::ReadRecord);
    }

    /// Answers the first command in the queue, if its outcome is known. The cluster record lists
    /// its recent versions, each with the id of the command that made it, so this list shows
    /// whether the command was stored. A command that gets no answer stays in the queue, to be
    /// validated and sent again.
    fn find_outcome(&mut self) {
        let Some(command) = self.commands.front_mut() else {
            return;
        };
        let Some(number) = command.sent_version else {
            return;
        };
        let history = &self.catalog.record().history;
        let version = history
            .iter()
            .rfind(|version| version.command == command.id);
        inject!(CommandRepeated, let version = history.back().filter(|last| last.command == command.id));
        match (version, &command.change) {
            (Some(version), RecordChange::CreateTables { tables, .. }) => {
                let first = version.last_table.saturating_sub_unsigned(tables - 1);
                self.answer(Ok(AdminResult::Created(first..=version.last_table)));
            }
            (Some(_), _) => self.answer(Ok(AdminResult::Started)),
            // The cluster record lists only its recent versions, and the version that this command
            // would have made is too old to be listed. The command may have been applied, so it
            // must not be sent again. See the test
            // `command_is_not_repeated_if_the_record_no_longer_lists_its_version`.
            _ if history.front().is_some_and(|oldest| oldest.number > number) => {
                self.answer(Err(AdminError::outcome_unknown(
                    "the reply of the store was lost",
                )));
            }
            _ => {
                if let Some(reason) = command.refusal.take() {
                    self.answer(Err(AdminError::Invalid(reason)));
                }
            }
        }
    }

    /// Applies the oldest valid command to a copy of the cluster record, and returns that copy.
    /// Invalid commands before it are answered with their errors.
    fn apply_next(
        &mut self,
        now: LocalTime,
        availability: &dyn Fn(&NodeName) -> Availability,
    ) -> Option<Catalog> {
        while self.is_command_due(now) {
            let command = self
                .commands
                .front_mut()
                .filter(|command| command.arrived_after < self.id)?;
            match self
                .catalog
                .apply(command.id, &command.change, availability)
            {
                Ok(next) => {
                    command.sent_version = Some(next.record().version().number);
                    return Some(next);
                }
                // The command is invalid now, but was valid when the driver sent it to the store
                // earlier. That write can still arrive late and succeed, because the cluster record
                // has not reached its version number yet. So the answer to the operator is that the
                // outcome is unknown.
                Err(error)
                    if command.sent_version > Some(self.catalog.record().version().number) =>
                {
                    self.answer(Err(AdminError::outcome_unknown(&error.to_string())));
                }
                Err(error) => self.answer(Err(error)),
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a `RecordSync` that has sent the command to create a table to the store, and waits
    /// for the reply.
    fn with_sent_command() -> RecordSync {
        let mut record = ClusterRecord {
            history: [RecordVersion::default()].into(),
            ..ClusterRecord::default()
        };
        record
            .settings
            .chosen
            .insert("model".to_owned(), "leasehold".into());
        let catalog = Arc::new(Catalog::new(record));
        let mut sync = RecordSync::new(catalog.clone());
        sync.submit(
            LocalTime::ZERO,
            1,
            RecordChange::CreateTables {
                tables: 1,
                partitions: 1,
            },
        );
        reply_with(&mut sync, &catalog);
        assert!(matches!(sync.pending, Some(StoreRequest::SwapRecord(_))));
        sync
    }

    fn reply_with(sync: &mut RecordSync, stored: &Catalog) {
        deliver(sync, StoreReply::Record(Some(stored.encoded().clone())));
    }

    fn deliver(sync: &mut RecordSync, reply: StoreReply) {
        sync.outputs.clear();
        sync.on_reply(
            LocalTime::ZERO,
            sync.id,
            reply,
            None,
            &|_| Availability::TakesLeases,
            |_| None,
        );
    }

    #[test]
    fn command_is_not_repeated_if_the_record_no_longer_lists_its_version() {
        let mut sync = with_sent_command();
        let mut record = sync.catalog.record().clone();
        for command in 1..100 {
            record.add_version(command, &[]);
        }
        reply_with(&mut sync, &Catalog::new(record));
        assert!(
            matches!(sync.outputs[..], [SyncOutput::Answer(1, Err(_))]),
            "{:?}",
            sync.outputs
        );
    }

    /// The network has duplicated the write of a command. The first copy fails with a conflict, and
    /// the second is stored later. The driver must still answer that the command has succeeded.
    #[test]
    fn late_copy_of_a_command_is_found_although_the_driver_has_sent_only_one() {
        let mut sync = with_sent_command();
        let Some(StoreRequest::SwapRecord(swap)) = sync.pending.clone() else {
            unreachable!()
        };
        let conflict = StoreReply::Record(swap.expected);
        let other_change = |catalog: &Catalog| Some(catalog.record().clone());
        sync.on_reply(
            LocalTime::ZERO,
            sync.id,
            conflict,
            None,
            &|_| Availability::TakesLeases,
            other_change,
        );
        reply_with(&mut sync, &swap.new);
        assert!(
            matches!(sync.outputs[..], [SyncOutput::Answer(1, Ok(_))]),
            "{:?}",
            sync.outputs
        );
    }

    #[test]
    fn write_with_an_unknown_outcome_is_repeated_at_once_but_not_endlessly() {
        let mut sync = with_sent_command();
        let repeats = [(); 6].map(|()| {
            deliver(&mut sync, StoreReply::Unknown("no connection".to_owned()));
            sync.outputs.len()
        });
        assert_eq!(repeats, [1, 1, 1, 1, 0, 0]);
    }

    /// The record after these further commands.
    fn after(catalog: &Catalog, commands: std::ops::Range<CommandId>) -> Catalog {
        let mut record = catalog.record().clone();
        for command in commands {
            record.add_version(command, &[]);
        }
        Catalog::new(record)
    }

    #[test]
    fn driver_recognises_each_version_that_it_has_seen() {
        let snapshot = with_sent_command().catalog;
        let forked = after(&snapshot, 500..501);
        for (stored, is_lost) in [(&*snapshot, false), (&forked, true)] {
            let mut sync = RecordSync::new(snapshot.clone());
            for last in [50, 100, 150] {
                sync.observe(Some(after(&snapshot, 1..last).encoded()));
            }
            assert_eq!(sync.observe(Some(stored.encoded())), !is_lost);
            match &sync.outputs[..] {
                [SyncOutput::Event(DriverEvent::CommandsLost)] => assert!(is_lost),
                outputs => assert!(outputs.is_empty() && !is_lost, "{outputs:?}"),
            }
        }
    }

    #[test]
    fn repair_warns_if_it_may_undo_a_command() {
        let snapshot = with_sent_command().catalog;
        let mut sync = RecordSync::new(snapshot.clone());
        sync.observe(Some(after(&snapshot, 1..100).encoded()));
        assert!(sync.observe(Some(after(&snapshot, 500..501).encoded())));
        assert!(
            matches!(
                sync.outputs[..],
                [SyncOutput::Event(DriverEvent::UnknownVersionReplaced(_))]
            ),
            "{:?}",
            sync.outputs
        );
    }

    #[test]
    fn repeated_read_is_as_old_as_its_first_copy() {
        let catalog = with_sent_command().catalog;
        let mut sync = RecordSync::new(catalog.clone());
        let first = LocalTime::from_millis(5_000);
        sync.poll(first, Duration::ZERO);
        sync.poll(first + RESEND_AFTER, Duration::ZERO);
        assert_eq!(sync.outputs.len(), 2);
        reply_with(&mut sync, &catalog);
        assert_eq!(sync.read_at, first);
    }

    #[test]
    fn intact_record_that_is_not_understood_halts_the_driver() {
        let mut sync = with_sent_command();
        let mut record = sync.catalog.record().clone();
        record.history.clear();
        reply_with(&mut sync, &Catalog::new(record));
        assert!(sync.outputs.is_empty(), "{:?}", sync.outputs);
        assert!(sync.halt_reason.unwrap().contains("a newer release"));
    }
}

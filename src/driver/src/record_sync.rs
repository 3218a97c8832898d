//! [`RecordSync`]: keeps a driver's cluster record equal to the stored one, and commits commands.
//!
//! A round reads the record, and then replaces it by compare-and-set, once for each of these:
//!
//! 1. what the store has lost or damaged;
//! 2. nodes that have joined or left, and the other changes of `member_changes.rs`;
//! 3. each command that arrived before the round, validated against the version that it replaces.
//!
//! The driver looks for the id of a command in each version that it reads. So the command is
//! applied once, whichever replies are lost.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use leasehold_format::model::identity::ClusterId;
use leasehold_format::model::ids::NodeName;
use leasehold_format::model::time::LocalTime;
use leasehold_injected_bugs::inject;
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::command::{
    AdminError, AdminResult, Answer, CommandId, RecordChange,
};
use leasehold_metadata::catalog::error::InvalidRecord;
use leasehold_metadata::catalog::members::Availability;
use leasehold_metadata::catalog::record::ClusterRecord;
use leasehold_metadata::records::RecordError;
use leasehold_metadata::records::request::{RecordSwap, StoreReply, StoreRequest};
use leasehold_metastorage::store::Bytes;

use crate::messages::{DriverEvent, RequestId};

/// The ids of these requests begin here, above those of the requests for leases.
const FIRST_REQUEST_ID: RequestId = 1 << 62;

/// Time after which a request without a result is sent again.
const RESEND_AFTER: Duration = Duration::from_secs(1);

/// After an unknown outcome, a request is sent again at once, until it has this many copies.
const MAX_IMMEDIATE_COPIES: u32 = 5;

/// Time after which a command fails.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(9);

#[derive(Debug)]
pub(crate) struct RecordSync {
    /// The newest record that this driver has seen in the store.
    pub catalog: Arc<Catalog>,
    /// What the driver has to pass on.
    pub outputs: Vec<SyncOutput>,
    /// When the last request was first sent whose result is in `catalog`.
    pub read_at: LocalTime,
    /// The id of another cluster that was found in the store.
    pub other_cluster: Option<ClusterId>,
    commands: VecDeque<Queued>,
    /// The request that has no result yet.
    pending: Option<StoreRequest>,
    id: RequestId,
    /// When the first copy of the last request was sent. A reply may be the one to that copy.
    sent_at: LocalTime,
    /// When the next copy is due.
    resend_at: LocalTime,
    /// How often it was sent.
    copies: u32,
    /// Why the pending request has failed last.
    error: Option<String>,
}

#[derive(Debug)]
struct Queued {
    id: CommandId,
    change: RecordChange,
    deadline: LocalTime,
    /// The last request before it arrived, whose result may be outdated.
    arrived_after: RequestId,
    /// The number of the version as which it was last sent to the store.
    sent_version: Option<u64>,
    /// Why the store has refused a copy of its write as too large.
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
            catalog,
            outputs: Vec::new(),
            read_at: LocalTime::ZERO,
            other_cluster: None,
            commands: VecDeque::new(),
            pending: None,
            id: FIRST_REQUEST_ID,
            sent_at: LocalTime::ZERO,
            resend_at: LocalTime::ZERO,
            copies: 0,
            error: None,
        }
    }

    pub(crate) const fn is_own(id: RequestId) -> bool {
        id >= FIRST_REQUEST_ID
    }

    pub(crate) fn submit(&mut self, now: LocalTime, id: CommandId, change: RecordChange) {
        self.commands.push_back(Queued {
            id,
            change,
            deadline: now + COMMAND_TIMEOUT,
            arrived_after: self.id,
            sent_version: None,
            refusal: None,
        });
        self.poll(now, Duration::ZERO);
    }

    /// Begins a round if the last request is `interval` ago. Also handles time-outs.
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
                // The write is not repeated after the answer.
                self.pending = None;
                AdminError::outcome_unknown(reason)
            } else {
                AdminError::Unavailable(reason.to_owned())
            };
            self.answer(Err(error));
        }
        match &self.pending {
            None if now >= self.sent_at + interval || !self.commands.is_empty() => {
                self.send(now, StoreRequest::ReadRecord);
            }
            Some(_) if now >= self.resend_at => self.send_copy(now),
            _ => {}
        }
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

    /// Answers the first command.
    fn answer(&mut self, answer: Answer) {
        if let Some(command) = self.commands.pop_front() {
            self.outputs.push(SyncOutput::Answer(command.id, answer));
        }
    }

    /// Takes a value that the store has or has had. Returns whether the store lacks something of
    /// the result.
    pub(crate) fn observe(&mut self, stored: Option<&Bytes>) -> Result<bool, InvalidRecord> {
        let Some(stored) = stored.filter(|value| *value != self.catalog.encoded()) else {
            return Ok(stored.is_none());
        };
        if !ClusterRecord::is_intact(stored) {
            return Ok(true);
        }
        let stored = Catalog::decode(stored.clone())?;
        let id = stored.record().identity.id;
        if id != self.catalog.record().identity.id {
            self.other_cluster = Some(id);
            return Err(InvalidRecord(format!("it is of cluster {id}")));
        }
        let merged = self.catalog.record().merge(stored.record());
        let known = self.catalog.record();
        if merged.version() != known.version() && !merged.supersedes(known) {
            self.outputs
                .push(SyncOutput::Event(DriverEvent::CommandsLost));
        }
        let is_lost = merged != *stored.record();
        if merged != *self.catalog.record() {
            self.catalog = Arc::new(self.catalog.with_record(merged));
        }
        Ok(is_lost)
    }

    /// Handles a reply, and continues the round. `due_changes` returns the next record, if it
    /// changes without a command.
    pub(crate) fn on_reply(
        &mut self,
        now: LocalTime,
        id: RequestId,
        reply: StoreReply,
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
            (Some(_), StoreReply::Record(stored)) => stored,
            (Some(_), StoreReply::Unencodable(reason)) => return self.on_refused(now, reason),
            (Some(_), StoreReply::Unknown(reason)) => {
                self.error = Some(reason);
                if self.copies < MAX_IMMEDIATE_COPIES {
                    self.send_copy(now);
                }
                return;
            }
            (Some(_), StoreReply::Unavailable(reason) | StoreReply::Unreadable(reason)) => {
                self.error = Some(reason);
                return;
            }
            _ => return,
        };
        let is_lost = match self.observe(stored.as_ref()) {
            Ok(is_lost) => is_lost,
            // Another build may have written it, so it is not replaced.
            Err(reason) => {
                let reason = RecordError::Cluster(reason).to_string();
                if self.error.replace(reason.clone()).as_ref() != Some(&reason) {
                    self.outputs
                        .push(SyncOutput::Event(DriverEvent::RecordUnreadable(reason)));
                }
                return;
            }
        };
        if is_lost {
            let swap = RecordSwap {
                expected: stored,
                new: self.catalog.clone(),
                before_command: None,
            };
            return self.send(now, StoreRequest::SwapRecord(swap));
        }
        self.pending = None;
        self.read_at = self.sent_at;
        self.find_outcome();
        let next = due_changes(&self.catalog).map(|record| self.catalog.with_record(record));
        let is_command = next.is_none();
        match next.or_else(|| self.apply_next(availability)) {
            Some(next) => {
                let swap = RecordSwap {
                    expected: stored,
                    new: Arc::new(next),
                    before_command: is_command.then(|| self.catalog.clone()),
                };
                self.send(now, StoreRequest::SwapRecord(swap));
            }
            None if self.commands.is_empty() => {}
            None => self.send(now, StoreRequest::ReadRecord),
        }
    }

    /// Handles a command that would make the cluster too large. It is refused after the next read,
    /// unless that shows that an earlier copy was stored.
    fn on_refused(&mut self, now: LocalTime, reason: String) {
        if let Some(command) = self.commands.front_mut() {
            command.refusal = Some(reason);
        }
        self.send(now, StoreRequest::ReadRecord);
    }

    /// Answers the command that was sent, if the record has it. Otherwise it is validated again.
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

    /// The record after the next valid command. Refuses those before it.
    fn apply_next(&mut self, availability: &dyn Fn(&NodeName) -> Availability) -> Option<Catalog> {
        loop {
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
                // Until another command has taken its version, a late copy can still be stored.
                Err(error)
                    if command.sent_version > Some(self.catalog.record().version().number) =>
                {
                    self.answer(Err(AdminError::outcome_unknown(&error.to_string())));
                }
                Err(error) => self.answer(Err(error)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use leasehold_metadata::catalog::record::RecordVersion;

    use super::*;

    /// A driver that has sent the record with one new table to the store.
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

    /// The network has duplicated the write. One copy conflicts, and the other is stored later.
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
    fn intact_record_that_is_not_understood_is_not_replaced() {
        let mut sync = with_sent_command();
        let mut record = sync.catalog.record().clone();
        record.history.clear();
        reply_with(&mut sync, &Catalog::new(record));
        assert!(
            matches!(
                sync.outputs[..],
                [SyncOutput::Event(DriverEvent::RecordUnreadable(_))]
            ),
            "{:?}",
            sync.outputs
        );
    }
}

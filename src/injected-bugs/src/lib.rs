//! **This crate is internal.** Its API can change in any release, so use the package `leasehold`
//! instead.
//!
//! Protocol bugs that tests can enable, to show that the simulator's checker finds them.
//!
//! Each [`Bug`] is an [`inject!`] statement in the protocol: search for its name.
//! `src/sim/tests/injected_bugs.rs` enables one bug after the other, and expects a violation for
//! each.
//!
//! Enabling a bug needs the feature `enable` and debug assertions. In all other builds, and so in
//! every release build, the compiler removes these statements.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

macro_rules! bugs {
    ($($variant:ident $description:literal,)*) => {
        /// A protocol bug.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Bug {
            $(#[doc = $description] $variant,)*
        }

        #[cfg(all(feature = "enable", debug_assertions))]
        impl Bug {
            /// All bugs.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// What the protocol does wrong with this bug.
            pub const fn description(self) -> &'static str {
                match self { $(Self::$variant => $description,)* }
            }
        }
    };
}

bugs! {
    NoSkewWait "driver and nodes ignore the clock skew when a lease expires",
    NoPredecessorWait "a node accepts a lease before the previous one has expired",
    ServeFromGrant "a node serves after accepting a lease, before the accepted lease is stored",
    ServeExpired "a node serves after its lease has expired",
    NoEpochCondition "writes of batches are not conditional on the driver's epoch",
    SnapshotIgnoresDelta "a driver overwrites another driver's delta with a snapshot",
    CasWithoutRevision "the conditional write does not compare the revision",
    ReplyMatchedByGroup "an answer is matched to an offer by group, without the lease's start",
    ProlongExpired "the driver prolongs expired leases",
    ProlongUnaccepted "the driver prolongs leases that are not accepted",
    ProlongDenied "the driver prolongs leases after their holders have requested the end",
    UnknownOutcomeAsCommitted "a write without a reply counts as committed",
    ElectedBeforeExpired "a node reports the new lease before the end of the old one",
    MissedRevisionsNotCompared "a node that missed revisions applies only the last changes",
    StartReused "a new lease has the start of the group's previous lease",
    UpdateDropped "after a write conflict, a driver continues from its own batch, not the stored one",
    ProlongForRestartedNode "the driver prolongs leases of a node that has restarted",
    TooManyIdsPacked "compact-v1 encodes more than 8 node ids under at most 8 names",
    DeltaOnWrongSnapshot "a delta is applied to another snapshot than its own",
    AckBeforeFlush "the store acknowledges writes before it has synced them",
    ExpirationNotSent "a node is not informed that one of its leases was not prolonged",
    RenewOnlyWhenDue "a write for another reason does not renew leases",
    HeartbeatIgnored "a standby driver takes over although the active one sends heartbeats",
    LateReplyDropped "a reply after the time-out is dropped and the request is repeated",
    HeartbeatWhenStuck "a driver whose writes fail continues to send heartbeats",
    OfferSentOnce "an offer without an answer is not repeated",
    DamagedPacketAccepted "damaged packets are accepted",
    WrongClockIgnored "leases are offered to a node with a wrong clock, whose answers are dropped",
    FlappingNodeIgnored "a node that fails repeatedly gets its leases back each time",
    NoWaitAfterRestore "a driver does not wait for leases that a restored store has lost",
    NoWaitAfterDeletion "a driver takes a store without leases for a new one, and does not wait",
    DeltaWithoutPredecessor "a delta is written although the one before it is gone",
    DeletedKeysHalt "a driver stops if some keys of the leases are missing",
    StalledHolderKept "a node that gets no renewals keeps its leases",
    SlowDriverKept "a driver with a slow link to the store is not replaced",
    IsolatedDriverKept "a driver that reaches no node is not replaced",
    ClockLowerBound "a node takes the earliest time that the driver's clock can show, not the latest",
    EarlyRelease "a holder stops serving when its lease is denied, and the next lease begins at once",
    DoneNotRemembered "a node reports Done without moving its clock, which can then step back",
    DoneWhileServing "a node reports Done while a request under the lease is running",
    DoneNotCompared "Done ends all leases of a node, also those with a later stored expiration",
    StartBeforeDone "the next lease starts at the driver's time, which can be before the expiration",
    DownAsDone "a node that has left the topology counts as done",
    DoneNotStored "Done is not stored with the batch that relies on it",
    RouteByPrimary "requests are routed by `primary`, which names no node shortly before the expiration",
    StopWithoutStart "a late request not to prolong a lease ends the holder's next lease",
    ClockNotMovedToStart "a successor serves while its clock shows less than the start of its lease",
    SuccessorNotChecked "a prepared successor gets the lease although it has left the topology",
    StaleLeaseServed "a node serves a lapsed lease again although the term has changed",
    FailedWriteNotRepeated "a driver whose last write has failed waits for a reason to write again",
    RemovedTooEarly "a lease is removed 1 ms before it has expired on every clock",
    WallClockIgnored "a node trusts its monotonic clock after its machine was frozen",
    RecordWithoutCondition "a driver replaces the cluster record without comparing it",
    RecordNotRestored "a driver follows a restored store back to an older cluster record",
    CommandRepeated "a command whose acknowledgement was lost is applied again",
    EarlierWaitsIgnored "after the lease interval was shortened, a driver does not wait for longer leases",
    OtherClusterFollowed "a node follows the driver of another cluster",
    ZombieEndsSuccessor "the process of a node that has connected last replaces the others, although it is older",
    DeadNodeKept "a node that never comes back keeps its replicas",
    ReplacedNodeNotRestored "a node that has lost its replicas does not get them back when it returns",
    EarlierGenerationIgnored "a new generation of a cluster waits only for leases as long as its own",
    LongGapConfirmed "after a long gap in the store's replies, a driver waits only for the holders that it knows",
    ShortGapIgnored "after a short gap in the store's replies, a driver replaces a lease that may have been prolonged",
    ShortGapBeginsTerm "each short gap in the store's replies makes all new leases wait again",
    SizeRecordNotCompared "a batch is stored although another one has got the revision of its predecessor",
    OnlyLastChangesSent "a node that has skipped batches gets only the changes of the last one",
    NaiveSizeKeepsCandidate "the naive size still counts the candidate of a replaced lease",
    OldTablesCalledNew "a size record says that tables were created, although they only lack their leases",
    DownCalledRestarted "a size record says that a node has restarted, although it is still down",
    MergeOverwritesBucket "merged size records replace their bucket instead of being added to it",
    SnapshotKeepsChanges "a snapshot does not reset the count of changes, so that all later batches are snapshots",
    HistoryNotCompacted "expired history is never compacted",
    VerifyIgnoresDone "`verify` takes each handover for an overlap of leases",
    SilentTooEarly "a holder counts as not serving after a second without a report",
    LeavingNodeNotCounted "the partitions of a stopping node are missing in the number of served ones",
    DowntimeNotContinued "a driver that takes over counts the downtime of a node from zero",
    ReplacedTooEarly "a node is replaced after half of replace-after",
    AnswerPullsClock "a node's answer moves the driver's hybrid clock ahead",
    ReadConfirmsEpoch "a driver counts a gap from its read, not from its last stored write",
    ConflictConfirmsEpoch "a conflict with a driver's own write counts as a new write",
    MissingEpochTakenAtOnce "a standby becomes active at once if the epoch was deleted",
    RecordedWaitsIgnored "a driver ignores the longer timings that the cluster record has kept",
    FrozenDriverGivesTime "a driver trusts its clock after its machine was frozen",
    ActiveWithOldClock "a driver becomes active although its clock is behind the stored times",
    SingleDriverTrustsClock "a single driver becomes active although its clock is behind",
    UnstoredTimeKept "a replaced driver takes over again with a time that it has never stored",
    ReplacedDriverKeepsSending "a driver that is cut off from the store keeps sending to its nodes",
    EarlyGapIsShort "a driver assumes that a lost write can't be stored a second time",
    DenialTrusted "a driver assumes that no other driver can renew a lease that it has denied",
    ReconnectIgnored "a driver stays in its term after its connection to the store was broken",
    LeavingHolderRenewed "a driver renews the leases of a stopping node although it could hand them over",
    RepeatedBatchIgnored "a node that has reconnected does not follow its driver until it gets a newer batch",
}

/// `inject!(Name, statement);` runs the statement only if the [`Bug`] with that name is enabled on
/// this thread.
///
/// A reader can skip these statements, because deleting all of them leaves the correct program.
///
/// ```text
/// inject!(ServeExpired, return true);
/// inject!(DoneWhileServing, let is_in_use = false);
/// ```
///
/// A `let` shadows an existing variable, which therefore need not be mutable. The name `AnyBug`
/// matches every bug. It skips the assertions of the safety rules, so that it is the checker that
/// finds the bug.
#[macro_export]
macro_rules! inject {
    (AnyBug, $statement:expr) => {
        if $crate::enabled_bugs() != 0 {
            $statement;
        }
    };
    ($bug:ident, let $variable:ident = $value:expr) => {
        let $variable = if $crate::Bug::$bug.is_enabled() {
            $value
        } else {
            $variable
        };
    };
    ($bug:ident, $statement:expr) => {
        if $crate::Bug::$bug.is_enabled() {
            $statement;
        }
    };
}

impl Bug {
    #[inline]
    const fn bit(self) -> u128 {
        1 << self as u32
    }

    #[doc(hidden)]
    #[inline]
    pub fn is_enabled(self) -> bool {
        enabled_bugs() & self.bit() != 0
    }
}

#[cfg(all(feature = "enable", debug_assertions))]
thread_local! {
    /// One bit for each enabled bug.
    static ENABLED_BUGS: std::cell::Cell<u128> = const { std::cell::Cell::new(0) };
}

/// Enables these bugs on this thread, and disables all others.
#[cfg(all(feature = "enable", debug_assertions))]
pub fn enable_bugs(bugs: impl IntoIterator<Item = Bug>) {
    ENABLED_BUGS.set(bugs.into_iter().fold(0, |bits, bug| bits | bug.bit()));
}

#[cfg(all(feature = "enable", debug_assertions))]
#[doc(hidden)]
#[inline]
pub fn enabled_bugs() -> u128 {
    ENABLED_BUGS.get()
}

#[cfg(not(all(feature = "enable", debug_assertions)))]
#[doc(hidden)]
#[inline]
pub const fn enabled_bugs() -> u128 {
    0
}

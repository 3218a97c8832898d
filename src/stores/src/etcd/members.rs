//! [`Members`] chooses the member of etcd that gets a request, and tries other members if that one
//! fails or is slow. This keeps renewals going while a member is down.
//!
//! Requests go to the *current* member first, which is normally the last one that replied. A
//! request that is safe to repeat is also *hedged*: if the reply takes too long, the request goes
//! to the next member too, and the first reply counts.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use etcd_client::{Client, Error};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use leasehold_format::model::time::{DurationExt, SHORT_LEASE, scaled};
use leasehold_metastorage::notify::Deadline;
use leasehold_metastorage::store::{Reason, ReasonKind, StoreError};
use tracing::debug;

use crate::etcd::error::RequestError;
use crate::etcd::login::Login;
use crate::etcd::member::{Member, read_files};
use crate::etcd::reconnects::ConnectionCounter;
use crate::etcd::transport::sleep;
use crate::etcd_options::EtcdOptions;

/// First and maximum delay before members that can't process requests are tried again.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(50);
const MAX_RETRY_DELAY: Duration = Duration::from_millis(500);
/// The delay between two attempts is the age of the request divided by this number, so the client
/// notices soon when etcd has elected a new leader. An exponential back-off could wait as long
/// again as the election took, and the leases would expire meanwhile.
const AGE_PER_DELAY: u32 = 16;
/// Minimum of [`Members::hedge_delay`].
const MIN_HEDGE_DELAY: Duration = Duration::from_millis(500);
/// How long a reply over an additional connection is held back, in case the old one replies too.
const OLD_CONNECTION_GRACE: Duration = Duration::from_millis(20);

/// Whether a request may be sent again if its outcome is unknown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RetryPolicy {
    /// A read, or a write that changes nothing when it is repeated.
    Repeatable,
    /// A repeatable request that must find out soon when etcd works again. While it has no reply,
    /// it is sent to one member after the other at short intervals.
    Probe,
    /// A write that must not be applied twice. It is sent again only if it has certainly changed
    /// nothing.
    NonRepeatable,
}

/// The members of an etcd. Requests go to the current one as long as it replies.
pub(crate) struct Members {
    /// Never empty.
    members: Vec<Member>,
    pub connections: Arc<ConnectionCounter>,
    /// Index of the current member.
    current: AtomicUsize,
    timeout: Duration,
    /// Smoothed latency of replies in microseconds; 0 before the first one.
    latency: AtomicU64,
    /// The cluster's lease interval in milliseconds. With short leases, the delays before another
    /// member is tried shrink too.
    lease_interval_ms: AtomicU64,
}

impl Members {
    /// Prepares the connections, but opens none.
    ///
    /// # Errors
    /// If a TLS file is invalid or there are no members.
    pub(crate) fn new(options: &EtcdOptions) -> Result<Self, StoreError> {
        let files = read_files(options)?;
        let login = Login::new(options);
        let connections = Arc::default();
        let members = options
            .address
            .members
            .iter()
            .map(|name| Member::new(name, options, files.clone(), &login, &connections));
        let members = members.collect::<Result<Vec<_>, _>>()?;
        if members.is_empty() {
            let reason = "the address of etcd has no members";
            return Err(StoreError::Unavailable(Reason::new(
                ReasonKind::BadOptions,
                reason,
            )));
        }
        Ok(Self {
            members,
            connections,
            current: AtomicUsize::new(0),
            timeout: options.timeout,
            lease_interval_ms: AtomicU64::new(SHORT_LEASE.millis()),
            latency: AtomicU64::new(0),
        })
    }

    /// Time-out of a request, including all attempts.
    pub(crate) const fn timeout(&self) -> Duration {
        self.timeout
    }

    pub(crate) const fn count(&self) -> usize {
        self.members.len()
    }

    /// The member with an index, which wraps around.
    pub(crate) fn get(&self, index: usize) -> &Member {
        &self.members[index % self.members.len()]
    }

    /// Index of the member that requests go to first.
    pub(crate) fn current(&self) -> usize {
        self.current.load(Ordering::Relaxed)
    }

    /// Makes the next member the current one, if `index` is the current one.
    pub(crate) fn switch_from(&self, index: usize) {
        let next = (index + 1) % self.count();
        let _ = self
            .current
            .compare_exchange(index, next, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// How long to wait for a reply before the request also goes to another member: twice the usual
    /// latency, so that a slow etcd does not get more requests because it is slow.
    pub(crate) fn hedge_delay(&self) -> Duration {
        let latency = Duration::from_micros(self.latency.load(Ordering::Relaxed));
        (latency * 2)
            .max(self.scaled(MIN_HEDGE_DELAY))
            .min(self.timeout / 4)
    }

    pub(crate) fn set_lease_interval(&self, interval: Duration) {
        self.lease_interval_ms
            .store(interval.millis(), Ordering::Relaxed);
    }

    /// Scales a constant delay to the cluster's lease interval. It is unchanged for leases of at
    /// least [`SHORT_LEASE`], and shorter in proportion below that.
    pub(crate) fn scaled(&self, time: Duration) -> Duration {
        let interval = Duration::from_millis(self.lease_interval_ms.load(Ordering::Relaxed));
        scaled(time, interval).ceil_millis()
    }

    fn record_reply(&self, index: usize, latency: Duration) {
        let latency = latency.micros();
        let smoothed = match self.latency.load(Ordering::Relaxed) {
            0 => latency,
            usual => usual - usual / 4 + latency / 4,
        };
        self.latency.store(smoothed, Ordering::Relaxed);
        self.current.store(index, Ordering::Relaxed);
    }

    /// Sends a request with `send`, and tries further members as [`attempt`](Self::attempt)
    /// describes. It normally uses the connection that all requests to a member share.
    pub(crate) async fn call<T, F>(
        &self,
        policy: RetryPolicy,
        send: impl Fn(Client) -> F + Send + Sync,
    ) -> Result<T, RequestError>
    where
        T: Send,
        F: Future<Output = Result<T, Error>> + Send,
    {
        let send = &send;
        self.attempt(policy, |member, is_repeated| async move {
            // If an earlier attempt has had no reply, the shared connection is slow or dead. Try a
            // new connection, but share it only once it has replied. Otherwise all further requests
            // to a slow etcd would wait for handshakes.
            let client = if is_repeated {
                member.connect().await?
            } else {
                member.client().await?
            };
            let reply = member.call(&client, send).await;
            let has_replied = !matches!(
                reply,
                Err(RequestError::Unreachable(_) | RequestError::UnknownOutcome(_))
            );
            if is_repeated && has_replied {
                // After a stall, etcd answers on both connections at once. The old one should win,
                // because a new one makes the driver suspect a restore, and delay new leases. See
                // the test `only_a_restart_counts_as_a_reconnect`.
                sleep(OLD_CONNECTION_GRACE).await;
                member.set_client(Some(client.clone()));
            }
            if reply.is_ok() {
                self.connections.record_reply(&client.connection);
            }
            reply
        })
        .await
    }

    /// Calls `start` with one member after the other until a request succeeds or the time-out has
    /// passed. The second argument of `start` is true if it should open a new connection, because
    /// this member has been tried before and an attempt is still without a reply.
    ///
    /// Repeatable requests are hedged: without a reply after [`hedge_delay`](Self::hedge_delay),
    /// the request also goes to the next member, and the first reply counts. Other requests are
    /// repeated only if they have certainly changed nothing.
    pub(crate) async fn attempt<'a, T, F>(
        &'a self,
        policy: RetryPolicy,
        start: impl Fn(&'a Member, bool) -> F + Send + Sync,
    ) -> Result<T, RequestError>
    where
        T: Send,
        F: Future<Output = Result<T, RequestError>> + Send,
    {
        let is_repeatable = policy != RetryPolicy::NonRepeatable;
        let count = self.count();
        let first = self.current();
        let mut timeout = pin!(sleep(self.timeout));
        let mut next_start = pin!(sleep(Duration::ZERO));
        let mut hedge_delay = self.hedge_delay();
        let age = Deadline::new(self.timeout);
        let mut pending = FuturesUnordered::new();
        let (mut started, mut failed, mut unreachable_in_a_row) = (0, 0, 0);
        let mut last_error = None;
        loop {
            tokio::select! {
                biased;
                Some((index, latency, result)) = pending.next() => {
                    let error = match result {
                        Ok(reply) => {
                            self.record_reply(index, latency);
                            return Ok(reply);
                        }
                        Err(error) => error,
                    };
                    debug!("request to etcd member {} failed: {error:?}", self.get(index).name);
                    match &error {
                        RequestError::Unreachable(_) => unreachable_in_a_row += 1,
                        // Don't switch to another member: a write counts as lost only because the
                        // current member has just answered a later write.
                        RequestError::LostWrite(_) => return Err(error),
                        RequestError::UnknownOutcome(_) if !is_repeatable => {
                            self.switch_from(index);
                            return Err(error);
                        }
                        RequestError::NotReady(_) | RequestError::UnknownOutcome(_) => {
                            unreachable_in_a_row = 0;
                        }
                        _ => return Err(error),
                    }
                    if unreachable_in_a_row >= count && pending.is_empty() {
                        return Err(error);
                    }
                    self.switch_from(index);
                    failed += 1;
                    last_error = Some(error);
                    // Wait only after all members have failed.
                    let delay = match failed % count {
                        0 => (age.elapsed() / AGE_PER_DELAY).clamp(self.scaled(FIRST_RETRY_DELAY), MAX_RETRY_DELAY),
                        _ => Duration::ZERO,
                    };
                    next_start.set(sleep(delay));
                }
                () = &mut next_start, if is_repeatable || pending.is_empty() => {
                    let index = (first + started) % count;
                    let round = started / count;
                    let is_repeated = round > 0 && (policy != RetryPolicy::Probe || round.is_power_of_two());
                    let request = start(self.get(index), is_repeated && !pending.is_empty());
                    started += 1;
                    pending.push(async move {
                        let clock = Deadline::new(self.timeout);
                        let result = request.await;
                        (index, clock.elapsed(), result)
                    });
                    next_start.set(sleep(match policy {
                        RetryPolicy::Probe => (age.elapsed() / AGE_PER_DELAY).max(self.hedge_delay() / 4),
                        _ => hedge_delay,
                    }));
                    hedge_delay = (hedge_delay * 2).min(self.timeout);
                }
                () = &mut timeout => break,
            }
        }
        if let Some(error) = last_error.filter(|_| pending.is_empty()) {
            return Err(error);
        }
        // The time-out has passed with an attempt still unanswered. The connection may be dead
        // without having been closed, so the next request gets a new one, and starts at another
        // member.
        let member = self.get(first);
        member.set_client(None);
        self.switch_from(first);
        Err(RequestError::UnknownOutcome(Reason::new(
            ReasonKind::NoReply,
            format!(
                "no answer from {} within {}",
                member.name,
                humantime::format_duration(self.timeout)
            ),
        )))
    }
}

//! [`Members`]: sends requests to a member of etcd that replies.

use std::path::Path;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use etcd_client::{Channel, Client, ConnectOptions, Error};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::Mutex;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};
use tracing::debug;

use crate::metastorage::etcd::error::{RequestError, with_root_cause};
use crate::metastorage::etcd::transport::sleep;
use crate::metastorage::etcd_options::{EtcdOptions, User};
use crate::metastorage::notify::Deadline;
use crate::metastorage::store::StoreError;
use crate::model::timings::{SHORT_LEASE_MS, scaled};
use crate::retry::Backoff;

/// Time-out for a new connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval of pings on a silent connection. etcd closes connections that ping more often than
/// every 5 s.
const PING_INTERVAL: Duration = Duration::from_secs(6);
/// First and maximum delay before members that can't process requests are tried again.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(50);
const MAX_RETRY_DELAY: Duration = Duration::from_millis(500);
/// Minimum of [`Members::hedge_delay`].
const MIN_HEDGE_DELAY: Duration = Duration::from_millis(500);

/// Whether a request may be sent again if its outcome is unknown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RetryPolicy {
    /// A read, or a write that changes nothing when it is repeated.
    Repeatable,
    /// Any other write.
    NonRepeatable,
}

/// The members of an etcd. Requests go to the current one as long as it replies.
pub struct Members {
    /// Never empty.
    members: Vec<Member>,
    /// Index of the current member.
    current: AtomicUsize,
    timeout: Duration,
    /// Smoothed latency of replies in microseconds; 0 before the first one.
    latency: AtomicU64,
    /// The cluster's lease interval, milliseconds.
    pub lease_interval_ms: AtomicU64,
}

impl Members {
    /// Prepares the connections, but opens none.
    ///
    /// # Errors
    /// If a TLS file is invalid or there are no members.
    pub fn new(options: &EtcdOptions) -> Result<Self, StoreError> {
        let tls = options.is_tls().then(|| tls_config(options)).transpose()?;
        let mut members = Vec::new();
        for name in &options.address.members {
            let endpoint = endpoint(name, options.timeout, tls.as_ref()).map_err(|error| {
                let reason = with_root_cause(&error.to_string(), &error);
                StoreError::Unavailable(format!("{name}: {reason}"))
            })?;
            members.push(Member {
                name: name.clone(),
                endpoint,
                user: options.user.clone(),
                client: Mutex::default(),
            });
        }
        if members.is_empty() {
            let reason = "the address of etcd has no members";
            return Err(StoreError::Unavailable(reason.to_owned()));
        }
        Ok(Self {
            members,
            current: AtomicUsize::new(0),
            timeout: options.timeout,
            lease_interval_ms: AtomicU64::new(SHORT_LEASE_MS),
            latency: AtomicU64::new(0),
        })
    }

    /// Time-out of a request, including all attempts.
    pub const fn timeout(&self) -> Duration {
        self.timeout
    }

    pub const fn count(&self) -> usize {
        self.members.len()
    }

    /// The member with an index, which wraps around.
    pub fn get(&self, index: usize) -> &Member {
        &self.members[index % self.members.len()]
    }

    /// Index of the member that requests go to first.
    pub fn current(&self) -> usize {
        self.current.load(Ordering::Relaxed)
    }

    /// Makes the next member the current one, if `index` is the current one.
    pub fn switch_from(&self, index: usize) {
        let next = (index + 1) % self.count();
        let _ = (self.current).compare_exchange(index, next, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// How long to wait for a reply before the request also goes to another member: twice the usual
    /// latency, so that a slow etcd does not get more requests because it is slow.
    pub fn hedge_delay(&self) -> Duration {
        let latency = Duration::from_micros(self.latency.load(Ordering::Relaxed));
        (latency * 2)
            .max(self.scaled(MIN_HEDGE_DELAY))
            .min(self.timeout / 4)
    }

    /// A fixed time, which is shorter for short leases.
    pub fn scaled(&self, time: Duration) -> Duration {
        let interval_ms = self.lease_interval_ms.load(Ordering::Relaxed);
        Duration::from_millis(scaled(time.as_millis() as u64, interval_ms))
    }

    fn record_reply(&self, index: usize, latency: Duration) {
        let latency = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        let smoothed = match self.latency.load(Ordering::Relaxed) {
            0 => latency,
            usual => usual - usual / 4 + latency / 4,
        };
        self.latency.store(smoothed, Ordering::Relaxed);
        self.current.store(index, Ordering::Relaxed);
    }

    /// Sends a request, see [`attempt`](Self::attempt).
    pub async fn call<T, F>(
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
            if !is_repeated {
                return Ok(send(member.client().await?).await?);
            }
            // The shared connection is slow or dead. A new one replaces it only if it replies first:
            // otherwise all further requests would wait for handshakes.
            let client = member.connect().await?;
            let reply = send(client.clone()).await.map_err(RequestError::from);
            if !matches!(
                reply,
                Err(RequestError::Unreachable(_) | RequestError::UnknownOutcome(_))
            ) {
                member.set_client(Some(client));
            }
            reply
        })
        .await
    }

    /// Calls `start` with one member after the other until a request succeeds or the time-out has
    /// passed. The second argument is true if an earlier request to the same member is still
    /// pending.
    ///
    /// Repeatable requests are hedged: without a reply after [`hedge_delay`](Self::hedge_delay),
    /// the request also goes to the next member, and the first reply counts. Other requests are
    /// repeated only if they have certainly changed nothing.
    pub async fn attempt<'a, T, F>(
        &'a self,
        policy: RetryPolicy,
        start: impl Fn(&'a Member, bool) -> F + Send + Sync,
    ) -> Result<T, RequestError>
    where
        T: Send,
        F: Future<Output = Result<T, RequestError>> + Send,
    {
        let is_repeatable = policy == RetryPolicy::Repeatable;
        let count = self.count();
        let first = self.current();
        let mut timeout = pin!(sleep(self.timeout));
        let mut next_start = pin!(sleep(Duration::ZERO));
        let mut hedge_delay = self.hedge_delay();
        let mut retries = Backoff::new(FIRST_RETRY_DELAY, MAX_RETRY_DELAY);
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
                        0 => retries.next_delay(),
                        _ => Duration::ZERO,
                    };
                    next_start.set(sleep(delay));
                }
                () = &mut next_start, if is_repeatable || pending.is_empty() => {
                    let index = (first + started) % count;
                    let request = start(self.get(index), started >= count && !pending.is_empty());
                    started += 1;
                    pending.push(async move {
                        let clock = Deadline::new(self.timeout);
                        let result = request.await;
                        (index, clock.elapsed(), result)
                    });
                    next_start.set(sleep(hedge_delay));
                    hedge_delay *= 2;
                }
                () = &mut timeout => break,
            }
        }
        if let Some(error) = last_error.filter(|_| pending.is_empty()) {
            return Err(error);
        }
        let member = self.get(first);
        member.set_client(None);
        self.switch_from(first);
        Err(RequestError::UnknownOutcome(format!(
            "no answer from {} within {}",
            member.name,
            humantime::format_duration(self.timeout)
        )))
    }
}

/// One member and the connection to it.
pub struct Member {
    /// Host and port.
    pub name: String,
    pub endpoint: Endpoint,
    user: Option<User>,
    /// Created when first used, because authentication needs a request.
    client: Mutex<Option<Client>>,
}

impl Member {
    /// The client that all requests share.
    pub async fn client(&self) -> Result<Client, RequestError> {
        let mut client = self.client.lock().await;
        match &*client {
            Some(client) => Ok(client.clone()),
            None => Ok(client.insert(self.connect().await?).clone()),
        }
    }

    /// Replaces the shared client. After `None` the next request opens a new connection. Pending requests keep
    /// the old one.
    fn set_client(&self, client: Option<Client>) {
        // The lock is held for long only during authentication, which replaces the client too, or hangs.
        if let Ok(mut shared) = self.client.try_lock() {
            *shared = client;
        }
    }

    /// A client with its own connection.
    pub async fn connect(&self) -> Result<Client, RequestError> {
        let channel = || Channel::Tonic(self.endpoint.connect_lazy());
        let anonymous = ConnectOptions::new().with_require_leader(true);
        if let Some(User { name, password }) = &self.user {
            let options = (anonymous.clone())
                .with_user(name, password)
                .with_auto_token_refresh(true);
            match Client::from_channel(channel(), Some(options)).await {
                // Then the user is ignored, as etcdctl does.
                Err(error) if error.to_string().contains("authentication is not enabled") => {}
                result => return Ok(result?),
            }
        }
        Ok(Client::from_channel(channel(), Some(anonymous)).await?)
    }
}

fn endpoint(
    name: &str,
    timeout: Duration,
    tls: Option<&ClientTlsConfig>,
) -> Result<Endpoint, tonic::transport::Error> {
    let scheme = if tls.is_some() { "https" } else { "http" };
    let endpoint = Endpoint::from_shared(format!("{scheme}://{name}"))?
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(PING_INTERVAL)
        // Long, because on a slow link the reply to a ping waits behind those to requests.
        .keep_alive_timeout(timeout)
        .keep_alive_while_idle(false);
    match tls {
        Some(tls) => endpoint.tls_config(tls.clone()),
        None => Ok(endpoint),
    }
}

fn tls_config(options: &EtcdOptions) -> Result<ClientTlsConfig, StoreError> {
    let read = |path: &Path| {
        std::fs::read(path).map_err(|error| {
            StoreError::Unavailable(format!("can't read {}: {error}", path.display()))
        })
    };
    let tls = match &options.cacert {
        Some(path) => ClientTlsConfig::new().ca_certificate(Certificate::from_pem(read(path)?)),
        None => ClientTlsConfig::new().with_native_roots(),
    };
    match (&options.cert, &options.key) {
        (Some(cert), Some(key)) => Ok(tls.identity(Identity::from_pem(read(cert)?, read(key)?))),
        (None, None) => Ok(tls),
        _ => Err(StoreError::Unavailable(
            "--cert and --key must be used together".to_owned(),
        )),
    }
}

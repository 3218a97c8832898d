//! `Registration`: which process has the nodes of a cluster whose store several processes use.

use std::sync::Arc;
use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use tracing::{debug, warn};

use crate::daemon::DaemonError;
use crate::daemon::commands::{Command, CommandQueue};
use crate::daemon::http_client::{BlockingHttpClient, HttpError, ServerUrl};
use crate::daemon::tls::Tls;
use crate::metastorage::store::{Condition, Metastorage, Op, Revision, StoreError, Transaction};

/// Store key of the registration.
const KEY: &[u8] = b"cluster/nodes";

/// How often the registration is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long the end of the process waits until its registration is removed.
const WITHDRAWAL_TIMEOUT: Duration = Duration::from_secs(2);

/// Time-out for the response of another process.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The registration of this process as the owner of the nodes. The store has the URL of the process; the revision at
/// which it was written identifies the owner.
#[derive(Clone)]
pub struct Registration {
    store: Arc<dyn Metastorage>,
    revision: Revision,
    /// Whether it has replaced the registration of another process, which may only be stopped or cut off. Until that
    /// process ends, its nodes may hold leases, so nodes of this process must not have the same ids.
    pub is_takeover: bool,
}

impl Registration {
    /// Registers this process, which listens at `url`.
    ///
    /// # Errors
    /// If another process is registered and answers, or if the store fails.
    pub fn new(store: Arc<dyn Metastorage>, url: &str) -> Result<Self, DaemonError> {
        let registered = store.get(KEY, None)?;
        let in_use = |url: &[u8]| {
            let url = String::from_utf8_lossy(url);
            DaemonError::InUse(format!(
                "the nodes of this cluster run already in the process that listens on {url}: stop it, or \
                 choose another prefix with --store"
            ))
        };
        if let Some(entry) = &registered
            && *entry.value != *url.as_bytes()
            && is_reachable(&String::from_utf8_lossy(&entry.value))
        {
            return Err(in_use(&entry.value));
        }
        let is_takeover = registered.is_some();
        let revision = registered.map_or(0, |entry| entry.mod_revision);
        let outcome = store.invoke(Transaction {
            conditions: vec![Condition::ModRevision(KEY.into(), revision)],
            success: vec![Op::Put(KEY.into(), url.as_bytes().into())],
            failure: vec![Op::Get(KEY.into())],
        })?;
        if outcome.succeeded {
            return Ok(Self {
                store,
                revision: outcome.revision,
                is_takeover,
            });
        }
        match outcome.reads.into_iter().flatten().next() {
            Some(entry) => Err(in_use(&entry.value)),
            // The other process has removed its registration meanwhile.
            None => Self::new(store, url),
        }
    }

    /// Starts a thread that ends the event loop with [`DaemonError::Replaced`] when another process has registered.
    pub fn monitor(&self, commands: CommandQueue) {
        let registration = self.clone();
        spawn("registration", move || {
            while !commands.has_ended() {
                match registration.replaced_by() {
                    Ok(None) => {}
                    Ok(Some(owner)) => {
                        commands.send(Command::Fail(DaemonError::Replaced(owner)));
                        return;
                    }
                    Err(error) => debug!(%error, "the registration of the nodes can't be read"),
                }
                pause(CHECK_INTERVAL);
            }
        });
    }

    /// The process that has replaced the registration, if there is one.
    fn replaced_by(&self) -> Result<Option<String>, StoreError> {
        let owner = match self.store.get(KEY, None)? {
            Some(entry) if entry.mod_revision == self.revision => return Ok(None),
            Some(entry) => format!(
                "the one that listens on {}",
                String::from_utf8_lossy(&entry.value)
            ),
            None => "a process that has ended since".to_owned(),
        };
        Ok(Some(owner))
    }

    /// Removes the registration, unless another process has replaced it. Waits for the store 2 s at most.
    pub fn withdraw(&self) {
        let Self {
            store, revision, ..
        } = self.clone();
        let (sender, result) = channel();
        spawn("withdraw", move || {
            let _ = sender.send(store.invoke(Transaction {
                conditions: vec![Condition::ModRevision(KEY.into(), revision)],
                success: vec![Op::Delete(KEY.into())],
                ..Transaction::default()
            }));
        });
        if !matches!(result.recv_timeout(WITHDRAWAL_TIMEOUT), Ok(Ok(_))) {
            debug!("the registration of the nodes could not be removed from the store");
        }
    }
}

/// The URL of the process that is registered.
///
/// # Errors
/// If the store fails.
pub fn registered_url(store: &dyn Metastorage) -> Result<Option<String>, StoreError> {
    let entry = store.get(KEY, None)?;
    Ok(entry.map(|entry| String::from_utf8_lossy(&entry.value).into_owned()))
}

/// Whether a server answers at a URL, whatever its status.
fn is_reachable(url: &str) -> bool {
    let Ok(server) = url.parse::<ServerUrl>() else {
        return false;
    };
    let client = BlockingHttpClient::new(None, &Tls::default(), RESPONSE_TIMEOUT);
    client.is_ok_and(|client| {
        let response = client.get(&server, "/healthz");
        !matches!(response, Err(HttpError::Unreachable(_)))
    })
}

#[allow(clippy::disallowed_methods, reason = "runs on a thread of its own")]
fn pause(time: Duration) {
    thread::sleep(time);
}

#[allow(clippy::disallowed_methods, reason = "store calls block")]
fn spawn(name: &str, work: impl FnOnce() + Send + 'static) {
    let thread = thread::Builder::new().name(name.to_owned());
    if let Err(error) = thread.spawn(work) {
        warn!(%error, "can't start a thread for the registration of the nodes");
    }
}

//! `Registration`: which process simulates the cluster in an etcd. There must be only one, and no `leasehold driver`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use tracing::{debug, warn};

use crate::metastorage::store::{Condition, Entry, Metastorage, Op, StoreError, Transaction};
use crate::runtime::DaemonError;
use crate::runtime::commands::{Command, CommandQueue};
use crate::runtime::http_client::{BlockingHttpClient, HttpError, ServerUrl};
use crate::runtime::tls::Tls;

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
    url: String,
    revision: Arc<AtomicU64>,
    /// Whether it has replaced the registration of another process, which may only be stopped or cut off. Until that
    /// process ends, its nodes may hold leases, so nodes of this process must not have the same ids.
    pub is_takeover: bool,
}

impl Registration {
    /// Registers this process, which listens at `url`.
    ///
    /// # Errors
    /// If another process is registered and answers, or if the store fails.
    pub fn new(store: Arc<dyn Metastorage>, url: &str, tls: &Tls) -> Result<Self, DaemonError> {
        let registered = read_unused(&*store, url, tls)?;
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
                revision: Arc::new(outcome.revision.into()),
                url: url.to_owned(),
                is_takeover,
            });
        }
        match outcome.reads.into_iter().flatten().next() {
            Some(entry) => Err(in_use(&entry.value)),
            // The other process has removed its registration meanwhile.
            None => Self::new(store, url, tls),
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

    /// The process that has replaced the registration, if there is one. Registers again if the store has lost it.
    fn replaced_by(&self) -> Result<Option<String>, StoreError> {
        let (own, entry) = (
            self.revision.load(Ordering::Relaxed),
            self.store.get(KEY, None)?,
        );
        let revision = entry.as_ref().map_or(0, |entry| entry.mod_revision);
        if let Some(entry) =
            entry.filter(|entry| revision > own && *entry.value != *self.url.as_bytes())
        {
            return Ok(Some(format!(
                "the one that listens on {}",
                String::from_utf8_lossy(&entry.value)
            )));
        }
        if revision != own {
            let mut transaction = Transaction::put(KEY, self.url.clone().into_bytes());
            transaction
                .conditions
                .push(Condition::ModRevision(KEY.into(), revision));
            let outcome = self.store.invoke(transaction)?;
            if outcome.succeeded {
                self.revision.store(outcome.revision, Ordering::Relaxed);
            }
        }
        Ok(None)
    }

    /// Removes the registration, unless another process has replaced it. Waits for the store 2 s at most.
    pub fn withdraw(&self) {
        let (store, revision) = (self.store.clone(), self.revision.load(Ordering::Relaxed));
        let (sender, result) = channel();
        spawn("withdraw", move || {
            let outcome = store.invoke(Transaction {
                conditions: vec![Condition::ModRevision(KEY.into(), revision)],
                success: vec![Op::Delete(KEY.into())],
                ..Transaction::default()
            });
            if outcome.is_ok() {
                let _ = sender.send(());
            }
        });
        if result.recv_timeout(WITHDRAWAL_TIMEOUT).is_err() {
            debug!("the registration of the nodes could not be removed from the store");
        }
    }
}

/// Reads the registration that a process has left behind, if any. `url` is that of this process.
///
/// # Errors
/// If another process is registered and answers, or if the store fails.
pub fn read_unused(
    store: &dyn Metastorage,
    url: &str,
    tls: &Tls,
) -> Result<Option<Entry>, DaemonError> {
    match store.get(KEY, None)? {
        Some(entry)
            if *entry.value != *url.as_bytes()
                && is_reachable(&String::from_utf8_lossy(&entry.value), tls) =>
        {
            Err(in_use(&entry.value))
        }
        entry => Ok(entry),
    }
}

fn in_use(url: &[u8]) -> DaemonError {
    let url = String::from_utf8_lossy(url);
    DaemonError::InUse(format!(
        "the nodes of this cluster run already in the process that listens on {url}: stop it, or \
         choose another prefix with --store"
    ))
}

/// Whether a server answers at a URL, whatever its status.
fn is_reachable(url: &str, tls: &Tls) -> bool {
    let Ok(server) = url.parse::<ServerUrl>() else {
        return false;
    };
    let client = BlockingHttpClient::new(None, tls, RESPONSE_TIMEOUT);
    client.is_ok_and(|client| {
        let response = client.get(&server, "/healthz");
        !matches!(
            response,
            Err(HttpError::NoConnection(_) | HttpError::Unreachable(_))
        )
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

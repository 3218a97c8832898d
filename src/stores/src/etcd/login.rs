//! [`Login`] logs in to etcd, and shares the token among all connections of a store. Each request
//! to a member passes through it, so that it can log in again when etcd refuses the token.
//!
//! A login makes etcd compute a bcrypt hash. That can take so long that the client *hedges* the
//! request, which means that it also sends it over another connection. If each connection had its
//! own login, these extra logins would overload an etcd that has just started.

use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use etcd_client::{Channel, Client, ConnectOptions, Error};
use leasehold_metastorage::notify::Deadline;
use leasehold_metastorage::store::{Reason, ReasonKind};
use tokio::sync::Mutex;
use tokio::time::timeout;
use tonic::body::Body;
use tonic::codegen::http::{HeaderValue, Request};
use tonic::transport;
use tower::util::BoxCloneSyncService;
use tower::{BoxError, ServiceExt};
use tracing::warn;

use crate::etcd::error::{RequestError, needs_login};
use crate::etcd::transport::sleep;
use crate::etcd_options::{EtcdOptions, User};
use crate::files::read_small_file;

/// Time for which a refused password is not tried again.
const REFUSAL_PAUSE: Duration = Duration::from_secs(1);

/// If no request with the token succeeds for this long, the client suspects the token and logs in
/// again.
const MAX_SILENCE: Duration = Duration::from_secs(3);

/// Requests that are sent without the token, so that they work if it is invalid.
const WITHOUT_TOKEN: [&str; 2] = [
    "/etcdserverpb.Auth/Authenticate",
    "/etcdserverpb.Cluster/MemberList",
];

/// The user and its token. All members accept the token that one of them has issued.
pub(crate) struct Login {
    user: Option<User>,
    password_file: Option<PathBuf>,
    timeout: Duration,
    token: RwLock<Option<HeaderValue>>,
    /// Number of successful logins. A request compares it before and after, to see whether another
    /// request has already replaced the token.
    count: AtomicU64,
    /// Number of requests with a token that have succeeded. While it grows, the token is known to
    /// work.
    successes: AtomicU64,
    /// The error with which etcd last refused a login, and the time until which it is returned
    /// without asking etcd again. The mutex is held during a login, so that only one login runs at
    /// a time.
    refusal: Arc<Mutex<Option<(RequestError, Deadline)>>>,
}

impl Login {
    pub(crate) fn new(options: &EtcdOptions) -> Arc<Self> {
        Arc::new(Self {
            user: options.user.clone(),
            // Only a regular file is read again for later logins, because a pipe can be read only
            // once.
            password_file: options.password_file.clone().filter(|file| file.is_file()),
            timeout: options.timeout / 2,
            token: RwLock::default(),
            count: AtomicU64::new(0),
            successes: AtomicU64::new(0),
            refusal: Arc::default(),
        })
    }

    /// A client that uses `channel`. It adds the newest token to each request, so it keeps working
    /// after another login.
    pub(crate) async fn client(
        self: &Arc<Self>,
        channel: transport::Channel,
    ) -> Result<Client, Error> {
        let login = Arc::clone(self);
        let channel = channel.map_request(move |mut request: Request<Body>| {
            if let Some(token) = &*login.token.read().unwrap_or_else(PoisonError::into_inner)
                && !WITHOUT_TOKEN.contains(&request.uri().path())
            {
                request.headers_mut().insert("token", token.clone());
            }
            request
        });
        let channel = Channel::Custom(BoxCloneSyncService::new(channel.map_err(BoxError::from)));
        Client::from_channel(
            channel,
            Some(ConnectOptions::new().with_require_leader(true)),
        )
        .await
    }

    /// Sends a request. If etcd refuses the token, logs in and sends the request again.
    ///
    /// All requests wait for the same login, so a login at a hanging member would block them all. A
    /// login is therefore sent to a member only after another request to that member has returned.
    pub(crate) async fn call<T, F>(
        self: &Arc<Self>,
        client: &Client,
        send: impl Fn(Client) -> F,
    ) -> Result<T, RequestError>
    where
        F: Future<Output = Result<T, Error>>,
    {
        if let Some(user) = &self.user {
            let count = self.count.load(Ordering::Acquire);
            match count {
                // There is no token yet. The request must wait for the login, or etcd would take
                // the user from the client's certificate. Listing the members first shows that this
                // member does not hang.
                0 => drop(client.cluster_client().member_list().await),
                _ => {
                    let result = tokio::select! {
                        result = send(client.clone()) => result,
                        never = self.renew_after_silence(client, user, count) => match never {},
                    };
                    if !result.as_ref().is_err_and(needs_login) {
                        self.successes
                            .fetch_add(result.is_ok().into(), Ordering::Relaxed);
                        return Ok(result?);
                    }
                }
            }
            self.renew(client.clone(), user.clone(), count).await?;
        }
        Ok(send(client.clone()).await?)
    }

    /// Runs beside a request, and logs in again if requests with the token hang while a request
    /// without it gets a reply. The new token helps later requests. This function never returns.
    ///
    /// A token contains an index of etcd's raft log, and a member holds back a request until it has
    /// reached that index. After etcd is restored from a snapshot, requests with an old token would
    /// wait forever.
    async fn renew_after_silence(
        self: &Arc<Self>,
        client: &Client,
        user: &User,
        count: u64,
    ) -> Infallible {
        let before = self.successes.load(Ordering::Relaxed);
        sleep(MAX_SILENCE).await;
        let _ = client.cluster_client().member_list().await;
        if self.successes.load(Ordering::Relaxed) == before {
            let _ = self.renew(client.clone(), user.clone(), count).await;
        }
        pending().await
    }

    /// Logs in, unless another request has done so meanwhile. `count` is the number of logins that
    /// the caller saw before it sent its request.
    async fn renew(
        self: &Arc<Self>,
        client: Client,
        user: User,
        count: u64,
    ) -> Result<(), RequestError> {
        let mut refusal = Arc::clone(&self.refusal).lock_owned().await;
        match &*refusal {
            _ if self.count.load(Ordering::Acquire) > count => return Ok(()),
            Some((error, until)) if !until.remaining().is_zero() => return Err(error.clone()),
            _ => {}
        }
        let login = Arc::clone(self);
        // A task, so that the login is completed even if this request is cancelled.
        let task = tokio::spawn(async move {
            let result = timeout(login.timeout, login.authenticate(client, user))
                .await
                .ok()?;
            if let Err(error @ RequestError::Rejected(_)) = &result {
                *refusal = Some((error.clone(), Deadline::new(REFUSAL_PAUSE)));
            }
            Some(result)
        });
        // Even if the outcome of the login is unknown, the caller's request has changed nothing.
        // `NotReady` says so, and allows a write to be sent again.
        match task.await.ok().flatten() {
            Some(Err(RequestError::UnknownOutcome(reason))) => Err(RequestError::NotReady(reason)),
            Some(result) => result,
            None => Err(RequestError::NotReady(Reason::new(
                ReasonKind::NoReply,
                "a login got no answer",
            ))),
        }
    }

    /// Reads the password file again, because the password may have changed.
    fn read_password(&self) -> Option<String> {
        let file = self.password_file.as_ref()?;
        let result = read_small_file(file).and_then(|text| {
            let line = text.lines().next().map(str::to_owned);
            line.ok_or_else(|| io::Error::other("it is empty"))
        });
        if let Err(error) = &result {
            warn!(
                "can't read the password file {}, so the login to etcd uses the first password: {error}",
                file.display()
            );
        }
        result.ok()
    }

    async fn authenticate(&self, client: Client, user: User) -> Result<(), RequestError> {
        let password = self.read_password().unwrap_or(user.password);
        let token = match client.auth_client().authenticate(user.name, password).await {
            // This etcd needs no login, so the user is ignored, as etcdctl does.
            Err(error) if error.to_string().contains("authentication is not enabled") => None,
            reply => reply?.token().parse().ok(),
        };
        *self.token.write().unwrap_or_else(PoisonError::into_inner) = token;
        self.count.fetch_add(1, Ordering::Release);
        Ok(())
    }
}

//! Where a command reads leases and statistics: a running instance, a data directory or an etcd.
//!
//! These commands never create a directory and never write to a store.
//!
//! An *instance* is a running `leasehold run` or `leasehold driver`. It locks its data directory,
//! and leaves an *instance file* there with its URL. This module finds out which [`Source`] a
//! command has: it connects to the instance if one runs, and otherwise opens the store itself.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use clap::Args;
use hyper::StatusCode;
use leasehold_daemon::api_client::{Client, ClientError};
use leasehold_daemon::data_directory::ensure_restored;
use leasehold_daemon::recovery::{Instance, StoreKind, store_path};
use leasehold_daemon::server::api::leases::store_time;
use leasehold_daemon::server::api::query::StoreQuery;
use leasehold_daemon::server::extract::ApiError;
use leasehold_daemon::store_client::OpenStore;
use leasehold_daemon::temporaries::Temporaries;
use leasehold_format::model::ids::NodeName;
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::records::ReadError;
use leasehold_metadata::records::cluster::read_catalog;
use leasehold_metastorage::store::{Metastorage, Reason, StoreError};
use leasehold_stores::sled::{SledOptions, SledStore, disk_size, is_in_use};

use crate::args::shell::{DEFAULT_DATA, data_flag};
use crate::args::store::EtcdSource;
use crate::args::tls::{TlsFileArgs, TransportArgs};
use crate::output::{CommandError, warn};

/// Selects a data directory or an etcd.
#[derive(Debug, Args)]
pub(crate) struct DataArgs {
    /// Data directory
    #[arg(long, value_name = "DIR", default_value = DEFAULT_DATA, group = "source")]
    data: PathBuf,
    #[command(flatten)]
    etcd: EtcdSource,
    #[command(flatten)]
    transport: TransportArgs,
}

/// Selects a running instance, by URL or by its data directory.
#[derive(Debug, Args)]
pub(crate) struct InstanceArgs {
    /// URL of a running instance to query, for example http://127.0.0.1:7117
    #[arg(long, value_name = "URL", group = "source")]
    url: Option<String>,
    /// File with the token for this instance [default: the token that a driver at --url has
    /// created for you]
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Data directory of the instance
    #[arg(long, value_name = "DIR", default_value = DEFAULT_DATA, group = "source")]
    data: PathBuf,
    #[command(flatten)]
    tls: TlsFileArgs,
}

/// Selects a running instance, a data directory or an etcd.
#[derive(Debug, Args)]
pub(crate) struct SourceArgs {
    #[command(flatten)]
    instance: InstanceArgs,
    #[command(flatten)]
    etcd: EtcdSource,
}

/// Where a command reads from.
#[allow(clippy::large_enum_variant, reason = "a command has one source")]
pub(crate) enum Source {
    Instance(Client),
    /// A data directory without a running instance, or an etcd.
    Store(Arc<dyn Metastorage>),
}

impl Source {
    /// Sends a query to the running instance. Without an instance, it answers the query from the
    /// store, with the same code that the HTTP server uses.
    pub(crate) fn ask<Q: StoreQuery>(&self, query: &Q) -> Result<Q::Answer, CommandError> {
        match self {
            Self::Instance(client) => Ok(client.get_with(&query.path(), query)?),
            Self::Store(store) => Ok(query.answer(&**store)?),
        }
    }

    /// The names of the cluster's nodes.
    pub(crate) fn nodes(&self) -> Result<Vec<NodeName>, CommandError> {
        match self {
            Self::Instance(client) => Ok(client.nodes()?),
            Self::Store(store) => Ok(read_catalog(&**store)
                .map_err(read_error)?
                .map_or(Vec::new(), |catalog| catalog.members().names())),
        }
    }

    /// The cluster time of the running instance, or else the last time that was written to the
    /// store.
    pub(crate) fn cluster_time(&self) -> Result<ClusterTime, CommandError> {
        match self {
            Self::Instance(client) => Ok(client.status()?.time),
            Self::Store(store) => store_time(&**store, None).map_err(read_error),
        }
    }
}

impl SourceArgs {
    /// The URL, the etcd or the data directory, for the title of a page.
    pub(crate) fn name(&self) -> String {
        // The fragment of a URL that was copied from the dashboard can have a token.
        let url = self.instance.url.as_ref();
        let url = url.and_then(|url| url.split('#').next());
        match (url, self.etcd.address()) {
            (Some(url), _) => url.to_owned(),
            (None, Some(address)) => address.to_string(),
            (None, None) => self.instance.data.display().to_string(),
        }
    }

    /// The space that the store of the data directory takes, bytes. `None` for a URL or an etcd, or
    /// if there is no such store.
    pub(crate) fn disk_bytes(&self) -> Option<u64> {
        if self.instance.url.is_some() || self.etcd.address().is_some() {
            return None;
        }
        disk_size(&store_path(&self.instance.data)).ok()
    }

    /// The instance of `--url`, or the one that runs on the data directory.
    pub(crate) fn running_instance(&self) -> Result<Option<Client>, CommandError> {
        if self.instance.url.is_some() {
            return self.instance.client();
        }
        let instance =
            Instance::read(&self.instance.data).filter(|_| self.etcd.address().is_none());
        // The instance file alone proves nothing: a killed process leaves it behind, and another
        // program may have taken its address. `open_data` also checks that the store is locked.
        Ok(match instance.map(|_| open_data(&self.instance.data)) {
            Some(Ok(Source::Instance(client))) => Some(client),
            _ => None,
        })
    }

    /// The etcd or the data directory, for a command that writes to it.
    pub(crate) fn store_kind(&self) -> Result<StoreKind, CommandError> {
        let data = &self.instance.data;
        if let Some(etcd) = self.etcd.kind(self.instance.tls.transport)? {
            return Ok(etcd);
        }
        ensure_restored(data)?;
        Ok(StoreKind::Sled(data.clone()))
    }

    /// Connects to the instance of `--url` or the one that runs on the data directory. If there is
    /// none, opens the etcd or the directory itself.
    pub(crate) fn open(&self) -> Result<Source, CommandError> {
        if let Some(client) = self.instance.client()? {
            return Ok(Source::Instance(client));
        }
        if let Some(store) = self.etcd.open_to_read(self.instance.tls.transport)? {
            return Ok(Source::Store(store));
        }
        open_data(&self.instance.data)
    }

    /// Connects to the instance of `--url` or the one that runs on the data directory.
    pub(crate) fn instance(&self) -> Result<Client, CommandError> {
        match self.etcd.address() {
            Some(address) => Err(CommandError::Usage(format!(
                "this command requires a running instance: replace --store {address} with --url URL"
            ))),
            None => self.instance.open(),
        }
    }
}

/// Like [`connect_or_open`], but warns if the leaseholders in the store are not real. That is the
/// case after an import from Ignite's REST API, which does not show them.
pub(crate) fn open_data(data: &Path) -> Result<Source, CommandError> {
    let source = connect_or_open(data)?;
    if let Source::Store(store) = &source
        && let Ok(Some(catalog)) = read_catalog(&**store)
        && catalog.record().ignite.has_assumed_holders
    {
        warn(
            "the imported leases are assumed: Ignite's REST API shows neither\ntheir holders nor their \
             history. Import a dump to get the real leases",
        );
    }
    Ok(source)
}

/// Connects to the instance that runs on a data directory. If there is none, opens the directory.
pub(crate) fn connect_or_open(data: &Path) -> Result<Source, CommandError> {
    // If there is an instance file, the instance probably still runs and holds the lock, so don't
    // wait long for the lock.
    let first_timeout = match Instance::read(data) {
        Some(_) => INSTANCE_LOCK_TIMEOUT,
        None => LOCK_TIMEOUT,
    };
    let instance = match open_directory(data, first_timeout) {
        Err(OpenStoreError::InUse(_, instance)) => instance,
        result => return Ok(Source::Store(result?)),
    };
    let why = match Client::connect(&instance) {
        Ok(client) => return Ok(Source::Instance(client)),
        Err(why) => why,
    };
    // The instance does not answer, perhaps because it is shutting down. It releases the lock of
    // the store last, so try the directory again with the full time-out.
    match open_directory(data, LOCK_TIMEOUT) {
        Err(OpenStoreError::InUse(data, instance)) => Err(CommandError::Failed(format!(
            "{} is in use by process {}, which does not answer\nat {}:\n{why}",
            data.display(),
            instance.pid,
            instance.url
        ))),
        result => Ok(Source::Store(result?)),
    }
}

impl InstanceArgs {
    /// A client for `--url`, if it is given.
    fn client(&self) -> Result<Option<Client>, CommandError> {
        let why = match (&self.url, self.token_file.as_deref()) {
            // clap misses this conflict if one flag comes before a subcommand and the other after
            // it, as is possible with `nodes drain`.
            (Some(_), _) if self.data != Path::new(DEFAULT_DATA) => {
                "--url and --data both select an instance: give only one of them"
            }
            (Some(url), token_file) => {
                return Ok(Some(Client::new(url, token_file, &self.tls.load()?)?));
            }
            (None, None) if self.tls.files()?.is_some() => {
                "--trusted-ca-file requires --url: the instance of a data directory names its TLS files, and etcd has --etcd-cacert"
            }
            (None, None) => return Ok(None),
            (None, Some(_)) => {
                "--token-file requires --url: the instance of a data directory has a file with its token"
            }
        };
        Err(CommandError::Usage(why.to_owned()))
    }

    /// Connects to the instance of `--url` or the one that runs on the data directory.
    pub(crate) fn open(&self) -> Result<Client, CommandError> {
        if let Some(client) = self.client()? {
            return Ok(client);
        }
        let data = self.data.display();
        let instance = read_instance_file(&self.data)?;
        // Connect only if a process holds the lock of the store. A killed instance leaves its file
        // behind, and another program that has taken its address must not get the token.
        let is_locked = is_in_use(&store_path(&self.data))?;
        let why = match instance {
            Some(instance) if is_locked => match Client::connect(&instance) {
                Ok(client) => return Ok(client),
                Err(why) => format!(
                    "Process {} does not answer at {}:\n{why}\n{WAIT_FOR_START}",
                    instance.pid, instance.url
                ),
            },
            None if is_locked => format!("Another process has it open.\n{WAIT_FOR_START}"),
            _ => how_to_start(&self.data),
        };
        let verb = if is_locked { "answers" } else { "runs" };
        Err(CommandError::Failed(format!(
            "no instance {verb} on {data}.\n{why},\nor set the URL of another instance with --url"
        )))
    }
}

/// The advice if a process has a data directory open, but can't be reached.
const WAIT_FOR_START: &str = "If that process is starting, wait for it";

/// Names the command that starts an instance on a data directory. That depends on whether the
/// stored cluster is simulated or real.
fn how_to_start(data: &Path) -> String {
    if is_empty(&store_path(data)) {
        return how_to_create(data);
    }
    let flag = data_flag(data);
    let store = open_directory(data, INSTANCE_LOCK_TIMEOUT).ok();
    match store.and_then(|store| read_catalog(&*store).ok()?) {
        Some(catalog) if catalog.record().is_for_real_processes() => {
            format!("Start one with `leasehold driver{flag}`")
        }
        Some(_) => format!("Start one with `leasehold run{flag}`"),
        // The kind of cluster is unknown, so suggest both commands. If the cluster record is
        // unreadable, either of them reports why.
        None => format!("Start one with `leasehold run{flag}` or `leasehold driver{flag}`"),
    }
}

/// Names the commands that create a cluster in a data directory.
fn how_to_create(data: &Path) -> String {
    let flag = data_flag(data);
    format!(
        "Start a simulated cluster with `leasehold run{flag}`,\n\
         create a real one with `leasehold init{flag}`"
    )
}

impl DataArgs {
    /// Opens the etcd, or the data directory if no instance runs on it.
    pub(crate) fn open(&self) -> Result<OpenStore, OpenStoreError> {
        if let Some(store) = self.etcd.open_to_read(self.transport)? {
            return Ok(OpenStore::new(store));
        }
        let sled = open_directory(&self.data, LOCK_TIMEOUT)?;
        Ok(OpenStore::of_sled(sled))
    }
}

/// Reads the file with which a running instance announces its URL in the data directory. Returns
/// `None` if there is no such file, and fails if the directory itself does not exist.
fn read_instance_file(data: &Path) -> Result<Option<Instance>, CommandError> {
    if data.is_dir() {
        return Ok(Instance::read(data));
    }
    let name = data.display();
    Err(CommandError::Failed(if data.exists() {
        format!("{name} is a file, not a data directory")
    } else {
        format!(
            "there is no directory {name}.\n{},\nor select another directory with --data DIR",
            how_to_create(data)
        )
    }))
}

/// Time to wait for the lock of a directory. A process may release it only some time after it has
/// closed the store.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);

/// Time to wait for the lock of a directory on which an instance probably runs.
const INSTANCE_LOCK_TIMEOUT: Duration = Duration::from_millis(20);

/// Opens a data directory on which no instance runs.
fn open_directory(data: &Path, lock_timeout: Duration) -> Result<Arc<SledStore>, OpenStoreError> {
    let instance = read_instance_file(data)?;
    let options = SledOptions {
        lock_timeout,
        ..SledOptions::default()
    };
    let name = data.display();
    let register = |mut temporaries: Temporaries, copy: &Path| temporaries.add(copy, None);
    let opened =
        SledStore::open_to_read_guarded(store_path(data), options, Temporaries::lock, register);
    if opened.is_err() {
        ensure_restored(data).map_err(CommandError::from)?;
    }
    let why = match (opened, instance) {
        (Ok(store), _) => return Ok(Arc::new(store)),
        (Err(StoreError::Damaged(why)), _) => return Err(OpenStoreError::Damaged(why)),
        (Err(StoreError::Locked(_)), Some(instance)) => {
            return Err(OpenStoreError::InUse(data.to_owned(), Box::new(instance)));
        }
        (Err(StoreError::Locked(_)), None) => format!(
            "{name} is in use by another process, which has no instance file: if it is starting, wait. \
             Otherwise end it, or query it with --url"
        ),
        (Err(_), _) if is_empty(&store_path(data)) => format!(
            "nothing is stored in {name}.\n{},\nor select another directory with --data DIR",
            how_to_create(data)
        ),
        (Err(error), _) => error.to_string(),
    };
    Err(CommandError::Failed(why).into())
}

/// Whether a directory has no files, or does not exist.
fn is_empty(path: &Path) -> bool {
    match fs::read_dir(path) {
        Ok(mut files) => files.next().is_none(),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}

/// Why a data directory or an etcd can't be opened.
pub(crate) enum OpenStoreError {
    /// The whole store is damaged.
    Damaged(Reason),
    /// An instance runs on the directory.
    InUse(PathBuf, Box<Instance>),
    Other(CommandError),
}

impl From<CommandError> for OpenStoreError {
    fn from(error: CommandError) -> Self {
        Self::Other(error)
    }
}

impl From<OpenStoreError> for CommandError {
    fn from(error: OpenStoreError) -> Self {
        match error {
            OpenStoreError::Damaged(why) => read_error(StoreError::Damaged(why).into()),
            OpenStoreError::InUse(data, instance) => Self::Failed(format!(
                "{} is in use by process {} at {}: end it first, or use `leasehold backup` and \
                 `leasehold restore` to work on a copy",
                data.display(),
                instance.pid,
                instance.url
            )),
            OpenStoreError::Other(error) => error,
        }
    }
}

/// Adds a hint to errors that may be caused by compaction or by damaged data.
pub(crate) fn read_error(error: ReadError) -> CommandError {
    ApiError::from(error).into()
}

impl From<ApiError> for CommandError {
    fn from(error: ApiError) -> Self {
        match error.status {
            StatusCode::BAD_REQUEST => Self::Usage(error.detail),
            _ => Self::Failed(error.detail),
        }
    }
}

impl From<ClientError> for CommandError {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Options(why) => Self::Usage(why),
            ClientError::Refused(status, detail) => ApiError::new(status, detail).into(),
            error => Self::Failed(error.to_string()),
        }
    }
}

//! Flags that select the store: sled, memory or etcd.
//!
//! The flags for etcd have the environment variables of `etcdctl`. They also have its names, but
//! those for TLS begin with `--etcd-`, because leasehold has TLS flags of its own.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;

use clap::Args;
use leasehold_daemon::DaemonError;
use leasehold_daemon::clock::Speed;
use leasehold_daemon::recovery::{self, StoreKind};
use leasehold_embed::http_client::literal_address;
use leasehold_metadata::start::check_restore_finished;
use leasehold_metastorage::store::Metastorage;
use leasehold_stores::etcd_options::{EtcdAddress, EtcdOptions, User};

use crate::args::password::{check_has_no_password, env_variable, read_password};
use crate::args::tls::TransportArgs;
use crate::output::CommandError;

/// The help of `--store` for a command that can't use etcd.
pub(crate) const STORE_HELP: &str = "Store for the leases: sled (in the data directory) or memory";

const STORE_HELP_WITH_ETCD: &str = "Store for the leases: sled (in the data directory), memory or an \
    etcd. Write an etcd as etcd://HOST:PORT,HOST:PORT/PREFIX";

/// The store that `run` or `driver` writes to.
#[derive(Debug, Args)]
pub(crate) struct StoreArgs {
    #[arg(long, value_name = "STORE", default_value = "sled",
        help = if cfg!(feature = "etcd") { STORE_HELP_WITH_ETCD } else { STORE_HELP })]
    store: StoreChoice,
    #[command(flatten)]
    etcd: EtcdArgs,
}

/// An optional etcd to read from, instead of a data directory.
#[derive(Debug, Args)]
pub(crate) struct EtcdSource {
    /// Read from this etcd: etcd://HOST:PORT,HOST:PORT/PREFIX
    #[arg(long, value_name = "ADDRESS", group = "source", hide = cfg!(not(feature = "etcd")))]
    store: Option<EtcdAddress>,
    #[command(flatten)]
    etcd: EtcdArgs,
}

/// The store that `leasehold store-bench` measures.
#[derive(Debug, Args)]
pub(crate) struct BenchTarget {
    /// The store to measure: sled, or an etcd with an unused key prefix, written as
    /// etcd://HOST:PORT[,HOST:PORT…]/PREFIX
    #[arg(long, value_name = "STORE")]
    #[cfg_attr(
        not(feature = "etcd"),
        arg(help = "The store to measure: sled. This build has no etcd support")
    )]
    store: StoreChoice,
    #[command(flatten)]
    etcd: EtcdArgs,
    #[command(flatten)]
    transport: TransportArgs,
}

impl BenchTarget {
    /// The options for connecting to the etcd of `--store`, or `None` if the store is sled.
    pub(crate) fn etcd_options(&self) -> Result<Option<EtcdOptions>, CommandError> {
        match &self.store {
            StoreChoice::Etcd(address) => self.etcd.options(address, self.transport).map(Some),
            StoreChoice::Sled => self.etcd.reject_if_given().map(|()| None),
            StoreChoice::Memory => Err(CommandError::Usage(
                "--store memory can't be measured: choose sled or etcd://HOST:PORT/PREFIX"
                    .to_owned(),
            )),
        }
    }
}

/// Heading of the flags for etcd in the help.
pub(crate) const ETCD_HEADING: &str = "With etcd";

/// TLS files and credentials for etcd.
#[derive(Debug, Args)]
struct EtcdArgs {
    /// CA certificates to verify the etcd members with. Selects TLS, as etcds://… does [env:
    /// ETCDCTL_CACERT]
    #[arg(long, hide_short_help = true, help_heading = ETCD_HEADING, value_name = "FILE")]
    etcd_cacert: Option<PathBuf>,
    /// Client certificate for etcd [env: ETCDCTL_CERT]
    #[arg(long, hide_short_help = true, help_heading = ETCD_HEADING, value_name = "FILE", requires = "etcd_key")]
    etcd_cert: Option<PathBuf>,
    /// Private key of the client certificate [env: ETCDCTL_KEY]
    #[arg(long, hide_short_help = true, help_heading = ETCD_HEADING, value_name = "FILE", requires = "etcd_cert")]
    etcd_key: Option<PathBuf>,
    /// etcd user [env: ETCDCTL_USER]
    #[arg(long, hide_short_help = true, help_heading = ETCD_HEADING, value_name = "NAME")]
    user: Option<String>,
    /// File with the password on its first line. You can also put the password itself into
    /// ETCDCTL_PASSWORD
    #[arg(long, hide_short_help = true, help_heading = ETCD_HEADING, value_name = "FILE")]
    password_file: Option<PathBuf>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum StoreChoice {
    Sled,
    Memory,
    Etcd(EtcdAddress),
}

impl FromStr for StoreChoice {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.to_ascii_lowercase().as_str() {
            "sled" => Ok(Self::Sled),
            "memory" => Ok(Self::Memory),
            _ if EtcdAddress::has_etcd_scheme(text) => {
                let address = text.parse().map_err(|error| format!("{error}"));
                address.map(Self::Etcd)
            }
            _ => Err("expected sled, memory or etcd://HOST:PORT/PREFIX".to_owned()),
        }
    }
}

impl StoreArgs {
    /// Name of the store in `/v1/status`.
    pub(crate) const fn name(&self) -> &'static str {
        match self.store {
            StoreChoice::Sled => "sled",
            StoreChoice::Memory => "memory",
            StoreChoice::Etcd(_) => "etcd",
        }
    }

    /// Fails if the store or another flag is for etcd, which a simulated cluster can't use.
    pub(crate) fn reject_etcd(&self) -> Result<(), CommandError> {
        let flag = match self.store {
            StoreChoice::Etcd(_) => Some("--store etcd://…"),
            _ => self.etcd.first_given(),
        };
        match flag {
            Some(flag) => Err(CommandError::Usage(format!(
                "a simulated cluster is stored in sled or in memory: remove {flag}, or use `leasehold driver` for etcd"
            ))),
            None => Ok(()),
        }
    }

    /// The data directory, if the store uses it.
    pub(crate) fn directory<'a>(&self, data: &'a Path) -> Option<&'a Path> {
        (self.store == StoreChoice::Sled).then_some(data)
    }

    pub(crate) fn kind(
        &self,
        data: &Path,
        transport: TransportArgs,
    ) -> Result<StoreKind, CommandError> {
        let kind = match &self.store {
            StoreChoice::Etcd(address) => {
                let options = self.etcd.options(address, transport)?;
                return Ok(StoreKind::Etcd(Box::new(options)));
            }
            StoreChoice::Sled => StoreKind::Sled(data.to_owned()),
            StoreChoice::Memory => StoreKind::Memory,
        };
        self.etcd.reject_if_given()?;
        Ok(kind)
    }
}

impl EtcdSource {
    pub(crate) const fn address(&self) -> Option<&EtcdAddress> {
        self.store.as_ref()
    }

    /// The etcd of `--store`, if given.
    pub(crate) fn kind(&self, transport: TransportArgs) -> Result<Option<StoreKind>, CommandError> {
        let Some(address) = &self.store else {
            return self.etcd.reject_if_given().map(|()| None);
        };
        let options = self.etcd.options(address, transport)?;
        Ok(Some(StoreKind::Etcd(Box::new(options))))
    }

    /// Connects to the etcd of `--store`. Returns `None` without that flag.
    pub(crate) fn open(
        &self,
        transport: TransportArgs,
    ) -> Result<Option<Arc<dyn Metastorage>>, CommandError> {
        let opened = self
            .kind(transport)?
            .map(|kind| recovery::open(&kind, Speed::Times(1.0)));
        Ok(opened.transpose()?.map(|open| open.store))
    }

    /// Opens the etcd like [`open`](Self::open), but refuses an unfinished restore.
    pub(crate) fn open_to_read(
        &self,
        transport: TransportArgs,
    ) -> Result<Option<Arc<dyn Metastorage>>, CommandError> {
        let store = self.open(transport)?;
        if let Some(store) = &store {
            check_restore_finished(&**store)?;
        }
        Ok(store)
    }
}

impl EtcdArgs {
    fn options(
        &self,
        address: &EtcdAddress,
        transport: TransportArgs,
    ) -> Result<EtcdOptions, CommandError> {
        if cfg!(not(feature = "etcd")) {
            let why = DaemonError::EtcdUnsupported.to_string();
            return Err(CommandError::Usage(why));
        }
        let file = |flag: &Option<PathBuf>, variable| {
            flag.clone()
                .or_else(|| env_variable(variable).map(PathBuf::from))
        };
        let mut options = EtcdOptions::new(address.clone());
        options.cacert = file(&self.etcd_cacert, "ETCDCTL_CACERT");
        options.cert = file(&self.etcd_cert, "ETCDCTL_CERT");
        options.key = file(&self.etcd_key, "ETCDCTL_KEY");
        let files = [&options.cacert, &options.cert, &options.key];
        for file in files.into_iter().flatten() {
            File::open(file).map_err(|error| {
                CommandError::Usage(format!("can't read {}: {error}", file.display()))
            })?;
        }
        options.user = self.user()?;
        if !transport.insecure_transport {
            check_password_is_encrypted(&options)?;
        }
        options.password_file.clone_from(&self.password_file);
        Ok(options)
    }

    /// The name of a flag for etcd, if one is given.
    fn first_given(&self) -> Option<&'static str> {
        let flags = [
            ("--etcd-cacert", self.etcd_cacert.is_some()),
            ("--etcd-cert", self.etcd_cert.is_some()),
            ("--user", self.user.is_some()),
            ("--password-file", self.password_file.is_some()),
        ];
        let (name, _) = flags.into_iter().find(|(_, is_given)| *is_given)?;
        Some(name)
    }

    /// Fails if a flag for etcd is given with another store.
    fn reject_if_given(&self) -> Result<(), CommandError> {
        let Some(name) = self.first_given() else {
            return Ok(());
        };
        let mut message = format!("{name} requires --store etcd://…");
        if cfg!(not(feature = "etcd")) {
            message += &format!(", but {}", DaemonError::EtcdUnsupported);
        }
        Err(CommandError::Usage(message))
    }

    fn user(&self) -> Result<Option<User>, CommandError> {
        const VARIABLE: &str = "ETCDCTL_PASSWORD";
        if let Some(user) = &self.user {
            check_has_no_password(user, VARIABLE)?;
        }
        let Some(user) = self.user.clone().or_else(|| env_variable("ETCDCTL_USER")) else {
            return Ok(None);
        };
        // As for etcdctl, the variable can be `NAME:PASSWORD`.
        let (name, password) = match (user.split_once(':'), self.password_file.as_deref()) {
            (Some((name, password)), None) => (name, password.to_owned()),
            (Some((name, _)), file) => (name, read_password(file, VARIABLE)?),
            (None, file) => (user.as_str(), read_password(file, VARIABLE)?),
        };
        if name.is_empty() {
            return Err(CommandError::Usage("the user name is empty".to_owned()));
        }
        let name = name.to_owned();
        Ok(Some(User { name, password }))
    }
}

/// Fails if a login would send the password to a member on another machine without TLS.
fn check_password_is_encrypted(options: &EtcdOptions) -> Result<(), CommandError> {
    if options.is_tls() || options.user.is_none() {
        return Ok(());
    }
    for member in &options.address.members {
        let address = member
            .rsplit_once(':')
            .and_then(|(host, _)| literal_address(host));
        if !address.is_some_and(|address| address.is_loopback()) {
            return Err(CommandError::Usage(format!(
                "the password would be sent to the etcd at {member} in plain text: use etcds://, \
                 or allow plain text with --insecure-transport"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_store_addresses() {
        assert_eq!("sled".parse(), Ok(StoreChoice::Sled));
        assert_eq!("Sled".parse(), Ok(StoreChoice::Sled));
        assert_eq!("memory".parse(), Ok(StoreChoice::Memory));
        assert!(matches!(
            "etcd://localhost/x".parse(),
            Ok(StoreChoice::Etcd(_))
        ));
        for bad in ["", "sledge", "etcd", "etcd://", "http://localhost:2379"] {
            assert!(bad.parse::<StoreChoice>().is_err(), "{bad}");
        }
    }
}

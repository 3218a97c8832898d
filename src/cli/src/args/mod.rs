//! Flags that several commands share: settings, store, listening address, token and TLS, protocol
//! versions.

pub(crate) mod baseline;
pub(crate) mod cluster;
pub(crate) mod environment;
pub(crate) mod files;
pub(crate) mod ignite;
pub(crate) mod input_file;
pub(crate) mod lease_file;
pub(crate) mod leases;
pub(crate) mod operations;
mod password;
pub(crate) mod range;
pub(crate) mod settings;
pub(crate) mod shell;
pub(crate) mod source;
pub(crate) mod store;
pub(crate) mod stored_record;
pub(crate) mod tls;
pub(crate) mod usage;
pub(crate) mod user_settings;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use leasehold_daemon::server::auth::Access;
use leasehold_embed::bearer::BearerTokens;
use leasehold_embed::http_client::ServerUrl;
use leasehold_embed::sockets::host_name;
use leasehold_embed::tls::{Tls, TlsFiles};
use leasehold_exchange::message::{NAME_RULES, is_name};
use leasehold_exchange::packet::{SUPPORTED_VERSIONS, Version, VersionRange};
use tokio::net::TcpListener;

use crate::args::tls::{TlsArgs, TransportArgs};
use crate::output::{CommandError, Context};

/// Default port of `leasehold run`.
const DEFAULT_PORT: u16 = 7117;

/// A clap parser that accepts the name of one of the values in `all`. The help lists these names.
pub(crate) fn name_parser<T: Copy + Send + Sync + 'static, const N: usize>(
    all: [T; N],
    name: fn(T) -> &'static str,
) -> impl TypedValueParser<Value = T> {
    PossibleValuesParser::new(all.map(name)).try_map(move |text: String| {
        let is_given = |value: &T| name(*value).eq_ignore_ascii_case(&text);
        all.into_iter().find(is_given).ok_or("unknown name")
    })
}

/// The token files of a server, one for each role.
#[derive(Debug, Args)]
pub(crate) struct TokenArgs {
    /// File with the tokens of nodes and drivers. These tokens allow a client to read, and to join
    /// as a node. Each line is TOKEN, or TOKEN NAME if only the node NAME may join with it. This
    /// process sends the first token in its own requests. You can change token files and TLS files
    /// without a restart
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// File with tokens that only allow reading, for example of /metrics
    #[arg(long, hide_short_help = true, value_name = "FILE")]
    reader_token_file: Option<PathBuf>,
    /// File with tokens that also allow a client to change the cluster and to take backups.
    /// Without this file, a driver creates such a token for its own user. A node does not need
    /// this file
    #[arg(long, hide_short_help = true, value_name = "FILE")]
    admin_token_file: Option<PathBuf>,
}

/// Listening address and permissions of `run` and `driver`.
#[derive(Debug, Args)]
pub(crate) struct AccessArgs {
    /// Address to serve HTTP on. Port 0 selects a free port [default: 127.0.0.1:7117]
    #[arg(long, value_name = "ADDRESS", value_parser = parse_listen_address)]
    listen: Option<SocketAddr>,
    #[command(flatten)]
    tokens: TokenArgs,
    /// Allow faults over HTTP even if other machines can reach --listen
    #[arg(long, hide_short_help = true)]
    allow_faults: bool,
    #[command(flatten)]
    tls: TlsArgs,
}

impl AccessArgs {
    pub(crate) fn access(&self) -> Result<Access, CommandError> {
        let access = access_for_address(self.address(), &self.tokens, &self.tls)?;
        Ok(Access {
            allow_faults: self.allow_faults || self.address().ip().is_loopback(),
            ..access
        })
    }

    /// Absolute path of the token file with the highest role, for commands on this machine.
    pub(crate) fn token_file(&self) -> Option<PathBuf> {
        let tokens = &self.tokens;
        let file = tokens
            .admin_token_file
            .as_ref()
            .or(tokens.token_file.as_ref())
            .or(tokens.reader_token_file.as_ref())?;
        Some(std::path::absolute(file).unwrap_or_else(|_| file.clone()))
    }

    /// The token and TLS flags that `leasehold node` needs to connect to this server, for a
    /// suggested command line. Each flag is preceded by a space.
    pub(crate) fn node_flags(&self) -> String {
        let mut flags = String::new();
        if let Some(Ok(file)) = self.tokens.token_file.as_ref().map(std::path::absolute) {
            flags += &shell::flag("token-file", &file.to_string_lossy());
        }
        if let Ok(Some(_)) = self.tls_files() {
            flags += " --trusted-ca-file FILE --cert-file FILE --key-file FILE";
        }
        flags
    }

    /// Absolute paths of the TLS files.
    pub(crate) fn tls_files(&self) -> Result<Option<TlsFiles>, CommandError> {
        self.tls.files.files()
    }

    pub(crate) const fn transport(&self) -> TransportArgs {
        self.tls.files.transport
    }

    fn address(&self) -> SocketAddr {
        let default = SocketAddr::from((Ipv4Addr::LOCALHOST, DEFAULT_PORT));
        self.listen.unwrap_or(default)
    }

    /// Listens on the address of `--listen`. Returns the URL for clients on this machine.
    pub(crate) async fn listen(&self, tls: &Tls) -> Result<(TcpListener, String), CommandError> {
        let (listener, address) = listen(self.address()).await?;
        Ok((listener, local_url(address, tls)))
    }
}

/// Loads the tokens and TLS files for a server that listens on `listen`. If other machines can
/// reach that address, it fails without tokens or client certificates. It also fails without TLS,
/// because clients such as curl and browsers would send their tokens in plain text.
pub(crate) fn access_for_address(
    listen: SocketAddr,
    tokens: &TokenArgs,
    tls: &TlsArgs,
) -> Result<Access, CommandError> {
    let read = |file: &Option<PathBuf>| file.as_deref().map(read_token).transpose();
    let access = Access {
        token: read(&tokens.token_file)?,
        reader_tokens: read(&tokens.reader_token_file)?,
        admin_tokens: read(&tokens.admin_token_file)?,
        tls: tls.load()?,
        ..Access::default()
    };
    for (role, tokens) in access.tokens() {
        let tokens = tokens.current();
        let mut roles = tokens
            .iter()
            .filter_map(|token| access.find_token(&token.secret));
        if let Some((other, _)) = roles.find(|(other, _)| *other != role) {
            return Err(CommandError::Usage(format!(
                "{} and {} have the same token: give each role its own",
                other.token_flag(),
                role.token_flag()
            )));
        }
    }
    let is_local = listen.ip().is_loopback();
    if !is_local && !access.has_credentials() {
        return Err(CommandError::Usage(format!(
            "other machines can reach {listen}: set a token that requests must send, with \
             --token-file (`openssl rand -hex 32 > token` creates one), or use --client-cert-auth"
        )));
    }
    if !is_local && !access.tls.is_enabled() && !access.tls.allows_insecure_transport() {
        return Err(CommandError::Usage(format!(
            "other machines would send their tokens to {listen} in plain text: use TLS with \
             --cert-file, --key-file and --trusted-ca-file, or allow plain text with \
             --insecure-transport"
        )));
    }
    Ok(access)
}

/// Parses an address with a port. `localhost` means 127.0.0.1.
pub(crate) fn parse_listen_address(text: &str) -> Result<SocketAddr, String> {
    let address = match text.strip_prefix("localhost:") {
        Some(port) => format!("{}:{port}", Ipv4Addr::LOCALHOST).parse(),
        None => text.parse(),
    };
    address.map_err(|_| {
        "expected an IP address and a port, for example 127.0.0.1:7117 or [::]:7117".to_owned()
    })
}

/// Listens on an address. Returns the actual address: port 0 selects a free port.
pub(crate) async fn listen(
    requested: SocketAddr,
) -> Result<(TcpListener, SocketAddr), CommandError> {
    #[cfg(unix)]
    raise_open_file_limit();
    let listener = TcpListener::bind(requested).await;
    let listener = listener.map_err(|error| listen_error(requested, &error))?;
    let address = listener.local_addr().context("can't listen")?;
    Ok((listener, address))
}

/// Raises the soft limit of open files to the hard limit. Each client connection uses one file;
/// with the usual 1,024, clients could prevent the store from opening its files.
#[cfg(unix)]
fn raise_open_file_limit() {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    if cfg!(target_os = "macos") && limit.maximum.is_none() {
        // macOS has no hard limit by default, but it can refuse a soft limit above `OPEN_MAX`.
        const OPEN_MAX: u64 = 10_240;
        limit.current = limit.current.map(|current| current.max(OPEN_MAX));
    } else {
        limit.current = limit.maximum;
    }
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::debug!(%error, "can't raise the limit of open files");
    }
}

/// The URL for clients on this machine. Replaces an unspecified address with loopback.
pub(crate) fn local_url(mut address: SocketAddr, tls: &Tls) -> String {
    if address.ip().is_unspecified() {
        address.set_ip(match address.ip() {
            IpAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
        });
    }
    ServerUrl::new(address, tls).to_string()
}

fn listen_error(requested: SocketAddr, error: &std::io::Error) -> CommandError {
    let hint = match error.kind() {
        std::io::ErrorKind::AddrInUse => {
            ": is another instance running? Choose another address with --listen"
        }
        _ => "",
    };
    CommandError::Failed(format!("can't listen on {requested}: {error}{hint}"))
}

fn read_token(file: &Path) -> Result<BearerTokens, CommandError> {
    BearerTokens::load(file)
        .map_err(|error| CommandError::Usage(format!("can't read the token file {error}")))
}

/// Exchange protocol versions and host name of this process. `driver`, `node` and `replay` have
/// these flags.
#[derive(Debug, Args)]
pub(crate) struct ProtocolArgs {
    /// Use exactly this version of the exchange protocol
    #[arg(long, hide_short_help = true, value_name = "N", value_parser = parse_version, conflicts_with = "max_exchange_version")]
    exchange_version: Option<Version>,
    /// Use at most this version of the exchange protocol. Set it during an upgrade until all
    /// processes are upgraded, or for a rollback
    #[arg(long, hide_short_help = true, value_name = "N", value_parser = parse_version)]
    max_exchange_version: Option<Version>,
    /// Host name of this process. Packets between processes with the same host name are not
    /// compressed [default: this machine's name]
    #[arg(long, hide_short_help = true, value_name = "NAME", value_parser = parse_name)]
    host: Option<String>,
}

impl ProtocolArgs {
    /// The versions of the exchange protocol that this process offers to its peers: `default`,
    /// unless a flag limits them.
    pub(crate) fn versions(&self, default: VersionRange) -> VersionRange {
        match (self.exchange_version, self.max_exchange_version) {
            (Some(only), _) => VersionRange {
                min: only,
                max: only,
            },
            (None, Some(max)) => VersionRange {
                min: default.min.min(max),
                max,
            },
            (None, None) => default,
        }
    }

    pub(crate) fn host(&self) -> String {
        self.host.clone().unwrap_or_else(host_name)
    }
}

fn parse_version(text: &str) -> Result<Version, String> {
    let version = text.parse().ok();
    let supported = version.filter(|version| SUPPORTED_VERSIONS.contains(*version));
    supported.ok_or_else(|| format!("this release supports the versions {SUPPORTED_VERSIONS}"))
}

pub(crate) fn parse_revision(text: &str) -> Result<u64, String> {
    let revision = text.parse().ok().filter(|revision| *revision > 0);
    revision.ok_or_else(|| "a revision is a whole number from 1".to_owned())
}

/// Parses the name of a node or a host.
pub(crate) fn parse_name(text: &str) -> Result<String, String> {
    if is_name(text) {
        Ok(text.to_owned())
    } else {
        Err(NAME_RULES.to_owned())
    }
}

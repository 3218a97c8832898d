//! [`EtcdOptions`]: address, TLS files and user of an etcd. Also available without the feature
//! `etcd`, so that the command line can name the missing feature.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use thiserror::Error;

/// How to connect to an etcd.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EtcdOptions {
    /// The members of etcd, and the prefix below which the cluster keeps its keys.
    pub address: EtcdAddress,
    /// File with the certificates of trusted authorities. `None`: those of the system.
    pub cacert: Option<PathBuf>,
    /// File with the client's certificate.
    pub cert: Option<PathBuf>,
    /// File with the private key of `cert`.
    pub key: Option<PathBuf>,
    /// The user, if etcd requires authentication.
    pub user: Option<User>,
    /// The file of the user's password. It is read again for each login.
    pub password_file: Option<PathBuf>,
    /// Time-out of a request, including all attempts.
    pub timeout: Duration,
    /// A member is defragmented only if its database file is larger than this number of bytes, and
    /// less than half of the file is in use.
    pub defragment_above: u64,
}

impl EtcdOptions {
    /// Options without TLS files and without a user. The time-out is 20 s for two reasons: etcd
    /// itself gives up on a request only after 7 s, and the store should work with a latency of 4
    /// s, which each step of opening a connection then takes.
    pub fn new(address: EtcdAddress) -> Self {
        Self {
            address,
            cacert: None,
            cert: None,
            key: None,
            user: None,
            password_file: None,
            timeout: Duration::from_secs(20),
            defragment_above: 128 << 20,
        }
    }

    /// Whether connections use TLS: the address requests it, or there is a certificate.
    pub fn is_tls(&self) -> bool {
        self.address.tls || self.cacert.is_some() || self.cert.is_some()
    }
}

/// A user of etcd. The debug output hides the password.
#[derive(Clone, PartialEq, Eq)]
pub struct User {
    /// The name with which the client logs in.
    pub name: String,
    /// The password that the process had at its start. [`EtcdOptions::password_file`] can supply a
    /// newer one.
    pub password: String,
}

impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("User")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

/// Key prefix if the address contains none.
const DEFAULT_PREFIX: &str = "leasehold";

/// etcd's port for clients.
const DEFAULT_PORT: u16 = 2379;

/// An address `etcd://host:port[,host:port…][/prefix]`, or `etcds://…` for TLS.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EtcdAddress {
    /// Members, each as `host:port`.
    pub members: Vec<String>,
    /// Prefix of all keys, without the slash that follows it.
    pub prefix: String,
    /// Whether the scheme is `etcds`.
    pub tls: bool,
}

/// An invalid address.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("`{address}` is not an address of etcd: {reason}")]
pub struct AddressError {
    address: String,
    reason: String,
}

impl EtcdAddress {
    /// Whether a text begins with `etcd:` or `etcds:`. The rest of it need not be a valid address.
    pub fn has_etcd_scheme(text: &str) -> bool {
        text.starts_with("etcd:") || text.starts_with("etcds:")
    }
}

impl FromStr for EtcdAddress {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let invalid = |reason: &str| AddressError {
            // The part before an @ may contain a password, so it is left out of the message.
            address: text.rsplit('@').next().unwrap_or_default().to_owned(),
            reason: reason.to_owned(),
        };
        let (tls, rest) = match text.split_once("://") {
            Some(("etcd", rest)) => (false, rest),
            Some(("etcds", rest)) => (true, rest),
            _ => return Err(invalid("expected etcd://host:port[,host:port…]/prefix")),
        };
        if rest.contains('@') {
            return Err(invalid("set the user with --user, not in the address"));
        }
        let (members, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let members: Result<Vec<_>, _> = members.split(',').map(parse_member).collect();
        let prefix = prefix.trim_end_matches('/');
        if prefix.chars().any(char::is_control) {
            return Err(invalid("the prefix contains control characters"));
        }
        Ok(Self {
            members: members.map_err(|reason| invalid(&reason))?,
            prefix: match prefix {
                "" => DEFAULT_PREFIX.to_owned(),
                prefix => prefix.to_owned(),
            },
            tls,
        })
    }
}

/// Parses `host` or `host:port` into `host:port`.
fn parse_member(text: &str) -> Result<String, String> {
    let (host, port) = match text.rsplit_once(':') {
        // `[::1]` ends with a bracket and has no port.
        Some((host, port)) if !port.ends_with(']') => (host, Some(port)),
        _ => (text, None),
    };
    let port = match port.map(str::parse::<u16>) {
        None => DEFAULT_PORT,
        Some(Ok(port @ 1..)) => port,
        Some(_) => return Err(format!("`{text}` has no valid port")),
    };
    let is_valid = match host
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
    {
        Some(ipv6) => is_made_of(ipv6, |c| c.is_ascii_hexdigit() || ":.".contains(c)),
        None => is_made_of(host, |c| c.is_ascii_alphanumeric() || "-._".contains(c)),
    };
    if !is_valid {
        return Err(format!(
            "`{text}` has no valid host, expected for example localhost:2379"
        ));
    }
    Ok(format!("{host}:{port}"))
}

fn is_made_of(text: &str, is_allowed: impl Fn(char) -> bool) -> bool {
    !text.is_empty() && text.chars().all(is_allowed)
}

impl fmt::Display for EtcdAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.tls { "etcds" } else { "etcd" };
        write!(f, "{scheme}://{}/{}", self.members.join(","), self.prefix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_completed_and_round_trip() {
        for (text, complete) in [
            ("etcd://localhost", "etcd://localhost:2379/leasehold"),
            ("etcd://a:1,b:2,c", "etcd://a:1,b:2,c:2379/leasehold"),
            (
                "etcd://10.0.0.1:2379/prod/eu/",
                "etcd://10.0.0.1:2379/prod/eu",
            ),
            ("etcds://[::1]:4001/x", "etcds://[::1]:4001/x"),
            ("etcds://[::1]", "etcds://[::1]:2379/leasehold"),
        ] {
            let address: EtcdAddress = text.parse().unwrap();
            assert_eq!(address.to_string(), complete);
            assert_eq!(address.to_string().parse(), Ok(address));
        }
    }

    #[test]
    fn rejects_invalid_addresses_without_showing_passwords() {
        for text in [
            "etcd:localhost",
            "etcd://",
            "etcd:///prefix",
            "etcd://a,,b",
            "etcd://a:0",
            "etcd://a:port",
            "etcd://a:70000",
            "etcd://a b",
            "etcd://::1",
            "etcd://[]:1",
            "etcd://a/x\n",
            "http://a:2379",
            "sled",
        ] {
            assert!(text.parse::<EtcdAddress>().is_err(), "{text}");
        }
        let error = "etcd://root:secret@a".parse::<EtcdAddress>().unwrap_err();
        assert!(!error.to_string().contains("secret"), "{error}");
    }
}

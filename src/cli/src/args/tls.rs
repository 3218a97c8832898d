//! Flags for TLS. They have the names of the flags of etcd's server, and of `etcdctl`.

use std::path::{Path, PathBuf};

use clap::Args;
use leasehold_embed::http_client::PlainTextError;
use leasehold_embed::tls::{Tls, TlsError, TlsFiles};

use crate::output::CommandError;

/// Heading of these flags in the help.
const HEADING: &str = "TLS";

/// The permission to send secrets without TLS. It applies to every connection of a command.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct TransportArgs {
    /// Allow tokens and passwords to cross the network without TLS, in plain text
    #[arg(long, hide_short_help = true, help_heading = HEADING)]
    pub insecure_transport: bool,
}

impl TransportArgs {
    fn apply(self, tls: Tls) -> Tls {
        if self.insecure_transport {
            tls.with_insecure_transport()
        } else {
            tls
        }
    }
}

/// TLS files of a command that connects to a server.
#[derive(Debug, Args)]
pub(crate) struct TlsFileArgs {
    /// Certificate of this process (PEM). It is used both as a server and as a client certificate
    #[arg(long, hide_short_help = true, help_heading = HEADING, value_name = "FILE")]
    cert_file: Option<PathBuf>,
    /// Private key for --cert-file
    #[arg(long, hide_short_help = true, help_heading = HEADING, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// CA certificates to verify other processes with. Required for TLS
    #[arg(long, hide_short_help = true, help_heading = HEADING, value_name = "FILE")]
    trusted_ca_file: Option<PathBuf>,
    #[command(flatten)]
    pub transport: TransportArgs,
}

impl TlsFileArgs {
    /// The TLS files with absolute paths, or `None` if none is given.
    ///
    /// This function checks which flags need each other. clap can't do that, because values from a
    /// settings file are only defaults to it, and it does not check defaults.
    pub(crate) fn files(&self) -> Result<Option<TlsFiles>, CommandError> {
        let absolute = |file: &Path| std::path::absolute(file).unwrap_or_else(|_| file.to_owned());
        let files = [&self.cert_file, &self.key_file, &self.trusted_ca_file];
        let why = match files.map(|file| file.as_deref().map(absolute)) {
            [None, None, None] => return Ok(None),
            [Some(_), None, _] | [None, Some(_), _] => {
                "--cert-file and --key-file must be used together"
            }
            [_, _, None] => {
                "--cert-file requires --trusted-ca-file, to verify other processes with"
            }
            [cert, key, Some(trusted_ca)] => {
                let identity = cert.zip(key);
                return Ok(Some(TlsFiles {
                    trusted_ca,
                    identity,
                }));
            }
        };
        Err(CommandError::Usage(why.to_owned()))
    }

    /// Loads the TLS files for a command that only connects to servers.
    pub(crate) fn load(&self) -> Result<Tls, CommandError> {
        let tls = self.files()?.map(|files| Tls::load(&files, false));
        Ok(self.transport.apply(tls.transpose()?.unwrap_or_default()))
    }
}

/// TLS flags of a command that has a server.
#[derive(Debug, Args)]
pub(crate) struct TlsArgs {
    #[command(flatten)]
    pub files: TlsFileArgs,
    /// Require each client to have a certificate that is signed by a CA in --trusted-ca-file. The
    /// subject of the certificate sets the client's role: O=leasehold:reader, O=leasehold:node or
    /// O=leasehold:admin
    #[arg(long, hide_short_help = true, help_heading = HEADING)]
    client_cert_auth: bool,
}

impl TlsArgs {
    /// Loads the TLS files for a process that runs a server and also connects to other servers.
    pub(crate) fn load(&self) -> Result<Tls, CommandError> {
        let transport = self.files.transport;
        match self.files.files()? {
            None if !self.client_cert_auth => Ok(transport.apply(Tls::default())),
            Some(files) if files.identity.is_some() => {
                Ok(transport.apply(Tls::load(&files, self.client_cert_auth)?))
            }
            _ => Err(CommandError::Usage(
                "a server with TLS requires --cert-file, --key-file and --trusted-ca-file"
                    .to_owned(),
            )),
        }
    }
}

impl From<TlsError> for CommandError {
    fn from(error: TlsError) -> Self {
        Self::Usage(error.to_string())
    }
}

impl From<PlainTextError> for CommandError {
    fn from(error: PlainTextError) -> Self {
        Self::Usage(error.to_string())
    }
}

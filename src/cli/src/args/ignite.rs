//! The flags with which `leasehold import` connects to the REST API of Apache Ignite 3.
//!
//! When clap refuses a value, it prints that value. The URL and the user can contain a password, so
//! clap takes them as plain strings, and this module parses them.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use leasehold_daemon::api_client::server_url;
use leasehold_embed::http_client::ServerUrl;
use leasehold_import::RestApi;
use leasehold_text::duration;

use crate::args::password::{check_has_no_password, read_password};
use crate::args::tls::TlsFileArgs;
use crate::output::CommandError;

/// The address of a running cluster, and the credentials for it.
#[derive(Debug, Args)]
pub(crate) struct IgniteArgs {
    /// Read the running cluster from the REST API of one of its nodes, such as http://HOST:10300
    #[arg(long, value_name = "URL")]
    ignite: Option<String>,
    /// Ignite user, for basic authentication
    #[arg(long, value_name = "NAME", requires = "ignite")]
    user: Option<String>,
    /// File with the password on its first line. You can also put the password itself into
    /// LEASEHOLD_IGNITE_PASSWORD
    #[arg(long, value_name = "FILE", requires = "user")]
    password_file: Option<PathBuf>,
    /// Maximum time for each answer of the cluster
    #[arg(long, value_name = "DURATION", default_value = "20s", requires = "ignite", value_parser = duration::parse)]
    timeout: Duration,
    #[command(flatten)]
    tls: TlsFileArgs,
}

impl IgniteArgs {
    /// A client for the REST API at `--ignite`, or `None` without that flag. It sends no request
    /// yet.
    pub(crate) fn api(&self) -> Result<Option<RestApi>, CommandError> {
        let usage = |why: &str| Err(CommandError::Usage(why.to_owned()));
        let url = match &self.ignite {
            None if self.tls.files()?.is_some() => {
                return usage("--trusted-ca-file requires --ignite");
            }
            None => return Ok(None),
            Some(url) if url.contains('@') => {
                return usage(
                    "the URL of --ignite must have no login: use --user and --password-file",
                );
            }
            Some(url) if url.contains('#') || url.parse::<ServerUrl>().is_err() => {
                return usage("--ignite expects http://HOST:PORT or https://HOST:PORT");
            }
            Some(url) => url,
        };
        let tls = self.tls.load()?;
        let url = server_url(url, &tls)?;
        let user = self.user.as_deref();
        let user = user.map(|user| self.login(user)).transpose()?;
        if user.is_some() {
            url.check_transport("password", &tls)?;
        }
        Ok(Some(RestApi::new(url, user, &tls, self.timeout)))
    }

    /// Returns the user name and the password. The password comes from `--password-file`, or else
    /// from the environment.
    fn login<'a>(&self, user: &'a str) -> Result<(&'a str, String), CommandError> {
        const VARIABLE: &str = "LEASEHOLD_IGNITE_PASSWORD";
        check_has_no_password(user, VARIABLE)?;
        let password = read_password(self.password_file.as_deref(), VARIABLE)?;
        Ok((user, password))
    }
}

//! The files in which a driver leaves the admin token for its user.

use std::path::{Path, PathBuf};

use leasehold_embed::sockets::host_name;

/// The state directory of the program under test, so that killed drivers leave nothing in the home
/// directory.
pub const STATE_HOME: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/state");

/// The file with the extension `token` or `html` of the driver at `url`.
pub fn owner_file(url: &str, extension: &str) -> PathBuf {
    let address = url.trim_start_matches("http://").replace(':', "-");
    let name = format!("leasehold/{}/{address}.{extension}", host_name());
    Path::new(STATE_HOME).join(name)
}

/// The admin token of the driver at `url`.
pub fn owner_token(url: &str) -> String {
    let text = std::fs::read_to_string(owner_file(url, "token")).unwrap();
    text.trim().to_owned()
}

/// The value of the header `Authorization` for an administrator of the driver at `url`.
pub fn as_owner(url: &str) -> String {
    format!("Bearer {}", owner_token(url))
}

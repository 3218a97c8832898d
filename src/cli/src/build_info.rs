//! The version, the features, the commit and the built-in scenarios of this build.
//!
//! The `leasehold` binary passes the commit and the scenarios to `program::main`, which stores them
//! here for the commands.

use std::sync::OnceLock;

/// The program passes its commit at run time, so that a new commit does not rebuild this crate.
static COMMIT: OnceLock<&str> = OnceLock::new();

/// The program passes its scenarios too, because their files are not in the package of this crate.
static SCENARIOS: OnceLock<&[(&str, &str)]> = OnceLock::new();

/// Sets the commit and the built-in scenarios. Only the first call has an effect.
pub(crate) fn set(commit: &'static str, scenarios: &'static [(&str, &str)]) {
    COMMIT.get_or_init(|| commit);
    SCENARIOS.get_or_init(|| scenarios);
}

/// Names and TOML texts of the built-in scenarios.
pub(crate) fn scenarios() -> &'static [(&'static str, &'static str)] {
    SCENARIOS.get().copied().unwrap_or_default()
}

/// The commit from which the program was built, as `git describe` prints it.
pub(crate) fn commit() -> &'static str {
    COMMIT.get().copied().unwrap_or("unknown commit")
}

/// The release, and the optional features that this build has.
pub(crate) fn version() -> String {
    let features = if cfg!(feature = "etcd") {
        "etcd, tls, zstd"
    } else {
        "tls, zstd"
    };
    format!("{} (features: {features})", env!("CARGO_PKG_VERSION"))
}

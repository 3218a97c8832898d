//! The version, the features and the commit of this build.

use std::sync::OnceLock;

/// The program passes its commit at run time, so that a new commit does not rebuild this crate.
static COMMIT: OnceLock<&str> = OnceLock::new();

/// Sets the commit. Only the first call has an effect.
pub(crate) fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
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

//! The warnings that this process has printed.
//!
//! An HTML page is often read without the terminal of its command, so each page repeats these
//! warnings. A command must therefore write its page after it has printed them.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Bounds the memory of a command that runs for a long time. Later warnings are not recorded.
const MAX_WARNINGS: usize = 100;

static WARNINGS: Mutex<Vec<String>> = Mutex::new(Vec::new());

fn warnings() -> MutexGuard<'static, Vec<String>> {
    WARNINGS.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) fn record(warning: &str) {
    let mut warnings = warnings();
    if warnings.len() < MAX_WARNINGS {
        warnings.push(warning.to_owned());
    }
}

/// The warnings in the order in which they were printed, without the prefix `warning:`.
pub(crate) fn all() -> Vec<String> {
    warnings().clone()
}

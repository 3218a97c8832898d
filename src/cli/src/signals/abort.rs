//! How a signal ends a command that does not handle signals itself: the temporary files are
//! removed, and the process exits.

use leasehold_daemon::temporaries::Temporaries;

use crate::output::{clear_status_line, print_message, queue};
use crate::signals::EndSignal;

/// Removes the temporary files, and ends the process with the exit code of the signal.
pub(crate) fn abort(signal: EndSignal) -> ! {
    // The lock is held until the process exits, for `wait_for_removal`.
    let temporaries = Temporaries::lock();
    let message = if temporaries.remove_all() {
        format!("{signal}: temporary files are removed")
    } else {
        signal.to_string()
    };
    // Standard error may be a pipe that is not read.
    queue::with_timeout(move || {
        clear_status_line();
        print_message(&message);
        queue::flush();
    });
    signal.exit()
}

/// Blocks until the process exits if [`abort`] has begun, and otherwise returns at once. The
/// removal can make the running command fail, but the exit code must be that of the signal.
pub(crate) fn wait_for_removal() {
    drop(Temporaries::lock());
}

//! Signals that end a command.
//!
//! [`Signals`] hides the differences between Unix and Windows. Each command decides what a signal
//! means for it, mostly with the helpers in `live.rs`.

use std::fmt::{self, Display};
use std::io;

#[cfg(unix)]
use tokio::signal::unix::Signal;
#[cfg(unix)]
use tokio::signal::unix::SignalKind;
#[cfg(unix)]
use tokio::signal::unix::signal;
#[cfg(windows)]
use tokio::signal::windows::{CtrlC, ctrl_c};

/// A signal that ends a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(not(unix), allow(dead_code, reason = "there is only Ctrl-C"))]
pub(crate) enum EndSignal {
    /// SIGINT, from Ctrl-C.
    Interrupt,
    /// SIGTERM.
    Terminate,
    /// SIGHUP.
    HangUp,
}

impl EndSignal {
    /// Exit code of a command that the signal has ended before it was finished: as in a shell,
    /// 128 + the number of the signal.
    pub(crate) const fn exit_code(self) -> u8 {
        match self {
            Self::Interrupt => 130,
            Self::Terminate => 143,
            Self::HangUp => 129,
        }
    }

    /// Ends the process with [`exit_code`](Self::exit_code).
    pub(crate) fn exit(self) -> ! {
        std::process::exit(self.exit_code().into())
    }
}

impl Display for EndSignal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Interrupt => "interrupted",
            Self::Terminate => "terminated",
            Self::HangUp => "terminal closed",
        })
    }
}

/// SIGINT, SIGTERM and SIGHUP, caught from the moment this is created. On Windows only Ctrl-C is
/// caught.
///
/// A signal that was ignored when the process started stays ignored. `nohup` relies on that.
#[derive(Debug)]
pub(crate) struct Signals {
    #[cfg(unix)]
    interrupt: Option<Signal>,
    #[cfg(unix)]
    terminate: Option<Signal>,
    #[cfg(unix)]
    hang_up: Option<Signal>,
    #[cfg(windows)]
    interrupt: CtrlC,
}

impl Signals {
    /// Starts to catch the signals. It must be called within a tokio runtime.
    pub(crate) fn catch() -> io::Result<Self> {
        // Catch SIGXFSZ, so that a write beyond the limit of `ulimit -f` fails with an error
        // instead of killing the process.
        #[cfg(unix)]
        let _ = signal(SignalKind::from_raw(rustix::process::Signal::XFSZ.as_raw()))?;
        Ok(Self {
            #[cfg(unix)]
            interrupt: catch_unless_ignored(SignalKind::interrupt())?,
            #[cfg(unix)]
            terminate: catch_unless_ignored(SignalKind::terminate())?,
            #[cfg(unix)]
            hang_up: catch_unless_ignored(SignalKind::hangup())?,
            #[cfg(windows)]
            interrupt: ctrl_c()?,
        })
    }

    /// Waits for a signal.
    #[cfg(unix)]
    pub(crate) async fn wait(&mut self) -> EndSignal {
        tokio::select! {
            () = receive(self.interrupt.as_mut()) => EndSignal::Interrupt,
            () = receive(self.terminate.as_mut()) => EndSignal::Terminate,
            () = receive(self.hang_up.as_mut()) => EndSignal::HangUp,
        }
    }

    /// Waits for a signal.
    #[cfg(windows)]
    pub(crate) async fn wait(&mut self) -> EndSignal {
        self.interrupt.recv().await;
        EndSignal::Interrupt
    }
}

#[cfg(unix)]
fn catch_unless_ignored(kind: SignalKind) -> io::Result<Option<Signal>> {
    let number = kind.as_raw_value();
    if is_ignored_in_proc(number).unwrap_or_else(|| is_ignored_by_child(number)) {
        return Ok(None);
    }
    signal(kind).map(Some)
}

/// Waits for a signal, or forever if it is not caught.
#[cfg(unix)]
async fn receive(signal: Option<&mut Signal>) {
    match signal {
        Some(signal) => {
            signal.recv().await;
        }
        None => std::future::pending().await,
    }
}

/// Whether this process ignores a signal; `None` without Linux's `/proc`. Asking `sigaction` would
/// need unsafe code.
#[cfg(unix)]
fn is_ignored_in_proc(number: i32) -> Option<bool> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let mask = status
        .lines()
        .find_map(|line| line.strip_prefix("SigIgn:"))?;
    let mask = u128::from_str_radix(mask.trim(), 16).ok()?;
    Some(mask & (1 << (number - 1)) != 0)
}

/// Whether this process ignores a signal, for systems without `/proc`. It starts a shell that sends
/// the signal to itself. A child inherits the signals that its parent ignores, so the shell
/// survives only if the signal is ignored.
#[cfg(unix)]
fn is_ignored_by_child(number: i32) -> bool {
    let mut shell = std::process::Command::new("/bin/sh");
    let output = shell.arg("-c").arg(format!("kill -{number} $$")).output();
    output.is_ok_and(|output| output.status.success())
}

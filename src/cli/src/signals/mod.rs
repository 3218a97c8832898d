//! Signals that end a command.
//!
//! [`catch`] receives them for the whole process, from its start. Without a handler, the first
//! process of a container would ignore them. A command that can end in a better way than at once
//! takes them over with [`Signals`].

pub(crate) mod abort;

use std::fmt::{self, Display};
use std::io;
use std::sync::{Mutex, PoisonError};

#[cfg(unix)]
use tokio::signal::unix::{Signal, SignalKind, signal};
#[cfg(windows)]
use tokio::signal::windows::{CtrlC, ctrl_c};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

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

/// The sender to the latest [`Signals`].
static SUBSCRIBER: Mutex<Option<UnboundedSender<EndSignal>>> = Mutex::new(None);

/// Catches signals on a thread of its own, until the process ends. A signal goes to [`Signals`] if
/// the command holds one, and otherwise to `abort`.
#[allow(clippy::disallowed_methods, reason = "the command may block")]
pub(crate) fn catch(abort: fn(EndSignal) -> !) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build()?;
    let mut handlers = runtime.block_on(async { Handlers::install() })?;
    std::thread::Builder::new().spawn(move || {
        loop {
            let signal = runtime.block_on(handlers.wait());
            let subscriber = SUBSCRIBER.lock().unwrap_or_else(PoisonError::into_inner);
            let sent = subscriber.as_ref().map(|sender| sender.send(signal));
            if !matches!(sent, Some(Ok(()))) {
                abort(signal);
            }
        }
    })?;
    Ok(())
}

/// The signals of the process, for a command that handles them itself. While this value exists, a
/// signal does not end the process.
#[derive(Debug)]
pub(crate) struct Signals(UnboundedReceiver<EndSignal>);

impl Signals {
    /// Receives all signals from now on, instead of any earlier `Signals`.
    pub(crate) fn take_over() -> Self {
        let (sender, receiver) = unbounded_channel();
        *SUBSCRIBER.lock().unwrap_or_else(PoisonError::into_inner) = Some(sender);
        Self(receiver)
    }

    /// Waits for a signal.
    pub(crate) async fn wait(&mut self) -> EndSignal {
        match self.0.recv().await {
            Some(signal) => signal,
            None => std::future::pending().await,
        }
    }
}

/// The handlers of SIGINT, SIGTERM and SIGHUP. On Windows only Ctrl-C is caught.
///
/// A signal that was ignored when the process started stays ignored. `nohup` relies on that.
struct Handlers {
    #[cfg(unix)]
    interrupt: Option<Signal>,
    #[cfg(unix)]
    terminate: Option<Signal>,
    #[cfg(unix)]
    hang_up: Option<Signal>,
    #[cfg(windows)]
    interrupt: CtrlC,
}

impl Handlers {
    /// Starts to catch the signals. It must be called within a tokio runtime.
    fn install() -> io::Result<Self> {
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
    async fn wait(&mut self) -> EndSignal {
        tokio::select! {
            () = receive(self.interrupt.as_mut()) => EndSignal::Interrupt,
            () = receive(self.terminate.as_mut()) => EndSignal::Terminate,
            () = receive(self.hang_up.as_mut()) => EndSignal::HangUp,
        }
    }

    /// Waits for a signal.
    #[cfg(windows)]
    async fn wait(&mut self) -> EndSignal {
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
        Some(signal) => signal.recv().await,
        None => std::future::pending().await,
    };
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

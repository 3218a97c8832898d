//! [`Deleter`] is a background thread that deletes compacted history from sled. A compaction itself
//! deletes only a first slice of about 2,000 rows. This thread deletes the rest slice by slice, and
//! lets commits run in between, so that a long history does not delay renewals.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::thread::{Builder, JoinHandle};

use crate::sled::database::Database;

/// The handle of the thread that deletes the compacted history of one database.
#[derive(Debug)]
pub(crate) struct Deleter {
    wake: SyncSender<()>,
    thread: JoinHandle<()>,
}

impl Deleter {
    /// Starts the thread. It does nothing before the first [`wake`](Self::wake).
    pub(crate) fn spawn(database: Arc<Database>) -> io::Result<Self> {
        let (wake, woken) = sync_channel(1);
        let builder = Builder::new().name("sled-deleter".to_owned());
        let thread = builder.spawn(move || run(&database, &woken))?;
        Ok(Self { wake, thread })
    }

    /// Lets the thread delete all history that is compacted by now.
    pub(crate) fn wake(&self) {
        // If the channel is full, it already has a wake-up from an earlier call.
        let _ = self.wake.try_send(());
    }

    /// Ends the thread, and waits for it. The thread deletes at most one more slice of history, and
    /// leaves the rest for the next start.
    pub(crate) fn stop(self) {
        drop(self.wake);
        let _ = self.thread.join();
    }
}

fn run(database: &Database, woken: &Receiver<()>) {
    while woken.recv().is_ok() {
        while woken.try_recv() != Err(TryRecvError::Disconnected) {
            // An error is not reported here. The next call of `compact` tries to delete the same
            // rows, and returns the error to its caller.
            if database.delete_slice() != Ok(true) {
                break;
            }
        }
    }
}

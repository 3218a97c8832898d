//! [`Deleter`]: a thread that deletes compacted history, in slices between the commits.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::thread::{Builder, JoinHandle};

use crate::sled::database::Database;

/// The thread of one database.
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
        // If the channel is full, the thread is about to wake.
        let _ = self.wake.try_send(());
    }

    /// Ends the thread after at most one more slice.
    pub(crate) fn stop(self) {
        drop(self.wake);
        let _ = self.thread.join();
    }
}

fn run(database: &Database, woken: &Receiver<()>) {
    while woken.recv().is_ok() {
        while woken.try_recv() != Err(TryRecvError::Disconnected) {
            // After an error, the next compaction begins with the same slice and returns the error.
            if database.delete_slice() != Ok(true) {
                break;
            }
        }
    }
}

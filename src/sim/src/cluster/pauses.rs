//! Pauses the processes of a cluster, and holds back their events until they resume.

use std::time::Duration;

use leasehold_scenario::Process;

use crate::cluster::Cluster;
use crate::cluster::event::Event;
use crate::cluster::process::Mailbox;

impl Cluster {
    /// Pauses a process. Events that arrive during the pause wait in its mailbox, and the process
    /// handles them when it resumes.
    pub(super) fn pause(&mut self, process: Process, duration: Duration) {
        let until = self.ctx.now + duration;
        if let Some(mailbox) = self.mailbox(process) {
            mailbox.pause(until);
            self.ctx.schedule(until, Event::Resumed(process));
        }
    }

    /// Deals with an event that can't be handled at once. If its process is paused, the event is
    /// put into the *mailbox* of that process, where it waits for the end of the pause. If the
    /// process has stopped or restarted, the event is dropped.
    ///
    /// For [`Event::Resumed`], which ends a pause, this returns the oldest event from the mailbox.
    pub(super) fn defer_or_resume(&mut self, event: Event) -> Option<Event> {
        if let Event::Resumed(process) = event {
            return self.resume(process).filter(|event| self.is_current(event));
        }
        if let Some(mailbox) = self.paused_mailbox(&event) {
            mailbox.defer(event);
        }
        None
    }

    /// If an event is for a paused process, returns that process's mailbox, in which its events
    /// wait until the pause ends.
    #[inline]
    pub(super) fn paused_mailbox(&mut self, event: &Event) -> Option<&mut Mailbox> {
        self.mailbox(event.process()?)
            .filter(|mailbox| mailbox.is_paused())
    }

    fn mailbox(&mut self, process: Process) -> Option<&mut Mailbox> {
        match process {
            Process::Store => Some(&mut self.store.mailbox),
            Process::Driver(index) => self
                .drivers
                .get_mut(index)
                .map(|driver| &mut driver.mailbox),
            Process::Node(index) => self.nodes.get_mut(index).map(|node| &mut node.mailbox),
        }
    }

    /// The events for a paused process wait in its mailbox. If the pause is over, this takes the
    /// oldest of them, and schedules another [`Event::Resumed`] to fetch the next one. Returns
    /// `None` if the mailbox is empty, or if another pause has extended this one.
    fn resume(&mut self, process: Process) -> Option<Event> {
        let now = self.ctx.now;
        let event = self.mailbox(process)?.resume(now);
        // A *freeze* is a pause that also stops the monotonic clock of the process, so let that
        // clock run again. The call of `connected` gives a node the time of its wall clock, which
        // has kept running. From the difference, the node can tell that it was frozen.
        if event.is_some() || !self.mailbox(process)?.is_paused() {
            match process {
                Process::Node(index) => {
                    self.nodes[index].monotonic.resume(now);
                    self.nodes[index].connected(now);
                }
                Process::Driver(index) => self.drivers[index].monotonic.resume(now),
                Process::Store => {}
            }
        }
        match event {
            Some(_) => self.ctx.schedule(now, Event::Resumed(process)),
            None => self.update_serving(),
        }
        event
    }

    pub(super) fn resume_all(&mut self) {
        let now = self.ctx.now;
        let drivers = (0..self.drivers.len()).map(Process::Driver);
        let nodes = (0..self.nodes.len()).map(Process::Node);
        for process in drivers.chain(nodes).chain([Process::Store]) {
            let mailbox = self.mailbox(process);
            // A process that is still paused at the scenario's `heal` resumes early. The scenario
            // `node-crashes-as-freeze-ends` reaches this.
            if mailbox.is_some_and(|mailbox| mailbox.end_pause(now)) {
                self.ctx.schedule(now, Event::Resumed(process));
            }
        }
    }
}

//! The queue of future events, which drives simulated time, and the hash of the events that were
//! handled.
//!
//! The cluster takes one event at a time from the queue, and moves its time forward to that event.
//! The sequence of handled events is the *trace*. The same seed must always give the same trace,
//! and comparing the hashes of two runs shows whether it did.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

use leasehold_format::model::time::ClusterTime;

/// A queue of events, ordered by time. Events with the same time leave it in insertion order.
pub(crate) struct EventQueue<E> {
    /// Orders the events. They are large and expensive to move, so the heap contains only their
    /// indexes in `events`.
    heap: BinaryHeap<HeapEntry>,
    events: Vec<Option<E>>,
    /// Indexes of the slots in `events` that are empty and can be used again.
    free: Vec<usize>,
    /// The number of events that were pushed so far. It orders events with the same time.
    sequence: u64,
}

/// The sort key of an event. `BinaryHeap` pops the greatest entry first, so the order is reversed:
/// the earliest event has the greatest entry.
#[derive(PartialEq, Eq)]
struct HeapEntry {
    at: ClusterTime,
    sequence: u64,
    /// The index of the event in [`EventQueue::events`].
    index: usize,
}

impl HeapEntry {
    /// Combines the time and the sequence number into one number. This is for speed: the processor
    /// can compare two such numbers without a branch.
    fn order(&self) -> u128 {
        u128::from(self.at.micros()) << 64 | u128::from(self.sequence)
    }
}

impl Ord for HeapEntry {
    fn cmp(&self, other: &Self) -> Ordering {
        other.order().cmp(&self.order())
    }
}

impl PartialOrd for HeapEntry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<E> Default for EventQueue<E> {
    fn default() -> Self {
        Self {
            heap: BinaryHeap::new(),
            events: Vec::new(),
            free: Vec::new(),
            sequence: 0,
        }
    }
}

impl<E> EventQueue<E> {
    /// Adds an event. It is inlined because events are expensive to copy.
    #[inline(always)]
    pub(crate) fn push(&mut self, at: ClusterTime, event: E) {
        let index = self.add_entry(at);
        self.events[index] = Some(event);
    }

    /// Reserves a slot in `events` for an event at this time, and adds its entry to the heap.
    /// Returns the index of the slot.
    fn add_entry(&mut self, at: ClusterTime) -> usize {
        let index = self.free.pop().unwrap_or_else(|| {
            self.events.push(None);
            self.events.len() - 1
        });
        self.sequence += 1;
        self.heap.push(HeapEntry {
            at,
            sequence: self.sequence,
            index,
        });
        index
    }

    pub(crate) fn remove(&mut self, matches: impl Fn(&E) -> bool) {
        self.heap.retain(|HeapEntry { index, .. }| {
            let removed = self.events[*index].take_if(|event| matches(event));
            if removed.is_some() {
                self.free.push(*index);
            }
            removed.is_none()
        });
    }

    pub(crate) fn next_at(&self) -> Option<ClusterTime> {
        self.heap.peek().map(|entry| entry.at)
    }

    /// Removes the earliest event, and returns it with its time.
    #[inline(always)]
    pub(crate) fn pop(&mut self) -> Option<(ClusterTime, E)> {
        let HeapEntry { at, index, .. } = self.heap.pop()?;
        self.free.push(index);
        Some((at, self.events.get_mut(index)?.take()?))
    }
}

/// A running hash of the events that a simulation has handled. It is used to verify that two runs
/// had the same events in the same order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct TraceHash(u64);

impl Default for TraceHash {
    fn default() -> Self {
        Self(0xCBF2_9CE4_8422_2325)
    }
}

impl TraceHash {
    pub(crate) fn add_word(&mut self, word: u64) {
        self.0 = (self.0 ^ word)
            .wrapping_mul(0x9E37_79B9_7F4A_7C15)
            .rotate_left(29);
    }

    pub(crate) fn add_words(&mut self, words: &[u64]) {
        for word in words.iter() {
            self.add_word(*word);
        }
    }

    pub(crate) fn add_text(&mut self, text: &str) {
        self.add_word(text.len() as u64);
        for byte in text.bytes() {
            self.add_word(u64::from(byte));
        }
    }

    pub(crate) fn value(self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::collection::vec;
    use proptest::{prop_assert_eq, proptest};

    use super::*;

    proptest! {
        #[test]
        fn order_is_that_of_a_stable_sort_by_time(steps in vec((0..20_u64, 0..3_usize), 0..300)) {
            let mut queue = EventQueue::default();
            let mut expected: Vec<(ClusterTime, usize)> = Vec::new();
            let mut now = ClusterTime::ZERO;
            for (number, (delay, pops)) in steps.into_iter().enumerate() {
                let at = now + Duration::from_micros(delay);
                queue.push(at, number);
                expected.push((at, number));
                expected.sort_by_key(|(at, _)| *at);
                for _ in 0..pops.min(expected.len()) {
                    let next = expected.remove(0);
                    now = next.0;
                    prop_assert_eq!(queue.next_at(), Some(next.0));
                    prop_assert_eq!(queue.pop(), Some(next));
                }
            }
        }
    }
}

//! Cluster time, the event queue, and the hash of all processed events.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

use leasehold_format::model::time::ClusterTime;

/// A queue of events, ordered by time. Events with the same time leave it in insertion order.
pub(crate) struct EventQueue<E> {
    /// Events are large: the heap moves only their places.
    heap: BinaryHeap<Place>,
    events: Vec<Option<E>>,
    /// Indexes of the free places in `events`.
    free: Vec<usize>,
    sequence: u64,
}

/// The place of an event in the queue. The next event has the greatest one.
#[derive(PartialEq, Eq)]
struct Place {
    at: ClusterTime,
    sequence: u64,
    /// Index in `events`.
    index: usize,
}

impl Place {
    /// Time and sequence number as one number, which is compared without a branch.
    fn order(&self) -> u128 {
        u128::from(self.at.micros()) << 64 | u128::from(self.sequence)
    }
}

impl Ord for Place {
    fn cmp(&self, other: &Self) -> Ordering {
        other.order().cmp(&self.order())
    }
}

impl PartialOrd for Place {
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
        let index = self.add_place(at);
        self.events[index] = Some(event);
    }

    /// Adds the place of an event to the heap. Returns its index in `events`.
    fn add_place(&mut self, at: ClusterTime) -> usize {
        let index = self.free.pop().unwrap_or_else(|| {
            self.events.push(None);
            self.events.len() - 1
        });
        self.sequence += 1;
        self.heap.push(Place {
            at,
            sequence: self.sequence,
            index,
        });
        index
    }

    /// Removes the events that match.
    pub(crate) fn remove(&mut self, matches: impl Fn(&E) -> bool) {
        self.heap.retain(|Place { index, .. }| {
            let removed = self.events[*index].take_if(|event| matches(event));
            if removed.is_some() {
                self.free.push(*index);
            }
            removed.is_none()
        });
    }

    /// Time of the next event.
    pub(crate) fn next_at(&self) -> Option<ClusterTime> {
        self.heap.peek().map(|place| place.at)
    }

    /// Removes the next event; returns it with its time.
    #[inline(always)]
    pub(crate) fn pop(&mut self) -> Option<(ClusterTime, E)> {
        let Place { at, index, .. } = self.heap.pop()?;
        self.free.push(index);
        Some((at, self.events.get_mut(index)?.take()?))
    }
}

/// Hash of the processed events. Equal traces have equal hashes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct TraceHash(u64);

impl Default for TraceHash {
    fn default() -> Self {
        Self(0xCBF2_9CE4_8422_2325)
    }
}

impl TraceHash {
    /// Adds a word.
    pub(crate) fn add_word(&mut self, word: u64) {
        self.0 = (self.0 ^ word)
            .wrapping_mul(0x9E37_79B9_7F4A_7C15)
            .rotate_left(29);
    }

    /// Adds several words.
    pub(crate) fn add_words(&mut self, words: &[u64]) {
        for word in words.iter() {
            self.add_word(*word);
        }
    }

    /// Adds the length of a text and each of its bytes.
    pub(crate) fn add_text(&mut self, text: &str) {
        self.add_word(text.len() as u64);
        for byte in text.bytes() {
            self.add_word(u64::from(byte));
        }
    }

    /// The hash so far.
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

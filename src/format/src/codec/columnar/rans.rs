//! The entropy coder of `columnar`: rANS, range asymmetric numeral systems (Duda, "Asymmetric
//! numeral systems", 2013).
//!
//! A symbol with the relative frequency p takes −log₂ p bits on average. Four interleaved states
//! code pairs of symbols in turn, so that a CPU can decode several symbols in parallel. The decoder
//! refills a state with 32 bits after a pair if it has fallen below 2^32. The encoder does the
//! reverse, from the last symbol to the first.

use std::hint::select_unpredictable;

use crate::codec::columnar::bins::Bins;

/// Number of symbols of a block. The last block of a column can be shorter.
pub(crate) const BLOCK_SIZE: usize = 4096;

/// Number of interleaved states.
const LANES: usize = 4;

/// A block of fewer symbols has only one state, which saves the bytes of the others.
const MIN_INTERLEAVED: usize = 128;

/// Minimum value of a state between pairs of symbols.
const MIN_STATE: u64 = 1 << 32;

const fn lane_count(len: usize) -> usize {
    if len < MIN_INTERLEAVED { 1 } else { LANES }
}

/// The range of a symbol: the numbers below 2^scale that decode to it.
#[derive(Clone, Copy, Debug)]
struct Span {
    frequency: u32,
    /// The first number of the range: the sum of the frequencies of all previous symbols.
    start: u32,
    /// The sum of the frequencies of all other symbols.
    others: u64,
    /// x / frequency is (x + `increment`) × `inverse` / 2^(64 + `shift`), rounded down (Robison,
    /// "N-bit unsigned division via N-bit multiply-add", 2005).
    inverse: u64,
    increment: u32,
    shift: u32,
}

impl Span {
    /// A range that starts at 0.
    fn new(frequency: u32, scale: u32) -> Self {
        let shift = frequency.ilog2();
        let inverse = (((1 << (64 + shift)) - 1) / u128::from(frequency)) as u64;
        let rounds_down = inverse.wrapping_mul(frequency.into()).wrapping_neg() <= 1 << shift;
        Self {
            frequency,
            start: 0,
            others: (1 << scale) - u64::from(frequency),
            inverse: inverse + u64::from(!rounds_down),
            increment: rounds_down.into(),
            shift,
        }
    }

    /// Encodes the symbol into a state.
    #[inline(always)]
    fn push(&self, state: u64) -> u64 {
        let product = u128::from(state + u64::from(self.increment)) * u128::from(self.inverse);
        state + u64::from(self.start) + ((product >> 64) as u64 >> self.shift) * self.others
    }
}

/// Encodes blocks of values. Each value stands for a symbol.
#[derive(Debug)]
pub(crate) struct Encoder {
    scale: u32,
    /// The range of each value's symbol.
    spans: Vec<Span>,
}

impl Encoder {
    /// `symbols` maps each value to its symbol, the index of a bin.
    pub(crate) fn new(bins: &Bins, symbols: &[u16]) -> Self {
        let mut start = 0;
        // Creating a span takes a slow division. If there are many bins, most of them have one of a
        // few small frequencies, so the spans for those are cached.
        let mut by_frequency = [None; 32];
        let spans = bins.all.iter().map(|bin| {
            let frequency = u32::from(bin.frequency).max(1);
            let compute = || Span::new(frequency, bins.scale);
            let mut span = match by_frequency.get_mut(frequency as usize) {
                Some(known) => *known.get_or_insert_with(compute),
                None => compute(),
            };
            span.start = start;
            start += frequency;
            span
        });
        let spans: Vec<Span> = spans.collect();
        let of_value = |symbol: &u16| spans[usize::from(*symbol)];
        Self {
            scale: bins.scale,
            spans: symbols.iter().map(of_value).collect(),
        }
    }

    /// Appends an encoded block.
    pub(crate) fn write<V: Copy + Into<u32>>(&self, values: &[V], out: &mut Vec<u8>) {
        let spans = self.spans.as_slice();
        let lanes = lane_count(values.len());
        let mut states = [MIN_STATE; LANES];
        // The words are filled from the end, because the decoder first needs the word that is
        // written last.
        let mut words = [[0; 4]; BLOCK_SIZE / 2];
        let mut first = words.len();
        let shift = 64 - 2 * self.scale;
        let mut push_pair = |state: u64, pair: &[V; 2]| {
            let one = &spans[pair[0].into() as usize];
            let two = &spans[pair[1].into() as usize];
            // Moves 32 bits out of the state if the symbols would not fit.
            words[(first - 1) % words.len()] = (state as u32).to_le_bytes();
            let full = state >> shift >= u64::from(one.frequency * two.frequency);
            first -= usize::from(full);
            one.push(two.push(select_unpredictable(full, state >> 32, state)))
        };
        let (pairs, last) = values.as_chunks::<2>();
        if let [value] = last {
            states[pairs.len() % lanes] = spans[(*value).into() as usize].push(MIN_STATE);
        }
        let (groups, rest) = match lanes {
            1 => (Default::default(), pairs),
            _ => pairs.as_chunks::<LANES>(),
        };
        for (lane, pair) in rest.iter().enumerate().rev() {
            states[lane % lanes] = push_pair(states[lane % lanes], pair);
        }
        // Constant indexes keep the states in registers.
        for group in groups.iter().rev() {
            states[3] = push_pair(states[3], &group[3]);
            states[2] = push_pair(states[2], &group[2]);
            states[1] = push_pair(states[1], &group[1]);
            states[0] = push_pair(states[0], &group[0]);
        }
        for state in states.iter().take(lanes) {
            out.extend_from_slice(&state.to_le_bytes());
        }
        out.extend_from_slice(words[first..].as_flattened());
    }
}

/// Decodes blocks of symbols.
#[derive(Clone, Debug)]
pub(crate) struct Decoder {
    scale: u32,
    /// One entry for each number below 2^`scale`.
    entries: Vec<Entry>,
}

/// What a number below 2^scale decodes to.
#[derive(Clone, Copy, Default, Debug)]
struct Entry {
    symbol: u16,
    /// The frequency of the symbol.
    frequency: u16,
    /// The number minus the first number of the symbol's range.
    offset: u32,
}

/// The position of a [`Decoder`] in a block.
#[derive(Clone, Debug)]
pub(crate) struct DecoderState<'a> {
    /// The unread words.
    words: &'a [[u8; 4]],
    states: [u64; LANES],
}

impl<'a> DecoderState<'a> {
    /// Starts at the first symbol of a block of `len` symbols. Returns `None` if the bytes have no
    /// valid length.
    pub(crate) fn of(bytes: &'a [u8], len: usize) -> Option<Self> {
        let mut states = [MIN_STATE; LANES];
        let (first, words) = bytes.split_at_checked(8 * lane_count(len))?;
        for (state, bytes) in states.iter_mut().zip(first.as_chunks().0) {
            *state = u64::from_le_bytes(*bytes);
        }
        match words.as_chunks() {
            (words, []) => Some(Self { words, states }),
            _ => None,
        }
    }

    /// Whether the decoder is in the state that ends a valid block.
    pub(crate) fn is_end(&self) -> bool {
        self.words.is_empty() && self.states == [MIN_STATE; LANES]
    }
}

impl Decoder {
    pub(crate) fn new(bins: &Bins) -> Self {
        let mut entries = Vec::with_capacity(1 << bins.scale);
        for (symbol, bin) in (0..).zip(&bins.all) {
            let frequency = bin.frequency;
            entries.extend((0..frequency.into()).map(|offset| Entry {
                symbol,
                frequency,
                offset,
            }));
        }
        Self {
            scale: bins.scale,
            entries,
        }
    }

    /// Decodes the next symbols of a block of `len` symbols. Their number must be a multiple of 8,
    /// except at the end of the block. Returns false if the block has too few words.
    #[inline]
    pub(crate) fn read(
        &self,
        block: &mut DecoderState<'_>,
        len: usize,
        symbols: &mut [u16],
    ) -> bool {
        let entries = self.entries.as_slice();
        let scale = self.scale;
        if entries.is_empty() {
            return false;
        }
        // Decodes a symbol from a state.
        let step = |state: &mut u64| {
            let number = *state as usize & (entries.len() - 1);
            let entry = entries.get(number).copied().unwrap_or_default();
            *state = (*state >> scale) * u64::from(entry.frequency) + u64::from(entry.offset);
            entry.symbol
        };
        let lanes = lane_count(len);
        let (groups, last) = match lanes {
            1 => (Default::default(), symbols),
            _ => symbols.as_chunks_mut::<{ 2 * LANES }>(),
        };
        let mut states = block.states;
        let mut next = 0;
        // Refills a state with 32 bits if it is below the minimum.
        let mut refill = |state: &mut u64| {
            let word = block.words.get(next).copied().unwrap_or_default();
            let is_low = *state < MIN_STATE;
            let refilled = *state << 32 | u64::from(u32::from_le_bytes(word));
            *state = if is_low { refilled } else { *state };
            next += usize::from(is_low);
        };
        for group in groups {
            for (state, pair) in states.iter_mut().zip(group.as_chunks_mut::<2>().0) {
                *pair = [step(state), step(state)];
                refill(state);
            }
        }
        for (pair, symbols) in last.chunks_mut(2).enumerate() {
            let state = &mut states[pair % lanes];
            for symbol in symbols {
                *symbol = step(state);
            }
            refill(state);
        }
        let rest = block.words.get(next..);
        *block = DecoderState {
            words: rest.unwrap_or_default(),
            states,
        };
        rest.is_some()
    }
}

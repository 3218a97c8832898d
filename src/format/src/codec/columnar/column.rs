//! Columns of a `columnar` batch: [`write()`] and [`Column`].
//!
//! A column contains 64-bit keys. The 16 highest bits of a key are its class, the others its
//! number. The size of a column is close to the entropy of its keys; if all keys are equal, only
//! the table of bins is stored.

use std::ops::{Range, RangeInclusive};

use crate::codec::bits::{BitReader, BitWriter, bit_length, load_u64, read_field};
use crate::codec::columnar::bins::{Bin, Bins, DistinctKey, Rounding, class};
use crate::codec::columnar::counting::KeyCounts;
use crate::codec::columnar::estimate::{round_all, round_all_or_large};
use crate::codec::columnar::rans::{BLOCK_SIZE, Decoder, DecoderState, Encoder};
use crate::codec::columnar::selection::select;
use crate::codec::format::DecodeError;
use crate::codec::reader::{self, Reader, invalid};

/// Number of keys that a [`KeyCursor`] decodes at once.
pub(crate) const CHUNK_SIZE: usize = 512;

/// Number of counters in [`write_narrow`] above which random low bits are dropped, to choose the
/// bins faster.
const MAX_NARROW_COUNTERS: u64 = 256;

/// Appends a column. The keys have at most [`MAX_BINS`](super::bins::MAX_BINS) classes.
///
/// Choosing bins needs the count of each key, and counting takes most of the time. So it uses an
/// array if the keys are close together, and otherwise a hash table. If many keys are distinct,
/// their random low bits are not counted.
pub(crate) fn write(keys: &[u64], out: &mut Vec<u8>) {
    let Some(first) = keys.first() else { return };
    if keys[1..] == keys[..keys.len() - 1] {
        return write_constant(*first, out);
    }
    if let Some(range) = narrow_range(keys) {
        return write_narrow(keys, range, out);
    }
    let add = |counts: &mut KeyCounts| counts.extend(keys, |key| (0, *key));
    let round = |bits| round_all_or_large(keys, bits);
    let mut counts = KeyCounts::of(keys.len(), add, round);
    counts.finish(add);
    let distinct = counts.distinct.iter().map(|((_, key), _)| *key);
    write_counted(&counts, distinct, || keys, out);
}

/// Like [`write()`] for small keys, and faster.
pub(crate) fn write_small(keys: &[u16], out: &mut Vec<u8>) {
    let min = keys.iter().fold(u16::MAX, |min, key| min.min(*key)).into();
    let max = keys.iter().fold(0, |max, key| max.max(*key)).into();
    if keys.is_empty() || max - min > max_narrow_range(keys.len()) {
        let keys: Vec<u64> = keys.iter().map(|key| u64::from(*key)).collect();
        write(&keys, out);
    } else if min == max {
        write_constant(min, out);
    } else {
        write_narrow(keys, min..=max, out);
    }
}

/// Appends a column whose keys are all equal. It is only a table of bins, for any number of keys
/// above 0.
pub(crate) fn write_constant(key: u64, out: &mut Vec<u8>) {
    let distinct = DistinctKey {
        key,
        count: 1,
        index: 0,
    };
    let (bins, _) = Bins::of(&[distinct], Rounding::EXACT);
    bins.write(out);
}

/// The largest difference between `len` keys at which an array counts them faster than a hash
/// table.
fn max_narrow_range(len: usize) -> u64 {
    (4 * len as u64).min(u16::MAX.into())
}

/// The smallest and the largest key, if they differ by at most [`max_narrow_range`].
fn narrow_range(keys: &[u64]) -> Option<RangeInclusive<u64>> {
    let mut min = *keys.first()?;
    let mut max = min;
    for chunk in keys.chunks(CHUNK_SIZE) {
        for key in chunk {
            min = min.min(*key);
            max = max.max(*key);
        }
        if max - min > max_narrow_range(keys.len()) {
            return None;
        }
    }
    Some(min..=max)
}

/// Like [`write()`] for keys in a [narrow range](narrow_range). Counts them in an array.
fn write_narrow<K: Copy + Into<u64>>(keys: &[K], range: RangeInclusive<u64>, out: &mut Vec<u8>) {
    let (min, max) = range.into_inner();
    let rounding = match bit_length((max - min) / MAX_NARROW_COUNTERS) {
        0 => Rounding::EXACT,
        bits => round_all(keys, bits).unwrap_or(Rounding::EXACT),
    };
    let dropped_bits = rounding.dropped_bits(max);
    let offset = min >> dropped_bits;
    let counter_of = |key: u64| ((key >> dropped_bits) - offset) as u16;
    let mut indexes: Vec<u16> = keys.iter().map(|key| counter_of((*key).into())).collect();
    let counters = usize::from(counter_of(max)) + 1;
    let are_counters_few = counters as u64 <= 2 * MAX_NARROW_COUNTERS;
    let counts = if are_counters_few {
        count_indexes::<4>(&indexes, counters)
    } else {
        count_indexes::<1>(&indexes, counters)
    };
    let distinct = counts.into_iter().map(|(index, count)| DistinctKey {
        key: (offset + u64::from(index)) << dropped_bits,
        count,
        index,
    });
    let (bins, symbols) = choose_bins(distinct.collect(), rounding, counters);
    if are_counters_few {
        return write_binned(&bins, &symbols, &indexes, keys, out);
    }
    // With an entry for each counter, the tables of the entropy coder would not fit into the CPU
    // cache. So the counter indexes are replaced by their symbols first.
    for index in &mut indexes {
        *index = symbols[usize::from(*index)];
    }
    let all_symbols: Vec<u16> = (0..bins.all.len() as u16).collect();
    write_binned(&bins, &all_symbols, &indexes, keys, out);
}

/// Counts how often each value occurs in `indexes`, and returns those that occur with their counts,
/// ascending. All values must be below `limit`. Each value has `LANES` counters that are used in
/// turn, so that the CPU need not wait for one increment before the next.
fn count_indexes<const LANES: usize>(indexes: &[u16], limit: usize) -> Vec<(u32, u32)> {
    let mut counts = vec![[0; LANES]; limit];
    let (groups, rest) = indexes.as_chunks::<LANES>();
    for group in groups {
        for (lane, index) in group.iter().enumerate() {
            counts[usize::from(*index)][lane] += 1;
        }
    }
    for index in rest {
        counts[usize::from(*index)][0] += 1;
    }
    let totals = counts.iter().map(|lanes| lanes.iter().sum());
    (0..).zip(totals).filter(|(_, total)| *total > 0).collect()
}

/// Appends a column whose keys have been counted. `distinct` contains the key of each distinct pair
/// in `counts`, and several pairs may have the same key. `numbers` returns all keys of the column,
/// with or without their classes.
pub(crate) fn write_counted<'a>(
    counts: &KeyCounts,
    distinct: impl Iterator<Item = u64> + Clone,
    numbers: impl FnOnce() -> &'a [u64],
    out: &mut Vec<u8>,
) {
    let counted = distinct.clone().zip(&counts.distinct).zip(0..);
    let counted = counted.map(|((key, (_, count)), index)| DistinctKey {
        key,
        count: *count,
        index,
    });
    let (bins, symbols) = choose_bins(counted.collect(), counts.rounding, counts.distinct.len());
    if !counts.rounding.is_exact() {
        return write_binned(&bins, &symbols, &counts.indexes, numbers(), out);
    }
    // No low bits were dropped for counting, so the raw bits can be taken from the distinct keys
    // without reading the whole column again.
    let offsets = distinct.zip(&symbols).map(|(key, symbol)| {
        let bin = bins.all[usize::from(*symbol)];
        (key - bin.first, bin.width)
    });
    let offsets: Vec<_> = offsets.collect();
    let has_bits: Vec<bool> = offsets.iter().map(|(_, width)| *width > 0).collect();
    let max_bits = bins.max_width() as usize;
    write_blocks(&bins, &symbols, &counts.indexes, out, |block, bits| {
        // Frequent keys have a bin of their own, so most keys have no raw bits.
        let indexes = &counts.indexes[block];
        let mut selected = Vec::with_capacity(indexes.len());
        select(indexes, 0, |index| has_bits[*index as usize], &mut selected);
        let fields = selected
            .iter()
            .map(|position| offsets[indexes[*position as usize] as usize]);
        bits.write_fields(fields, max_bits * selected.len());
    });
}

/// Chooses the bins of counted keys. Also returns the symbol for each [`DistinctKey::index`] below
/// `index_count`.
fn choose_bins(
    mut distinct: Vec<DistinctKey>,
    rounding: Rounding,
    index_count: usize,
) -> (Bins, Vec<u16>) {
    distinct.sort_unstable_by_key(|distinct| distinct.key);
    let mut merged = distinct.clone();
    merged.dedup_by(|next, previous| {
        let is_same = next.key == previous.key;
        if is_same {
            previous.count += next.count;
        }
        is_same
    });
    let (bins, symbols_by_key) = Bins::of(&merged, rounding);
    let mut symbols = vec![0; index_count];
    let last_keys: Vec<u64> = symbols_by_key
        .iter()
        .map(|symbol| bins.all[usize::from(*symbol)].last())
        .collect();
    let mut rank = 0;
    for key in &distinct {
        // No bin is empty, so a key is in the bin of the previous key or in the next bin.
        rank += usize::from(key.key > last_keys[rank]);
        symbols[key.index as usize] = symbols_by_key[rank];
    }
    (bins, symbols)
}

/// Calls [`write_blocks`], and takes each key's raw bits (its offset in its bin) from `numbers`.
fn write_binned(
    bins: &Bins,
    symbols: &[u16],
    indexes: &[impl Copy + Into<u32>],
    numbers: &[impl Copy + Into<u64>],
    out: &mut Vec<u8>,
) {
    let widths = symbols
        .iter()
        .map(|symbol| bins.all[usize::from(*symbol)].width);
    let fields: Vec<_> = widths.map(|width| ((1 << width) - 1, width)).collect();
    let write_offsets = match bins.max_width() {
        0..=14 => write_offsets::<4, _, _>,
        15..=28 => write_offsets::<2, _, _>,
        _ => write_offsets::<1, _, _>,
    };
    write_blocks(bins, symbols, indexes, out, |block, bits| {
        write_offsets(&fields, &indexes[block.clone()], &numbers[block], bits);
    });
}

/// Appends the table of bins and the blocks. `indexes` has for each key the position of its symbol
/// in `symbols`. `write_raw_bits` gets the positions of the keys of a block.
fn write_blocks(
    bins: &Bins,
    symbols: &[u16],
    indexes: &[impl Copy + Into<u32>],
    out: &mut Vec<u8>,
    write_raw_bits: impl Fn(Range<usize>, &mut BitWriter),
) {
    bins.write(out);
    let encoder = (bins.all.len() > 1).then(|| Encoder::new(bins, symbols));
    let has_raw_bits = bins.max_width() > 0;
    for start in (0..indexes.len()).step_by(BLOCK_SIZE) {
        let block = start..indexes.len().min(start + BLOCK_SIZE);
        if let Some(encoder) = &encoder {
            let mut symbols = Vec::new();
            encoder.write(&indexes[block.clone()], &mut symbols);
            write_with_length(&symbols, out);
        }
        if has_raw_bits {
            let mut bits = BitWriter::default();
            write_raw_bits(block, &mut bits);
            write_with_length(&bits.finish(), out);
        }
    }
}

/// Writes the raw bits of keys, `N` at a time: at most 56 bits. `fields` has mask and width for
/// each index.
#[inline(never)]
fn write_offsets<const N: usize, I: Copy + Into<u32>, K: Copy + Into<u64>>(
    fields: &[(u64, u32)],
    indexes: &[I],
    numbers: &[K],
    bits: &mut BitWriter,
) {
    let join = |indexes: &[I], numbers: &[K]| {
        (0..indexes.len()).rfold((0, 0), |(joined, total), key| {
            let (mask, width) = fields[indexes[key].into() as usize];
            (joined << width | numbers[key].into() & mask, total + width)
        })
    };
    let indexes = indexes.as_chunks::<N>();
    let numbers = numbers.as_chunks::<N>();
    let groups = indexes.0.iter().zip(numbers.0);
    bits.write_fields(groups.map(|(a, b)| join(a, b)), 56 * indexes.0.len());
    let (rest, width) = join(indexes.1, numbers.1);
    bits.write_bits(rest, width);
}

/// Appends the length of `bytes`, then the bytes.
fn write_with_length(bytes: &[u8], out: &mut Vec<u8>) {
    reader::put(out, bytes.len() as i64);
    out.extend_from_slice(bytes);
}

/// A column of an encoded batch. Its table of bins has been read, its keys have not.
#[derive(Clone, Debug)]
pub(crate) struct Column<'a> {
    /// The whole batch, so that errors contain offsets in the batch.
    bytes: &'a [u8],
    field: &'static str,
    len: usize,
    bins: Bins,
    /// Maximum number of raw bits of a key.
    max_raw_bits: u32,
    /// Offset of the first block.
    blocks_offset: usize,
}

impl<'a> Column<'a> {
    /// Locates the column of `len` keys at the reader's position, and moves the reader behind it.
    /// Refuses classes of `classes` and above.
    pub(crate) fn find(
        reader: &mut Reader<'a>,
        field: &'static str,
        len: usize,
        classes: usize,
    ) -> Result<Self, DecodeError> {
        let mut column = Self {
            bytes: reader.all_bytes(),
            field,
            len,
            bins: Bins::default(),
            max_raw_bits: 0,
            blocks_offset: reader.offset(),
        };
        if len == 0 {
            return Ok(column);
        }
        let mut bits = BitReader::at(column.bytes, reader.offset());
        column.bins = Bins::read(&mut bits, field)?;
        column.max_raw_bits = column.bins.max_width();
        if let Some(bin) = column.bins().iter().find(|bin| class(bin.first) >= classes) {
            let what = format!("class {}, but only {classes} exist", class(bin.first));
            return Err(invalid(reader.offset(), field, what));
        }
        reader.seek(bits.finish_byte(field)?);
        column.blocks_offset = reader.offset();
        if column.constant().is_none() {
            for _ in 0..len.div_ceil(BLOCK_SIZE) {
                column.skip_block(reader)?;
            }
        }
        Ok(column)
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The bins of the column. The index of a bin is its symbol.
    pub(crate) fn bins(&self) -> &[Bin] {
        &self.bins.all
    }

    /// The key, if all keys of the column are equal.
    #[inline]
    pub(crate) fn constant(&self) -> Option<u64> {
        match self.bins() {
            [bin] if bin.width == 0 => Some(bin.first),
            _ => None,
        }
    }

    /// Creates an error for this column.
    pub(crate) fn error(&self, what: &str) -> DecodeError {
        invalid(self.blocks_offset, self.field, what)
    }

    /// Skips a block. Returns the byte ranges of its symbols and its raw bits.
    fn skip_block(&self, reader: &mut Reader<'a>) -> Result<[Range<usize>; 2], DecodeError> {
        let mut skip_part = |present| {
            let len = if present {
                reader.ranged(self.field, 0..=u32::MAX.into())?
            } else {
                0
            };
            let start = reader.offset();
            let taken = reader.take(len as usize, self.field);
            taken.map(|taken| start..start + taken.len())
        };
        Ok([
            skip_part(self.bins().len() > 1)?,
            skip_part(self.max_raw_bits > 0)?,
        ])
    }

    /// A cursor that starts at key number `from`.
    pub(crate) fn keys(&self, from: usize) -> Result<KeyCursor<'_>, DecodeError> {
        let block = from / BLOCK_SIZE;
        let mut reader = Reader::at(self.bytes, self.blocks_offset);
        if self.constant().is_none() {
            for _ in 0..block {
                self.skip_block(&mut reader)?;
            }
        }
        let mut keys = KeyCursor {
            column: self,
            decoder: (self.bins().len() > 1).then(|| Decoder::new(&self.bins)),
            widths: self.bins().iter().map(|bin| bin.width).collect(),
            next: block * BLOCK_SIZE,
            reader,
            state: None,
            raw_bits: 0..0,
            symbols: [0; CHUNK_SIZE],
            offsets: vec![0; if self.max_raw_bits > 0 { CHUNK_SIZE } else { 0 }],
            unread: 0..0,
        };
        keys.for_each(from % BLOCK_SIZE, |_| ())?;
        Ok(keys)
    }

    /// Decodes all keys.
    pub(crate) fn read_all(&self) -> Result<Vec<u64>, DecodeError> {
        let mut all = Vec::with_capacity(self.len.min(CHUNK_SIZE));
        self.keys(0)?.for_each(self.len, |key| all.push(key))?;
        Ok(all)
    }
}

/// Decodes the keys of a column in order.
pub(crate) struct KeyCursor<'c> {
    column: &'c Column<'c>,
    /// `None` if there is only one bin.
    decoder: Option<Decoder>,
    /// Number of raw bits of each bin.
    widths: Vec<u32>,
    /// Number of the first key after those in the buffers.
    next: usize,
    /// A reader at the start of the next block.
    reader: Reader<'c>,
    state: Option<DecoderState<'c>>,
    /// The unread raw bits of the current block, as bit offsets in the batch.
    raw_bits: Range<usize>,
    /// The decoded symbols of up to [`CHUNK_SIZE`] keys.
    symbols: [u16; CHUNK_SIZE],
    /// The decoded offsets of the same keys in their bins. Empty if no bin has raw bits.
    offsets: Vec<u64>,
    /// The part of the buffers that has not been returned yet.
    unread: Range<usize>,
}

impl KeyCursor<'_> {
    /// Returns the next keys, at least 1 and at most `max`, as their symbols and their offsets in
    /// the bins. The offsets are empty if no bin has raw bits.
    #[inline]
    pub(crate) fn next(&mut self, max: usize) -> Result<(&[u16], &[u64]), DecodeError> {
        if self.unread.is_empty() {
            self.fill()?;
        }
        let end = self.unread.end.min(self.unread.start.saturating_add(max));
        let next = self.unread.start..end;
        self.unread.start = end;
        let symbols = self.symbols.get(next.clone()).unwrap_or_default();
        Ok((symbols, self.offsets.get(next).unwrap_or_default()))
    }

    /// Calls `each` for the next `keys` keys.
    pub(crate) fn for_each(
        &mut self,
        keys: usize,
        mut each: impl FnMut(u64),
    ) -> Result<(), DecodeError> {
        let bins = self.column.bins();
        let first = |symbol: &u16| bins.get(*symbol as usize).map_or(0, |bin| bin.first);
        let mut left = keys;
        while left > 0 {
            let (symbols, offsets) = self.next(left)?;
            left -= symbols.len();
            if offsets.is_empty() {
                for symbol in symbols.iter() {
                    each(first(symbol));
                }
            } else {
                let keys = symbols.iter().zip(offsets);
                keys.for_each(|(symbol, offset)| each(first(symbol) + offset));
            }
        }
        Ok(())
    }

    /// Calls `each` for each item, with the next key.
    #[inline]
    pub(crate) fn for_each_with<T>(
        &mut self,
        mut items: &mut [T],
        mut each: impl FnMut(&mut T, u64),
    ) -> Result<(), DecodeError> {
        let bins = self.column.bins();
        let first = |symbol: &u16| bins.get(*symbol as usize).map_or(0, |bin| bin.first);
        while !items.is_empty() {
            let (symbols, offsets) = self.next(items.len())?;
            let (next, rest) = items.split_at_mut(symbols.len());
            if offsets.is_empty() {
                for (item, symbol) in next.iter_mut().zip(symbols) {
                    each(item, first(symbol));
                }
            } else {
                for ((item, symbol), offset) in next.iter_mut().zip(symbols).zip(offsets) {
                    each(item, first(symbol) + offset);
                }
            }
            items = rest;
        }
        Ok(())
    }

    /// Decodes the next keys of the current block into the buffers.
    #[inline(never)]
    fn fill(&mut self) -> Result<(), DecodeError> {
        let column = self.column;
        let left = column.len.checked_sub(self.next).filter(|left| *left > 0);
        let Some(left) = left else {
            return Err(column.error("more keys are needed than the column has"));
        };
        let in_block = self.next % BLOCK_SIZE;
        let block_len = BLOCK_SIZE.min(in_block + left);
        let len = CHUNK_SIZE.min(block_len - in_block);
        self.unread = 0..len;
        self.next += len;
        if column.constant().is_some() {
            return Ok(());
        }
        if in_block == 0 {
            let [symbols, raw_bits] = column.skip_block(&mut self.reader)?;
            let symbols = column.bytes.get(symbols).unwrap_or_default();
            self.state = DecoderState::of(symbols, block_len);
            self.raw_bits = 8 * raw_bits.start..8 * raw_bits.end;
        }
        let is_last = in_block + len == block_len;
        let symbols = self.symbols.get_mut(..len).unwrap_or_default();
        let mut is_valid = match (&self.decoder, &mut self.state) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(decoder), Some(state)) => {
                decoder.read(state, block_len, symbols) && (!is_last || state.is_end())
            }
        };
        if column.max_raw_bits > 0 {
            let Range {
                start: mut bit,
                end,
            } = self.raw_bits;
            let widths = self.widths.as_slice();
            let offsets = self.offsets.as_mut_slice();
            bit = match column.max_raw_bits {
                0..=14 => read_offsets::<4>(column.bytes, bit, widths, symbols, offsets),
                15..=28 => read_offsets::<2>(column.bytes, bit, widths, symbols, offsets),
                _ => read_offsets::<1>(column.bytes, bit, widths, symbols, offsets),
            };
            self.raw_bits = bit..end;
            is_valid &= bit <= end;
            if is_last && is_valid {
                is_valid = end - bit < 8 && read_field(column.bytes, bit, (end - bit) as u32) == 0;
            }
        }
        if is_valid {
            return Ok(());
        }
        let what = "the keys of a block do not take exactly its bytes";
        Err(column.error(what))
    }
}

/// Reads the raw bits of some keys, starting at bit offset `bit`. `N` keys are read from one 8-byte
/// load, so they may have at most 56 bits together. Returns the bit offset after them.
fn read_offsets<const N: usize>(
    bytes: &[u8],
    mut bit: usize,
    widths: &[u32],
    symbols: &[u16],
    offsets: &mut [u64],
) -> usize {
    let (groups, rest) = symbols.as_chunks::<N>();
    let (of_groups, of_rest) = offsets.split_at_mut(N * groups.len());
    for (offsets, symbols) in of_groups.as_chunks_mut::<N>().0.iter_mut().zip(groups) {
        let mut bits = load_u64(bytes, bit >> 3) >> (bit & 7);
        for (offset, symbol) in offsets.iter_mut().zip(symbols) {
            let width = widths.get(*symbol as usize).copied().unwrap_or_default();
            *offset = bits & ((1 << width) - 1);
            bits >>= width;
            bit += width as usize;
        }
    }
    if !rest.is_empty() {
        return read_offsets::<1>(bytes, bit, widths, rest, of_rest);
    }
    bit
}

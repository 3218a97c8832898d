//! Encodes a batch as `compact`.

use std::cell::OnceCell;

use bytes::BufMut;

use crate::codec::compact::heads::{GeneralHeads, Heads, ShortHeads};
use crate::codec::compact::{GAP, Header, LOGICAL, OWN_EXPIRATION, is_packed};
use crate::codec::dictionary;
use crate::codec::format::{EncodeError, Format, is_ambiguous_in_v1};
use crate::codec::reader::{self, put, put_at};
use crate::codec::varint_words::Code;
use crate::injected::inject;
use crate::model::batch::LeaseBatch;
use crate::model::hlc::HybridTimestamp;
use crate::model::ids::{GroupId, GroupKind};
use crate::model::row::Row;
use crate::model::rows::{Rows, near_partition_point};

/// Maximum number of leases and gaps in an encoded batch. Without it, one lease at the highest
/// partition would take 2 GiB of gaps.
const MAX_ELEMENTS: u64 = 1 << 28;

/// Maximum size of an encoded lease: flags, two indexes, two times of which one can be negative,
/// and two logical parts.
const MAX_LEASE_SIZE: usize = 1 + 2 * 5 + 2 * reader::MAX_LEN + 2 * 3;
/// Number of bytes that must be available to write a lease. It is more than the sum of six lengths
/// of the type `u8`, so the compiler needs no other bounds check.
const WRITE_WINDOW: usize = 2048;
/// Number of bytes by which the encoder extends its output in advance.
const GROWTH: usize = 4096;
/// Approximate size of an encoded lease, for reserving memory.
const TYPICAL_LEASE_SIZE: usize = 8;

/// Appends a batch in a variant of the compact format: the header, the dictionary of nodes, the
/// tables, and the zones.
pub(crate) fn encode(
    batch: &LeaseBatch,
    format: Format,
    out: &mut Vec<u8>,
) -> Result<(), EncodeError> {
    let version = match format {
        Format::CompactV2 => 2,
        _ => 1,
    };
    if let (Format::CompactV1TablesOnly, Some(zone)) = (format, batch.first_zone()) {
        let group = zone.group();
        return Err(EncodeError::ZonesNotSupported { format, group });
    }
    let used = batch.used_entries().in_dictionary_order();
    dictionary::check_unique_ids(batch, used.nodes().collect())?;
    let dictionary = used.build_dictionary();
    let names = dictionary.names().len();
    let ids = dictionary.nodes().len();
    let is_ambiguous = version == 1 && is_ambiguous_in_v1(names, ids);
    inject!(TooManyIdsPacked, let is_ambiguous = false);
    if is_ambiguous {
        return Err(EncodeError::TooManyIdsForV1 { names, ids });
    }
    let parts = split_by_object(batch.rows());
    let objects = group_by_object(&parts)?;
    out.reserve(TYPICAL_LEASE_SIZE * batch.len());

    // The header depends on all own expirations. Most batches have none, so the rows are searched
    // for them only when the first one turns up. The header that was assumed is then replaced.
    let common = batch.common_expiration();
    let start = out.len();
    let assumed = Header {
        version,
        minimum: common.physical() as i64,
        common,
    };
    assumed.write(out);
    let header_range = start..out.len();
    dictionary::write(&dictionary, out)?;

    let flags = LOGICAL * u8::from(common.logical() != 0);
    let is_packed = is_packed(version, names, ids);
    let heads = GeneralHeads::new(batch.dictionary(), &used, flags, is_packed);
    let encoder = LeaseEncoder {
        batch,
        common,
        version,
        header: OnceCell::new(),
        short_heads: heads.to_short(),
        heads,
    };
    let table_count = objects.partition_point(|object| object.last.kind() == GroupKind::Table);
    let (tables, zones) = objects.split_at(table_count);
    encoder.write_section(tables, out);
    if format != Format::CompactV1TablesOnly {
        encoder.write_section(zones, out);
    }

    if encoder.header.get().is_none() && !batch.is_empty() {
        return Ok(());
    }
    if encoder.header().common != common {
        // The leases were written relative to an expiration that is not the most frequent one.
        out.truncate(header_range.start);
        let mut batch = batch.clone();
        batch.normalize_expirations();
        return encode(&batch, format, out);
    }
    let mut header = Vec::new();
    encoder.header().write(&mut header);
    out.splice(header_range, header);
    Ok(())
}

/// Divides the rows into parts that are consecutive in memory and belong to one table or zone. No
/// part is empty.
fn split_by_object(rows: &Rows) -> Vec<&[Row]> {
    let mut parts: Vec<&[Row]> = Vec::new();
    for mut rows in rows.chunks() {
        while let Some(first) = rows.first() {
            let is_same = |row: &Row| row.group().same_object(first.group());
            let is_same_at = |index| rows.get(index).is_some_and(is_same);
            // Most tables have as many leases as the previous one.
            let len = match parts.last().map(|part| part.len()) {
                Some(len) if is_same_at(len - 1) && !is_same_at(len) => len,
                _ => near_partition_point(rows, is_same),
            };
            parts.extend(rows.split_off(..len));
        }
    }
    parts
}

/// A table or zone. It has an element for each partition up to that of its last lease.
struct Object<'a> {
    parts: &'a [&'a [Row]],
    /// The group of the last lease.
    last: GroupId,
    leases: usize,
}

/// Collects the parts from [`split_by_object`] that belong together. Fails if the objects have
/// more than [`MAX_ELEMENTS`].
fn group_by_object<'a>(parts: &'a [&'a [Row]]) -> Result<Vec<Object<'a>>, EncodeError> {
    let mut objects = Vec::with_capacity(parts.len());
    let same_objects = parts.chunk_by(|a, b| a[0].group().same_object(b[0].group()));
    objects.extend(same_objects.filter_map(|parts| {
        Some(Object {
            parts,
            last: parts.last()?.last()?.group(),
            leases: parts.iter().map(|part| part.len()).sum(),
        })
    }));
    let elements: u64 = objects
        .iter()
        .map(|object| u64::from(object.last.partition()) + 1)
        .sum();
    if elements > MAX_ELEMENTS {
        return Err(EncodeError::TooLarge {
            what: "a number of leases and gaps",
            size: elements,
            limit: MAX_ELEMENTS,
        });
    }
    Ok(objects)
}

struct LeaseEncoder<'a> {
    batch: &'a LeaseBatch,
    /// The common expiration of the batch.
    common: HybridTimestamp,
    version: u8,
    /// Empty until a lease needs it.
    header: OnceCell<Header>,
    heads: GeneralHeads,
    short_heads: Option<ShortHeads>,
}

impl LeaseEncoder<'_> {
    fn header(&self) -> &Header {
        self.header
            .get_or_init(|| Header::of(self.batch, self.version))
    }

    /// Writes all tables or all zones.
    fn write_section(&self, objects: &[Object<'_>], out: &mut Vec<u8>) {
        put(out, objects.len() as i64);
        // Writing to a slice is much faster than appending to a vector. So `out` is kept longer
        // than its content.
        let mut size = out.len();
        let mut previous = 0i32;
        for object in objects {
            let id = object.last.object();
            let partitions = object.last.partition() + 1;
            let gaps = partitions as usize - object.leases;
            let max_size =
                size + 2 * reader::MAX_LEN + gaps + MAX_LEASE_SIZE * object.leases + WRITE_WINDOW;
            if out.len() < max_size {
                out.resize(max_size + GROWTH, 0);
            }
            size = put_at(out, size, id.wrapping_sub(previous).into());
            size = put_at(out, size, partitions.into());
            let unused = self.write_object(object, gaps > 0, &mut out[size..]);
            size = out.len() - unused;
            previous = id;
        }
        out.truncate(size);
    }

    /// Writes the elements of a table or zone. Returns the number of unused bytes at the end of
    /// `out`, which must have a byte for each gap, [`MAX_LEASE_SIZE`] for each lease, and
    /// [`WRITE_WINDOW`].
    fn write_object(&self, object: &Object<'_>, has_gaps: bool, mut out: &mut [u8]) -> usize {
        let mut next = 0;
        for part in object.parts {
            if !has_gaps {
                out = self.write_leases(part, out);
                continue;
            }
            for run in part.chunk_by(|a, b| a.group().packed() + 1 == b.group().packed()) {
                let first = run[0].group().partition() as usize;
                out.put_bytes(GAP, first - next);
                out = self.write_leases(run, out);
                next = first + run.len();
            }
        }
        out.len()
    }

    /// Writes leases to the start of `out`. Returns the rest of it.
    #[inline(always)]
    fn write_leases<'a>(&self, rows: &[Row], out: &'a mut [u8]) -> &'a mut [u8] {
        match &self.short_heads {
            Some(heads) => self.write_with(heads, rows, out),
            None => self.write_with(&self.heads, rows, out),
        }
    }

    /// Does the work of [`write_leases`](Self::write_leases), and is compiled for each kind of
    /// heads.
    #[inline(always)]
    fn write_with<'a>(
        &self,
        heads: &impl Heads,
        mut rows: &[Row],
        mut out: &'a mut [u8],
    ) -> &'a mut [u8] {
        while let Some((row, rest)) = rows.split_first() {
            if usual_duration(row, self.common).is_some() {
                out = write_usual_leases(heads, self.common, &mut rows, out);
            } else {
                let window = &mut out[..WRITE_WINDOW];
                let size = heads.write(row, window);
                let size = self.write_any_times(row, window, size);
                out = &mut out[size..];
                rows = rest;
            }
        }
        out
    }

    /// Writes the times of any lease after its first `size` bytes, and corrects its flags. Returns
    /// the size of the lease.
    #[inline(always)]
    fn write_any_times(&self, row: &Row, out: &mut [u8], mut size: usize) -> usize {
        let expiration = row.expiration(self.common);
        if expiration != self.common {
            out[0] = out[0] & !LOGICAL | OWN_EXPIRATION;
            size = Code::of(expiration.physical() - self.header().minimum as u64).write(out, size);
            if expiration.logical() != 0 {
                out[0] |= LOGICAL;
                size = Code::of_logical(expiration.logical()).write(out, size);
            }
        }
        let duration = expiration.physical() as i64 - row.physical_start() as i64;
        if let Ok(duration) = u64::try_from(duration) {
            size = Code::of(duration).write(out, size);
        } else {
            size = put_at(out, size, duration);
        }
        Code::of_logical(row.logical_start()).write(out, size)
    }
}

/// The code of a lease's duration, unless the lease has an own expiration or is very old.
#[inline(always)]
fn usual_duration(row: &Row, common: HybridTimestamp) -> Option<Code> {
    if row.own_expiration().is_some() {
        return None;
    }
    Code::short(common.physical().wrapping_sub(row.physical_start()))
}

/// The encoder's fast path: takes leases from `rows` and writes them to the start of `out`, as long
/// as they have a [`usual_duration`]. Returns the rest of `out`.
///
/// The loop calls no function, so that its values stay in registers.
#[inline(never)]
fn write_usual_leases<'a>(
    heads: &impl Heads,
    common: HybridTimestamp,
    rows: &mut &[Row],
    mut out: &'a mut [u8],
) -> &'a mut [u8] {
    let mut rest = *rows;
    let mut logical_bits = 0;
    while let [row, others @ ..] = rest
        && let Some(duration) = usual_duration(row, common)
    {
        let window = &mut out[..WRITE_WINDOW];
        let mut size = heads.write(row, window);
        size = duration.write(window, size);
        // The path for a logical part of one byte is used only until the first longer one. A branch
        // that depended on each single lease would often be mispredicted.
        let logical = row.logical_start();
        logical_bits |= u32::from(logical) + 1;
        if logical_bits < 0x80 {
            window[size] = logical as u8 + 1;
            size += 1;
        } else {
            size = Code::of_logical(logical).write(window, size);
        }
        out = &mut out[size..];
        rest = others;
    }
    *rows = rest;
    out
}

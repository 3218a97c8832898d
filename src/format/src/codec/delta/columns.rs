//! The columns of a delta frame: the fields of its leases, and the positions of the leases that it
//! replaces or removes.
//!
//! Physical times are milliseconds relative to the common expiration *after* the delta, which is
//! close to the start of new leases.

use crate::codec::bits::{BitReader, BitWriter, bit_length};
use crate::codec::format::DecodeError;
use crate::codec::integers;
use crate::codec::reader::invalid;
use crate::model::hlc::MAX_PHYSICAL;

/// Maximum number of leases that a frame can replace. The same limit applies to added leases, and
/// to removed ones. It bounds the memory that a reader allocates for columns that take no bits. A
/// writer with more changes writes a snapshot.
pub(crate) const MAX_CHANGES: usize = 1 << 24;

/// A lease that a frame replaces or adds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DeltaLease {
    /// The holder and the start. `None` if both are unchanged from the lease that this one
    /// replaces.
    pub grant: Option<Grant>,
    /// The expiration.
    pub expiration: OwnExpiration,
    /// Whether the holder has accepted the lease.
    pub accepted: bool,
    /// Whether the driver may prolong the lease.
    pub prolongable: bool,
    /// The proposed candidate, as an index into the names of the log.
    pub candidate: Option<u32>,
}

/// Holder and start of a new lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Grant {
    /// The holder, as an index into the nodes of the log.
    pub holder: u32,
    /// Physical part of the start, in milliseconds relative to the common expiration.
    pub start_offset: i64,
    /// Logical part of the start.
    pub start_logical: u16,
}

/// The expiration of a lease that a frame replaces or adds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum OwnExpiration {
    /// The lease has the common expiration.
    #[default]
    Common,
    /// The lease expires this many milliseconds (not negative) after the physical part of its
    /// start, with the logical part 0. All such leases of a frame have the same value. Newly
    /// granted leases are encoded like this.
    AfterStart(i64),
    /// The lease has another expiration.
    At {
        /// Physical part, in milliseconds relative to the common expiration.
        offset: i64,
        /// Logical part.
        logical: u16,
    },
}

// Flag of a lease: it has the common expiration. Frequent flags have low bits, and a newly granted
// lease has no flag.
const COMMON_EXPIRATION: u8 = 0x01;
const ACCEPTED: u8 = 0x02;
/// Flag of a lease: its holder and its start are those of the lease that it replaces.
const SAME_GRANT: u8 = 0x04;
const NOT_PROLONGABLE: u8 = 0x08;
const HAS_CANDIDATE: u8 = 0x10;
/// Flag of a lease: its expiration is [`OwnExpiration::At`].
const EXPLICIT_EXPIRATION: u8 = 0x20;

/// The two flags that describe the expiration. With neither, the expiration is
/// [`OwnExpiration::AfterStart`].
const EXPIRATION_FLAGS: u8 = COMMON_EXPIRATION | EXPLICIT_EXPIRATION;
const ALL_FLAGS: u8 = EXPIRATION_FLAGS | ACCEPTED | SAME_GRANT | NOT_PROLONGABLE | HAS_CANDIDATE;

impl DeltaLease {
    fn flags(&self) -> u8 {
        let flag = |flag, is_set| if is_set { flag } else { 0 };
        let expiration = match self.expiration {
            OwnExpiration::AfterStart(_) => 0,
            OwnExpiration::Common => COMMON_EXPIRATION,
            OwnExpiration::At { .. } => EXPLICIT_EXPIRATION,
        };
        expiration
            | flag(ACCEPTED, self.accepted)
            | flag(NOT_PROLONGABLE, !self.prolongable)
            | flag(SAME_GRANT, self.grant.is_none())
            | flag(HAS_CANDIDATE, self.candidate.is_some())
    }
}

/// Writes leases, one column per field.
pub(crate) fn write_leases(bits: &mut BitWriter, leases: &[&DeltaLease]) {
    integers::write_from(bits, leases.iter().map(|lease| lease.flags()));
    let grants = || leases.iter().filter_map(|lease| lease.grant);
    integers::write_from(bits, grants().map(|grant| grant.holder));
    integers::write_from(bits, grants().map(|grant| grant.start_offset));
    integers::write_from(bits, grants().map(|grant| grant.start_logical));
    let duration = leases.iter().find_map(|lease| match lease.expiration {
        OwnExpiration::AfterStart(millis) => Some(millis),
        _ => None,
    });
    if let Some(millis) = duration {
        let whole_seconds = millis % 1000 == 0;
        bits.write_bit(whole_seconds);
        bits.write_number(if whole_seconds { millis / 1000 } else { millis } as u64);
    }
    let explicit = || {
        leases.iter().filter_map(|lease| match lease.expiration {
            OwnExpiration::At { offset, logical } => Some((offset, logical)),
            _ => None,
        })
    };
    integers::write_from(bits, explicit().map(|(offset, _)| offset));
    integers::write_from(bits, explicit().map(|(_, logical)| logical));
    integers::write_from(bits, leases.iter().filter_map(|lease| lease.candidate));
}

/// Reads `count` leases.
pub(crate) fn read_leases(
    bits: &mut BitReader<'_>,
    count: usize,
) -> Result<impl Iterator<Item = DeltaLease> + use<>, DecodeError> {
    let offset = bits.offset();
    let flags: Vec<u8> = integers::read(bits, count, "flags")?;
    let mut invalid_flags = flags.iter().filter(|flags| {
        **flags & !ALL_FLAGS != 0 || **flags & EXPIRATION_FLAGS == EXPIRATION_FLAGS
    });
    if let Some(flags) = invalid_flags.next() {
        let what = format!("{flags:02x} is not a valid combination");
        return Err(invalid(offset, "flags", what));
    }
    let count_of = |mask, value| flags.iter().filter(|flags| **flags & mask == value).count();
    let grant_count = count_of(SAME_GRANT, 0);
    let holders: Vec<u32> = integers::read(bits, grant_count, "holder")?;
    let starts: Vec<i64> = integers::read(bits, grant_count, "start")?;
    let logicals: Vec<u16> = integers::read(bits, grant_count, "start logical")?;
    let mut grants = holders.into_iter().zip(starts.into_iter().zip(logicals));
    let duration = match count_of(EXPIRATION_FLAGS, 0) {
        0 => 0,
        _ => read_duration(bits)?,
    };
    let explicit_count = count_of(EXPIRATION_FLAGS, EXPLICIT_EXPIRATION);
    let offsets: Vec<i64> = integers::read(bits, explicit_count, "own expiration")?;
    let logicals: Vec<u16> = integers::read(bits, explicit_count, "own expiration logical")?;
    let mut explicit = offsets.into_iter().zip(logicals);
    let candidate_count = count_of(HAS_CANDIDATE, HAS_CANDIDATE);
    let candidates: Vec<u32> = integers::read(bits, candidate_count, "candidate")?;
    let mut candidates = candidates.into_iter();
    let lease = move |flags: u8| {
        let has = |flag| flags & flag != 0;
        let grant = if has(SAME_GRANT) { None } else { grants.next() };
        let explicit = if has(EXPLICIT_EXPIRATION) {
            explicit.next()
        } else {
            None
        };
        DeltaLease {
            grant: grant.map(|(holder, (start_offset, start_logical))| Grant {
                holder,
                start_offset,
                start_logical,
            }),
            expiration: match explicit {
                Some((offset, logical)) => OwnExpiration::At { offset, logical },
                None if has(COMMON_EXPIRATION) => OwnExpiration::Common,
                None => OwnExpiration::AfterStart(duration),
            },
            accepted: has(ACCEPTED),
            prolongable: !has(NOT_PROLONGABLE),
            candidate: if has(HAS_CANDIDATE) {
                candidates.next()
            } else {
                None
            },
        }
    };
    Ok(flags.into_iter().map(lease))
}

/// Reads the milliseconds of [`OwnExpiration::AfterStart`].
fn read_duration(bits: &mut BitReader<'_>) -> Result<i64, DecodeError> {
    const FIELD: &str = "own expiration";
    let offset = bits.offset();
    let in_seconds = bits.bit(FIELD)?;
    let value = bits.ranged(MAX_PHYSICAL, FIELD)? as i64;
    if in_seconds {
        Ok(value.saturating_mul(1000))
    } else if value % 1000 == 0 {
        let what = "whole seconds that are stored as milliseconds";
        Err(invalid(offset, FIELD, what))
    } else {
        Ok(value)
    }
}

/// Number of bits of the Rice parameter.
const PARAMETER_WIDTH: u32 = 5;

/// The Rice code for the distances between ascending row positions. These distances are called gaps
/// here, and are unrelated to partitions without a lease.
///
/// The gaps between positions chosen at random have a geometric distribution, for which a Rice code
/// with the right parameter is close to the entropy. Columns of [`integers`] would take up to 2
/// bits more per position. Each position takes at least 1 bit, so that a reader can check the count
/// before it allocates memory.
#[derive(Clone, Copy, Debug)]
struct GapCode {
    /// Whether a bit before each gap says that the gap is 0. This suits runs of positions, such as
    /// those of a dropped table.
    runs: bool,
    parameter: u32,
}

/// Writes the number of positions, at least 1, then the positions, which must ascend.
pub(crate) fn write_positions(bits: &mut BitWriter, positions: &[u32]) {
    let code = GapCode::best(positions);
    bits.write_number(positions.len() as u64 - 1);
    bits.write_bit(code.runs);
    bits.write_bits(code.parameter.into(), PARAMETER_WIDTH);
    for mut gap in gaps(positions) {
        if code.runs {
            bits.write_bit(gap > 0);
            if gap == 0 {
                continue;
            }
            gap -= 1;
        }
        let low_bits = gap & ((1 << code.parameter) - 1);
        bits.write_unary(u64::from(gap >> code.parameter));
        bits.write_bits(u64::from(low_bits), code.parameter);
    }
}

/// Reads at most `max` positions.
pub(crate) fn read_positions(
    bits: &mut BitReader<'_>,
    max: usize,
    count_field: &'static str,
    field: &'static str,
) -> Result<Vec<u32>, DecodeError> {
    let count = bits.count(max, 1, count_field)?;
    let runs = bits.bit("runs")?;
    let parameter = bits.bits(PARAMETER_WIDTH, "Rice parameter")? as u32;
    let mut positions = Vec::with_capacity(count);
    let mut next = 0u64;
    for _ in 0..count {
        let offset = bits.offset();
        let mut position = next;
        if !runs || bits.bit(field)? {
            let high = bits.unary(u64::from(u32::MAX) >> parameter, field)?;
            let gap = high << parameter | bits.bits(parameter, field)?;
            position += gap + u64::from(runs);
        }
        let narrow = u32::try_from(position)
            .map_err(|_| invalid(offset, field, "a position above 2^32 - 1"))?;
        positions.push(narrow);
        next = position + 1;
    }
    Ok(positions)
}

/// For each position, the number of rows between the previous position and this one.
fn gaps(positions: &[u32]) -> impl Iterator<Item = u32> + Clone {
    let mut next = 0;
    positions.iter().map(move |position| {
        let gap = position - next;
        next = position.saturating_add(1);
        gap
    })
}

impl GapCode {
    /// The code that takes the fewest bits for these positions.
    fn best(positions: &[u32]) -> Self {
        let nonzero_gaps = gaps(positions).filter_map(|gap| gap.checked_sub(1));
        let (plain_parameter, plain_size) = best_parameter(gaps(positions));
        let (runs_parameter, runs_size) = best_parameter(nonzero_gaps);
        let runs = runs_size + positions.len() as u64 <= plain_size;
        let parameter = if runs {
            runs_parameter
        } else {
            plain_parameter
        };
        Self { runs, parameter }
    }
}

/// The best Rice parameter for some gaps and the number of bits that they take. Only parameters
/// close to the logarithm of the mean gap are tried.
fn best_parameter(gaps: impl Iterator<Item = u32> + Clone) -> (u32, u64) {
    let count = gaps.clone().count() as u64;
    let sum: u64 = gaps.clone().map(u64::from).sum();
    let near = bit_length(sum / count.max(1));
    let size = |parameter: u32| {
        let unary: u64 = gaps.clone().map(|gap| u64::from(gap >> parameter)).sum();
        (parameter, unary + count * u64::from(1 + parameter))
    };
    let parameters = near.saturating_sub(2)..=(near + 1).min(31);
    let best = parameters.map(size).min_by_key(|(_, size)| *size);
    best.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_round_trip() {
        let max = u32::MAX;
        for positions in [
            vec![0],
            vec![max],
            vec![0, max],
            vec![0, 1, 2, 3, 4, 5],
            vec![7, 8, 4000, 4001, 1 << 30],
        ] {
            let mut bits = BitWriter::default();
            write_positions(&mut bits, &positions);
            let bytes = bits.finish();
            let mut bits = BitReader::at(&bytes, 0);
            assert_eq!(
                read_positions(&mut bits, 6, "count", "position"),
                Ok(positions)
            );
            assert_eq!(bits.finish(), Ok(()));
        }
    }

    #[test]
    fn position_above_32_bits_is_refused() {
        let mut bits = BitWriter::default();
        bits.write_number(1);
        bits.write_bit(false);
        bits.write_bits(31, PARAMETER_WIDTH);
        for _ in 0..2 {
            bits.write_unary(1);
            bits.write_bits(0, 31);
        }
        let bytes = bits.finish();
        assert!(read_positions(&mut BitReader::at(&bytes, 0), 6, "count", "position").is_err());
    }
}

//! Writes and reads the own expirations of a `columnar` batch, which are those that differ from the
//! batch's common expiration. The batch stores which leases have one, and then their physical and
//! logical parts.

use crate::codec::columnar::column::{self, Column};
use crate::codec::columnar::logicals::{self, LogicalParts, Timestamped};
use crate::codec::columnar::positions::{self, Positions};
use crate::codec::format::DecodeError;
use crate::codec::reader::Reader;
use crate::model::hlc::HybridTimestamp;
use crate::model::row::Row;

/// Appends the own expirations. `positions` are the rows that have one.
pub(crate) fn write(rows: &[Row], positions: &[u32], common: HybridTimestamp, out: &mut Vec<u8>) {
    positions::write(positions, out);
    let expirations = positions.iter().map(|position| {
        let expiration = rows[*position as usize].expiration(common);
        Expiration {
            physical: expiration.physical(),
            logical: expiration.logical(),
        }
    });
    let expirations: Vec<Expiration> = expirations.collect();
    let physicals = expirations.iter().map(|expiration| expiration.physical);
    column::write(&physicals.collect::<Vec<_>>(), out);
    if expirations.iter().any(|expiration| expiration.logical != 0) {
        logicals::write(&expirations, out);
    } else if !expirations.is_empty() {
        logicals::write_zeros(out);
    }
}

/// The physical and logical part of an expiration while it is written or read. They are not yet
/// checked to form a valid timestamp.
#[derive(Clone, Copy, Default)]
struct Expiration {
    physical: u64,
    logical: u16,
}

impl Timestamped for Expiration {
    fn physical(&self) -> u64 {
        self.physical
    }

    fn logical(&self) -> u16 {
        self.logical
    }

    fn set_logical(&mut self, logical: u16) {
        self.logical = logical;
    }

    fn holder(&self) -> u32 {
        0
    }
}

/// The encoded own expirations.
#[derive(Clone, Debug)]
pub(crate) struct OwnExpirations<'a> {
    leases: Positions<'a>,
    physicals: Column<'a>,
    logicals: LogicalParts<'a>,
}

impl<'a> OwnExpirations<'a> {
    /// Locates the own expirations of a batch, and moves the reader behind them.
    pub(crate) fn find(reader: &mut Reader<'a>, lease_count: usize) -> Result<Self, DecodeError> {
        let leases = Positions::find(reader, "own expirations", lease_count)?;
        Ok(Self {
            physicals: Column::find(reader, "expirations", leases.len(), 1)?,
            logicals: LogicalParts::find(reader, "expiration logicals", leases.len())?,
            leases,
        })
    }

    /// Sets the own expirations of consecutive rows. `first` is the number of the first one.
    pub(crate) fn add_to(
        &self,
        first: usize,
        rows: &mut [Row],
        common: HybridTimestamp,
    ) -> Result<(), DecodeError> {
        if self.leases.len() == 0 {
            return Ok(());
        }
        let (before, positions) = self.leases.read(first..first + rows.len())?;
        let first_needed = self.logicals.first_needed(before);
        let skipped = before - first_needed;
        let mut expirations = vec![Expiration::default(); skipped + positions.len()];
        let mut physicals = self.physicals.keys(first_needed)?;
        physicals.for_each_with(&mut expirations, |expiration, key| {
            expiration.physical = key;
        })?;
        self.logicals.add_to(first_needed, &mut expirations)?;
        for (position, expiration) in positions.zip(expirations.iter().skip(skipped)) {
            let own = HybridTimestamp::new(expiration.physical, expiration.logical).ok();
            if own.is_none_or(|own| own == common) {
                let what = "out of range, or the common expiration";
                return Err(self.physicals.error(what));
            }
            if let Some(row) = rows.get_mut(position) {
                row.set_own_expiration(own);
            }
        }
        Ok(())
    }
}

//! The logical parts of the starts or the own expirations of a `columnar` batch.
//!
//! A hybrid clock counts within a millisecond, so a logical part is mostly an earlier one plus a
//! fixed step. A [`Predictor`] says which earlier one. Only the **residuals** are stored, the
//! differences from the predictions, and of these only the ones that are not 0.

use std::hint::select_unpredictable;

use crate::codec::columnar::column::{self, Column};
use crate::codec::columnar::estimate::estimate_cost;
use crate::codec::columnar::positions::{self, Positions};
use crate::codec::columnar::rans::BLOCK_SIZE;
use crate::codec::columnar::selection::select;
use crate::codec::format::DecodeError;
use crate::codec::reader::{self, Reader};
use crate::model::batch::most_frequent;
use crate::model::row::Row;

/// Number of contexts that a [`History`] can contain.
const HISTORY_SLOTS: usize = 1024;

/// Number of items whose residuals are compared to choose a predictor.
const SAMPLE_SIZE: usize = 256;

/// The number of places in the list (windows of consecutive items) that are sampled to choose a
/// predictor.
const WINDOWS: usize = 4;

/// The number of consecutive items in each sampled window. Only the last ones count for the choice
/// of a predictor. The earlier ones fill the [`History`] that it predicts from.
const WINDOW_SIZE: usize = 256;

/// An item with a timestamp.
pub(crate) trait Timestamped {
    fn physical(&self) -> u64;
    fn logical(&self) -> u16;
    fn set_logical(&mut self, logical: u16);
    /// The node index for [`Context::Holder`].
    fn holder(&self) -> u32;
}

/// The timestamp of a row is its start.
impl Timestamped for Row {
    fn physical(&self) -> u64 {
        self.physical_start()
    }

    fn logical(&self) -> u16 {
        self.logical_start()
    }

    fn set_logical(&mut self, logical: u16) {
        self.set_logical_start(logical);
    }

    fn holder(&self) -> u32 {
        Row::holder(self)
    }
}

/// Which timestamps are assumed to take their logical parts from the same counter, so that one
/// predicts the next. A batch stores the number of the variant, or 0 if it uses no predictor.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Context {
    All = 1,
    Millisecond = 2,
    Holder = 3,
}

impl Context {
    const ALL: [Self; 3] = [Self::All, Self::Millisecond, Self::Holder];

    /// A number below 2^48 that is equal for the items that share a counter.
    #[inline(always)]
    fn of(self, item: &impl Timestamped) -> u64 {
        match self {
            Self::All => 0,
            Self::Millisecond => item.physical(),
            Self::Holder => item.holder().into(),
        }
    }
}

/// The latest logical part in each recent context. Contexts with the same slot displace each other.
struct History {
    /// The context in the high 48 bits, and the logical part in the others.
    slots: [u64; HISTORY_SLOTS],
}

impl History {
    fn new() -> Self {
        // Each slot begins with a context that belongs to another slot, so that it matches no item.
        let mut slots = [0; HISTORY_SLOTS];
        slots[0] = 1 << 16;
        Self { slots }
    }

    #[inline(always)]
    fn get(&self, context: u64) -> Option<u16> {
        let slot = self.slots[context as usize % HISTORY_SLOTS];
        (slot >> 16 == context).then_some(slot as u16)
    }

    #[inline(always)]
    fn set(&mut self, context: u64, logical: u16) {
        self.slots[context as usize % HISTORY_SLOTS] = context << 16 | u64::from(logical);
    }
}

/// Predicts a logical part as the previous one in its context plus a step, or as 0 if there is
/// none. Predictions begin anew in each block, so that a reader can skip blocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Predictor {
    context: Context,
    step: u16,
}

impl Predictor {
    /// The predictor with the smallest residuals in a sample. `None` if none is worth the time to
    /// read it.
    #[inline(never)]
    fn choose<T: Timestamped>(items: &[T]) -> Option<Self> {
        let parts = items.chunks(items.len().div_ceil(WINDOWS).max(WINDOW_SIZE));
        let windows: Vec<&[T]> = parts
            .map(|part| &part[..part.len().min(WINDOW_SIZE)])
            .collect();
        let sampled = SAMPLE_SIZE / windows.len();
        let unsampled = |window: &[T]| window.len().saturating_sub(sampled);
        let sample = windows
            .iter()
            .flat_map(|window| &window[unsampled(window)..]);
        let logicals: Vec<u16> = sample.map(T::logical).collect();
        let unpredicted = logicals.iter().map(|logical| u64::from(*logical));
        let mut best_cost = estimate_cost(unpredicted.collect(), items.len());
        let mut best = None;
        for context in Context::ALL {
            // The costs are estimated from a sample, so a small gain can be chance. A predictor
            // must save an eighth of the best cost so far, plus an eighth of a bit for each item.
            let Some(max_cost) = (best_cost - best_cost / 8).checked_sub(32 * items.len() as u64)
            else {
                break;
            };
            let mut earlier = Vec::with_capacity(logicals.len());
            for window in &windows {
                let mut history = History::new();
                for (index, item) in window.iter().enumerate() {
                    if index >= unsampled(window) {
                        earlier.push(history.get(context.of(item)));
                    }
                    history.set(context.of(item), item.logical());
                }
            }
            let pairs = logicals.iter().zip(&earlier);
            let steps = pairs
                .clone()
                .filter_map(|(logical, earlier)| Some(logical.wrapping_sub((*earlier)?)));
            let step = most_frequent(steps).map_or(0, |(step, _)| step);
            let predictor = Self { context, step };
            let residuals = pairs.map(|(logical, earlier)| {
                fold_sign(logical.wrapping_sub(predictor.predict(*earlier))).into()
            });
            let cost = estimate_cost(residuals.collect(), items.len());
            if cost < max_cost {
                best_cost = cost;
                best = Some(predictor);
            }
        }
        best
    }

    #[inline(always)]
    fn predict(self, earlier: Option<u16>) -> u16 {
        let next = earlier.unwrap_or(0).wrapping_add(self.step);
        select_unpredictable(earlier.is_some(), next, 0)
    }

    /// For each item, the difference between its logical part and the predicted one, in zigzag
    /// code.
    fn residuals<T: Timestamped>(self, items: &[T]) -> Vec<u16> {
        // A loop of its own for each context is twice as fast.
        match self.context {
            Context::All => self.residuals_in(items, |item| Context::All.of(item)),
            Context::Millisecond => self.residuals_in(items, |item| Context::Millisecond.of(item)),
            Context::Holder => self.residuals_in(items, |item| Context::Holder.of(item)),
        }
    }

    #[inline(never)]
    fn residuals_in<T: Timestamped>(self, items: &[T], context_of: impl Fn(&T) -> u64) -> Vec<u16> {
        let mut residuals = vec![0; items.len()];
        for (block, residuals) in items
            .chunks(BLOCK_SIZE)
            .zip(residuals.chunks_mut(BLOCK_SIZE))
        {
            let mut history = History::new();
            for (item, residual) in block.iter().zip(residuals) {
                let context = context_of(item);
                *residual = item
                    .logical()
                    .wrapping_sub(self.predict(history.get(context)));
                history.set(context, item.logical());
            }
        }
        for residual in &mut residuals {
            *residual = fold_sign(*residual);
        }
        residuals
    }

    /// The inverse of [`residuals`](Self::residuals): sets the logical part of each item.
    fn restore<T: Timestamped>(self, residuals: &[u16], items: &mut [T]) {
        match self.context {
            Context::All => self.restore_in(residuals, items, |item| Context::All.of(item)),
            Context::Millisecond => {
                self.restore_in(residuals, items, |item| Context::Millisecond.of(item));
            }
            Context::Holder => self.restore_in(residuals, items, |item| Context::Holder.of(item)),
        }
    }

    #[inline(never)]
    fn restore_in<T: Timestamped>(
        self,
        differences: &[u16],
        items: &mut [T],
        context_of: impl Fn(&T) -> u64,
    ) {
        for (block, differences) in items
            .chunks_mut(BLOCK_SIZE)
            .zip(differences.chunks(BLOCK_SIZE))
        {
            let mut history = History::new();
            for (item, difference) in block.iter_mut().zip(differences) {
                let context = context_of(item);
                let logical = self.predict(history.get(context)).wrapping_add(*difference);
                history.set(context, logical);
                item.set_logical(logical);
            }
        }
    }
}

/// The zigzag code of a difference modulo 2^16: 0, −1, 1, −2, … become 0, 1, 2, 3, …
const fn fold_sign(difference: u16) -> u16 {
    difference << 1 ^ (difference as i16 >> 15) as u16
}

/// The inverse of [`fold_sign`].
const fn unfold_sign(residual: u16) -> u16 {
    residual >> 1 ^ (residual & 1).wrapping_neg()
}

/// Appends the logical parts of some items. There must be an item.
pub(crate) fn write(items: &[impl Timestamped], out: &mut Vec<u8>) {
    let residuals = if let Some(predictor) = Predictor::choose(items) {
        reader::put(out, predictor.context as i64);
        reader::put(out, predictor.step.into());
        predictor.residuals(items)
    } else {
        reader::put(out, 0);
        items.iter().map(Timestamped::logical).collect()
    };
    let nonzero: u32 = residuals
        .iter()
        .map(|residual| u32::from(*residual != 0))
        .sum();
    if 3 * nonzero as usize > residuals.len() {
        // More than a third of the residuals are not 0. Storing all of them is then faster than
        // storing those with their positions, and takes no more bytes.
        positions::write_first(residuals.len(), out);
        column::write_small(&residuals, out);
    } else {
        let mut positions = Vec::with_capacity(nonzero as usize);
        select(&residuals, 0, |residual| *residual != 0, &mut positions);
        positions::write(&positions, out);
        let stored = positions
            .iter()
            .map(|position| residuals[*position as usize]);
        column::write_small(&stored.collect::<Vec<_>>(), out);
    }
}

/// Like [`write()`], for logical parts that are all 0.
pub(crate) fn write_zeros(out: &mut Vec<u8>) {
    reader::put(out, 0);
    positions::write_first(0, out);
}

/// The encoded logical parts of a list of items.
#[derive(Clone, Debug)]
pub(crate) struct LogicalParts<'a> {
    /// How each logical part is predicted from earlier ones. With `None`, the stored values
    /// (residuals) are the logical parts themselves.
    predictor: Option<Predictor>,
    /// The items whose residual is stored. Any other residual is 0.
    positions: Positions<'a>,
    residuals: Column<'a>,
}

impl<'a> LogicalParts<'a> {
    /// Locates the logical parts of `item_count` items, and moves the reader behind them. Without
    /// items they take no bytes.
    pub(crate) fn find(
        reader: &mut Reader<'a>,
        field: &'static str,
        item_count: usize,
    ) -> Result<Self, DecodeError> {
        let mut predictor = None;
        if item_count > 0 {
            let stored = reader.ranged(field, 0..=Context::ALL.len() as i64)?;
            if let Some(context) = Context::ALL
                .into_iter()
                .find(|context| *context as i64 == stored)
            {
                let step = reader.ranged(field, 0..=u16::MAX.into())? as u16;
                predictor = Some(Predictor { context, step });
            }
        }
        let positions = Positions::find(reader, field, item_count)?;
        let residuals = Column::find(reader, field, positions.len(), 1)?;
        if residuals
            .bins()
            .iter()
            .any(|bin| bin.last() > u16::MAX.into())
        {
            return Err(residuals.error("a residual above 65535"));
        }
        Ok(Self {
            predictor,
            positions,
            residuals,
        })
    }

    /// The item at which a reader must begin, to get the logical part of item number `wanted`.
    pub(crate) fn first_needed(&self, wanted: usize) -> usize {
        match self.predictor {
            Some(_) => wanted - wanted % BLOCK_SIZE,
            None => wanted,
        }
    }

    /// Sets the logical parts of consecutive items, which must be 0. `first` is the number of the
    /// first item, a result of [`first_needed`](Self::first_needed).
    pub(crate) fn add_to<T: Timestamped>(
        &self,
        first: usize,
        items: &mut [T],
    ) -> Result<(), DecodeError> {
        let Some(predictor) = self.predictor else {
            return self.read_residuals(first, items, T::set_logical);
        };
        let mut residuals = vec![0; items.len()];
        self.read_residuals(first, &mut residuals, |slot, residual| {
            *slot = unfold_sign(residual);
        })?;
        predictor.restore(&residuals, items);
        Ok(())
    }

    /// Calls `set` for each item whose residual is stored.
    fn read_residuals<T>(
        &self,
        first: usize,
        items: &mut [T],
        set: impl Fn(&mut T, u16),
    ) -> Result<(), DecodeError> {
        if self.positions.len() == 0 {
            return Ok(());
        }
        if self.positions.are_all() {
            let mut residuals = self.residuals.keys(first)?;
            return residuals.for_each_with(items, |item, residual| set(item, residual as u16));
        }
        let (before, mut positions) = self.positions.read(first..first + items.len())?;
        self.residuals
            .keys(before)?
            .for_each(positions.len(), |residual| {
                if let Some(item) = positions
                    .next()
                    .and_then(|position| items.get_mut(position))
                {
                    set(item, residual as u16);
                }
            })
    }
}

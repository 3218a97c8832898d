//! [`StepSizes`]: where the saving of `compact` comes from.
//!
//! The way from `naive` to `compact` is divided into *steps*. A step is one change to the encoding,
//! as listed in Ignite's ticket IGNITE-23496 or found in Ignite's code. A *layout* here is the
//! encoding that results from some of these steps.

use leasehold_format::codec::steps::{self, LayoutStep, LayoutSteps};
use leasehold_format::codec::{self, EncodeError, Format};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_metadata::records::renewals::renewal_delta_bytes;
use thiserror::Error;

use crate::gaps::{TooManyGaps, check_measurable};
use crate::timing::OnProgress;

/// Why a batch has no size in a layout.
#[derive(Debug, Error)]
pub enum StepError {
    /// `compact` can't store the batch.
    #[error("the steps lead to compact, which can't store this batch: {0}")]
    Encode(#[from] EncodeError),
    /// The layout has changed the leases.
    #[error("the encoding of a step can't be read back: report this as a bug")]
    NotReadBack,
    /// The layouts of this batch would be too large.
    #[error(transparent)]
    Gaps(#[from] TooManyGaps),
    /// `columnar` can't store the batch.
    #[error(transparent)]
    Columnar(EncodeError),
}

/// The size of a batch after each step, in bytes.
pub struct StepSizes {
    /// The number of leases.
    pub leases: usize,
    /// Whether the batch has leases of distribution zones.
    pub has_zones: bool,
    /// The variant of `compact` that the steps lead to.
    pub variant: Format,
    /// The size before the first step.
    pub naive: usize,
    /// The sizes of each step, in the order in which the steps are applied.
    pub steps: Vec<StepSize>,
    /// The size in `columnar`.
    pub columnar: usize,
    /// The size of the delta for a renewal that changes no holder. `None` if no such delta can be
    /// encoded.
    pub delta: Option<usize>,
}

/// The sizes that show the effect of one step, in bytes.
pub struct StepSize {
    /// The change to the encoding.
    pub step: LayoutStep,
    /// The size with only the earlier steps applied.
    pub before: usize,
    /// The size with the earlier steps and this one applied.
    pub after: usize,
    /// The size with all steps applied except this one.
    pub without: usize,
}

impl StepSize {
    /// Negative if the step makes the batch larger.
    pub fn saved(&self) -> i64 {
        self.before as i64 - self.after as i64
    }
}

impl StepSizes {
    /// Encodes the batch after each step, and with each single step left out. Verifies that each of
    /// these encodings is read back unchanged.
    pub fn measure(batch: &LeaseBatch, on_progress: OnProgress<'_>) -> Result<Self, StepError> {
        check_measurable(batch)?;
        let naive = verified_size(LayoutSteps::NONE, batch)?;
        let mut steps: Vec<StepSize> = Vec::new();
        for step in LayoutStep::ALL {
            steps.push(StepSize {
                step,
                before: steps.last().map_or(naive, |previous| previous.after),
                after: verified_size(LayoutSteps::through(step), batch)?,
                without: verified_size(LayoutSteps::ALL.without(step), batch)?,
            });
            on_progress(steps.len() as f64 / LayoutStep::ALL.len() as f64);
        }
        let columnar = codec::encode(Format::Columnar, batch).map_err(StepError::Columnar)?;
        Ok(Self {
            leases: batch.len(),
            has_zones: batch.first_zone().is_some(),
            variant: Format::Compact.variant_for(batch),
            naive,
            steps,
            columnar: columnar.len(),
            delta: renewal_delta_bytes(batch),
        })
    }

    /// The size after the last step.
    pub fn compact(&self) -> usize {
        self.steps.last().map_or(self.naive, |last| last.after)
    }
}

/// Writes the batch in a layout, verifies that it is read back unchanged, and returns its size.
fn verified_size(layout: LayoutSteps, batch: &LeaseBatch) -> Result<usize, StepError> {
    let bytes = steps::encode(layout, batch)?;
    if steps::decode(layout, &bytes).as_ref() != Ok(batch) {
        return Err(StepError::NotReadBack);
    }
    Ok(bytes.len())
}

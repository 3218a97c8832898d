//! Shows where the saving of `compact` comes from. The way from `naive` to `compact` is divided
//! into *steps*, and `leasehold compare` prints the size of a batch after each. A *layout* here is
//! the encoding that results from some of these steps.

use leasehold_format::codec::EncodeError;
use leasehold_format::codec::steps::{self, LayoutSteps};
use leasehold_format::model::batch::LeaseBatch;
use thiserror::Error;

/// Why a batch has no size in a layout.
#[derive(Debug, Error)]
pub enum StepError {
    /// `compact` can't store the batch.
    #[error("the steps lead to compact, which can't store this batch: {0}")]
    Encode(#[from] EncodeError),
    /// The layout has changed the leases.
    #[error("the encoding of a step can't be read back: report this as a bug")]
    NotReadBack,
}

/// Writes the batch in a layout, verifies that it is read back unchanged, and returns its size.
pub fn verified_size(layout: LayoutSteps, batch: &LeaseBatch) -> Result<usize, StepError> {
    let bytes = steps::encode(layout, batch)?;
    if steps::decode(layout, &bytes).as_ref() != Ok(batch) {
        return Err(StepError::NotReadBack);
    }
    Ok(bytes.len())
}

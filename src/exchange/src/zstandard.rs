//! Compresses packet bodies with Zstandard, for [`compression`](crate::compression). In a build
//! without the feature `zstd`, a stub in lib.rs replaces this module.

use std::cell::RefCell;

use zstd::bulk::{Compressor, Decompressor};

/// Whether this build has the feature `zstd`.
pub(crate) const IS_SUPPORTED: bool = true;

const LEVEL: i32 = 1;

thread_local! {
    // Each thread reuses its compressor and decompressor, because creating one takes longer than
    // compressing a small packet. They are `None` if their creation has failed.
    static COMPRESSOR: RefCell<Option<Compressor<'static>>> =
        RefCell::new(Compressor::new(LEVEL).ok());
    static DECOMPRESSOR: RefCell<Option<Decompressor<'static>>> =
        RefCell::new(Decompressor::new().ok());
}

/// Returns one frame, or `None` if the compressor failed.
pub(crate) fn compress(raw: &[u8]) -> Option<Vec<u8>> {
    COMPRESSOR.with_borrow_mut(|compressor| compressor.as_mut()?.compress(raw).ok())
}

/// Returns the decompressed bytes, or `None` if there would be more than `max_size` or on an error.
pub(crate) fn decompress(compressed: &[u8], max_size: usize) -> Option<Vec<u8>> {
    DECOMPRESSOR.with_borrow_mut(|decompressor| {
        decompressor.as_mut()?.decompress(compressed, max_size).ok()
    })
}

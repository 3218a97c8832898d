//! [`fixed_work`]: work that is the same in every release, so that its time shows the speed of the
//! machine. Saved baselines have that time, so nothing here may change.

use std::hint::black_box;

const INPUT_BYTES: usize = 4096;
static INPUT: [u8; INPUT_BYTES] = [1; INPUT_BYTES];
const PASSES: usize = 8;

/// Writes one or two bytes for each byte of an input, as an encoder does, for about 30 µs.
///
/// That keeps many units of the core busy, so another hyperthread slows it about as much as a
/// codec. Plain arithmetic would hardly notice that.
pub(crate) fn fixed_work() {
    let mut output = [0; 2 * INPUT_BYTES];
    for _ in 0..PASSES {
        expand(black_box(&INPUT), black_box(&mut output));
    }
}

#[inline(never)]
fn expand(input: &[u8], output: &mut [u8]) {
    let mut length = 0;
    for &byte in input {
        output[length] = byte;
        output[length + 1] = byte ^ 3;
        length += 1 + usize::from(byte & 1);
    }
}

//! `inject!` marks a deliberate bug for the tests of leasehold's simulator. In all other builds it
//! expands to nothing.

#[cfg(feature = "__injected-bugs")]
pub(crate) use leasehold_injected_bugs::inject;

#[cfg(not(feature = "__injected-bugs"))]
macro_rules! inject {
    ($bug:ident, $($statement:tt)*) => {};
}

#[cfg(not(feature = "__injected-bugs"))]
pub(crate) use inject;

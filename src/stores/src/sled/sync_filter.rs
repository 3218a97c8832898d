//! Makes sled sync each of its writes where its file can't get the attribute `S`, for example on
//! NFS or ZFS. `sync_attribute.rs` explains why that is needed.
//!
//! sled calls `fsync` if the kernel has no `sync_file_range`. So a seccomp filter answers that call
//! with `ENOSYS`. This is only the second choice, because a filter stays in force for the whole
//! process and its children, and also keeps them from gaining rights through setuid programs. See
//! the test `power_loss_keeps_commits_without_the_attribute`.

use std::sync::OnceLock;
use std::{fs, io};

/// Installs the filter for all threads, unless an earlier call has done so.
pub(crate) fn install() -> Result<(), &'static io::Error> {
    static RESULT: OnceLock<io::Result<()>> = OnceLock::new();
    let result = RESULT.get_or_init(|| check_not_sandboxed().and_then(|()| apply_filter()));
    result.as_ref().copied()
}

/// Fails if the process has a filter already. That filter may kill a process that adds another one,
/// as `SystemCallFilter=@system-service` of systemd 252 does.
fn check_not_sandboxed() -> io::Result<()> {
    let status = fs::read_to_string("/proc/self/status")?;
    if status.lines().any(|line| line == "Seccomp:\t0") {
        Ok(())
    } else {
        Err(io::Error::other("the process runs in a sandbox"))
    }
}

#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
fn apply_filter() -> io::Result<()> {
    use seccompiler::{
        BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter,
        SeccompRule,
    };

    /// The number of the system call.
    const SYNC_FILE_RANGE: i64 = if cfg!(target_arch = "x86_64") {
        277
    } else {
        84
    };
    const FLAGS_ARGUMENT: u8 = 3;
    /// `WAIT_BEFORE | WRITE | WAIT_AFTER`. Calls with other flags don't come from sled, and pass.
    const FLAGS_OF_SLED: u64 = 7;

    let apply = || -> seccompiler::Result<()> {
        let has_flags_of_sled = SeccompCondition::new(
            FLAGS_ARGUMENT,
            SeccompCmpArgLen::Dword,
            SeccompCmpOp::Eq,
            FLAGS_OF_SLED,
        )?;
        let rule = SeccompRule::new(vec![has_flags_of_sled])?;
        let filter = SeccompFilter::new(
            [(SYNC_FILE_RANGE, vec![rule])].into(),
            SeccompAction::Allow,
            SeccompAction::Errno(rustix::io::Errno::NOSYS.raw_os_error().cast_unsigned()),
            std::env::consts::ARCH.try_into()?,
        )?;
        seccompiler::apply_filter_all_threads(&BpfProgram::try_from(filter)?)
    };
    apply().map_err(io::Error::other)
}

#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
fn apply_filter() -> io::Result<()> {
    Err(io::Error::other("there is no filter for this processor"))
}

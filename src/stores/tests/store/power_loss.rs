//! Checks that a loss of power loses nothing that the sled store has acknowledged as durable.
//!
//! No power is cut. A child process runs a [`workload`] under strace, and its [`trace`] feeds a
//! model of a [`disk`]. The test builds the files that this disk could hold after a loss of power
//! at random moments, opens them, and reads every revision.
//!
//! A seed determines the workload, the moments and the losses, but not the order in which sled's
//! threads write. So a failed test keeps its files. `LEASEHOLD_POWER_LOSS_SEED` sets another seed.

mod disk;
mod trace;
mod workload;

use std::path::Path;
use std::process::Command;

use leasehold_format::model::random::SplitMix64;

use self::disk::Disk;
use self::trace::Moment;
use self::workload::{Commits, Workload};

const SEED_VARIABLE: &str = "LEASEHOLD_POWER_LOSS_SEED";

/// Number of losses of power at random moments that each test checks.
const RANDOM_LOSSES: usize = 200;

#[test]
#[ignore = "needs strace"]
fn power_loss_keeps_direct_commits() {
    check_losses(Commits::Direct, &[]);
}

#[test]
#[ignore = "needs strace"]
fn power_loss_keeps_logged_commits() {
    check_losses(Commits::Logged, &[]);
}

#[test]
#[ignore = "needs strace"]
fn power_loss_keeps_deferred_commits_that_were_synced() {
    check_losses(Commits::Deferred, &[]);
}

/// strace lets each `ioctl` fail, as a file system without attributes does.
#[test]
#[ignore = "needs strace"]
fn power_loss_keeps_commits_without_file_attributes() {
    check_losses(Commits::Deferred, &["-e", "inject=ioctl:error=ENOTTY"]);
}

fn check_losses(commits: Commits, strace_options: &[&str]) {
    let seed = std::env::var(SEED_VARIABLE).map_or(1, |seed| seed.parse().unwrap());
    let workload = Workload { commits, seed };
    // The usual temporary directory may be in memory, where files have no attributes.
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let directory = directory.keep();
    println!("If the test fails, its files stay in {directory:?}.");
    let disk = record(workload, &directory, strace_options);

    let mut random = SplitMix64::new(seed);
    for moment in choose_moments(&disk, &mut random) {
        let durable = disk.acknowledged_revision(moment);
        println!("Loss of power at line {moment} of the trace, after revision {durable}.");
        let store = directory.join("after-loss");
        disk.write_files_after_loss(moment, &mut random, &store);
        workload.check(&store, durable);
        std::fs::remove_dir_all(store).unwrap();
    }
    std::fs::remove_dir_all(directory).unwrap();
}

/// Chooses random moments. It adds all moments around the creation and the defragmentation of the
/// store, because these are too few to be chosen by chance.
fn choose_moments(disk: &Disk, random: &mut SplitMix64) -> Vec<Moment> {
    let all = disk.moments();
    let is_near_start = |moment: &Moment| {
        [0, workload::DEFRAGMENTED_REVISION].contains(&disk.acknowledged_revision(*moment))
    };
    let mut chosen: Vec<_> = all.iter().copied().filter(is_near_start).collect();
    for _ in 0..RANDOM_LOSSES {
        chosen.push(all[random.below(all.len() as u64) as usize]);
    }
    chosen
}

/// Runs the workload in a child process, and returns what it has done to the disk.
fn record(workload: Workload, directory: &Path, strace_options: &[&str]) -> Disk {
    let store = directory.join("store");
    let trace_file = directory.join("trace");
    let mut strace = Command::new("strace");
    strace.args(trace::STRACE_OPTIONS).args(strace_options);
    strace.arg("-o").arg(&trace_file);
    workload.append_to(&mut strace, &store);
    let output = strace.output().expect("strace must be installed");
    assert!(output.status.success(), "{output:?}");

    let disk = Disk::replay(&store, trace::read(&trace_file));
    assert_eq!(
        disk.acknowledged_revision(usize::MAX),
        workload::LAST_REVISION
    );
    disk
}

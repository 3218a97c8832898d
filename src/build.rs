//! Build script: sets `LEASEHOLD_COMMIT` to the output of `git describe`.

use std::path::Path;
use std::process::Command;

fn main() {
    // Only the program shows the commit.
    if std::env::var_os("CARGO_FEATURE_PROGRAM").is_none() {
        return;
    }
    println!("cargo:rerun-if-changed=src");
    if Path::new(".git/logs/HEAD").exists() {
        println!("cargo:rerun-if-changed=.git/logs/HEAD");
    }
    let commit = describe_commit();
    let commit = commit.as_deref().map_or("unknown commit", str::trim);
    println!("cargo:rustc-env=LEASEHOLD_COMMIT={commit}");
}

/// The commit, if this is a checkout of leasehold's repository. A copy of the sources may be in the
/// repository of another project, and git would describe that one.
fn describe_commit() -> Option<String> {
    let is_package = Path::new("Cargo.toml.orig").exists();
    if is_package || !Path::new(".git").exists() {
        return None;
    }
    let output = Command::new("git")
        .args([
            "describe",
            "--always",
            "--dirty",
            "--abbrev=12",
            "--exclude=*",
        ])
        .output()
        .ok()
        .filter(|output| output.status.success())?;
    String::from_utf8(output.stdout).ok()
}

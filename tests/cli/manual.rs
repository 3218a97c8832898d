//! `--help`, `leasehold completions` and `leasehold man`.

use std::fs;
use std::io::Write;
use std::process::{Command, Output, Stdio};

use crate::support::program;

fn leasehold(arguments: &[&str]) -> Output {
    let mut command = program();
    command.env_remove("COLUMNS");
    command.args(arguments).output().unwrap()
}

fn stdout_of(arguments: &[&str]) -> String {
    String::from_utf8(leasehold(arguments).stdout).unwrap()
}

/// The commands that `--help` lists.
fn commands() -> Vec<String> {
    let help = stdout_of(&["--help"]);
    let lines = help.lines().filter_map(|line| line.strip_prefix("  "));
    let names = lines.map(|line| line.split_whitespace().next().unwrap().to_owned());
    names.filter(|name| !name.starts_with('-')).collect()
}

fn assert_fits_80_columns(help: &str) {
    let is_wide = |line: &&str| line.chars().count() > 80;
    assert_eq!(help.lines().find(is_wide), None);
}

/// Checks a text with another program. Returns its warnings.
fn check_with(program: &str, arguments: &[&str], text: &[u8]) -> String {
    let mut command = Command::new(program);
    command.args(arguments).env("MANWIDTH", "80");
    command.stdin(Stdio::piped()).stdout(Stdio::null());
    let mut child = command.stderr(Stdio::piped()).spawn().expect(program);
    child.stdin.take().unwrap().write_all(text).unwrap();
    let output = child.wait_with_output().unwrap();
    let warnings = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{program}: {warnings}");
    warnings
}

#[test]
fn help_lists_every_command_in_one_group() {
    let help = stdout_of(&["--help"]);
    assert_eq!(help, stdout_of(&["-h"]));
    assert_fits_80_columns(&help);
    let mut listed = commands();
    assert_eq!(listed[..3], ["run", "sizes", "compare"]);
    // The manual page has clap's own list.
    let page = stdout_of(&["man"]).replace("\\-", "-");
    let names = page
        .lines()
        .filter_map(|line| line.strip_prefix("leasehold-")?.strip_suffix("(1)"));
    let mut all: Vec<_> = names.collect();
    all.sort_unstable();
    listed.sort_unstable();
    assert_eq!(listed, all, "see GROUPS in src/cli/help.rs");
}

#[test]
fn short_help_fits_a_screen_and_long_help_has_the_rest() {
    for command in ["run", "driver", "node"] {
        let (short, long) = (stdout_of(&[command, "-h"]), stdout_of(&[command, "--help"]));
        assert!(short.lines().count() <= 50, "{short}");
        assert_fits_80_columns(&short);
        assert!(short.contains(&format!("`leasehold {command} --help` has more")));
        for text in ["--cert-file", "Environment:", "Port 0 selects"] {
            assert!(long.contains(text) && !short.contains(text), "{text}");
        }
    }
}

#[test]
fn help_of_every_command_has_examples_that_fit_80_columns() {
    for command in commands() {
        let output = leasehold(&[&command, "--help"]);
        assert!(output.status.success());
        let help = String::from_utf8(output.stdout).unwrap();
        let (_, examples) = help.split_once("\nExample").expect(&help);
        let example = format!("leasehold {command}");
        assert!(examples.contains(&example), "{help}");
        assert!(examples.lines().all(|line| line.len() <= 80), "{examples}");
    }
}

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn completions_of_each_shell_contain_every_command() {
    let commands = commands();
    assert!(commands.len() > 10, "{commands:?}");
    for shell in ["bash", "zsh", "fish", "powershell", "elvish"] {
        let script = leasehold(&["completions", shell]);
        assert!(script.status.success());
        let text = String::from_utf8(script.stdout).unwrap();
        for command in &commands {
            assert!(text.contains(command.as_str()), "{shell}: {command}");
        }
        if shell == "bash" {
            let warnings = check_with("bash", &["-n"], text.as_bytes());
            assert_eq!(warnings, "");
        }
    }
    let refused = leasehold(&["completions", "csh"]);
    assert_eq!(refused.status.code(), Some(2));
}

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn bash_completes_a_flag() {
    let script = String::from_utf8(leasehold(&["completions", "bash"]).stdout).unwrap();
    let ask = "COMP_WORDS=(leasehold run --snap); COMP_CWORD=2
        _leasehold leasehold --snap run; [[ ${COMPREPLY[*]} == --snapshot-every ]]";
    check_with("bash", &[], format!("{script}\n{ask}\n").as_bytes());
}

#[test]
fn every_command_has_a_manual_page() {
    let folder = tempfile::tempdir().unwrap();
    let directory = folder.path().join("share/man1");
    let made = leasehold(&["man", directory.to_str().unwrap()]);
    assert!(made.status.success());
    let main = leasehold(&["man"]).stdout;
    assert_eq!(fs::read(directory.join("leasehold.1")).unwrap(), main);
    let commands = commands();
    assert_eq!(
        fs::read_dir(&directory).unwrap().count(),
        commands.len() + 1
    );
    for command in commands {
        let page = fs::read(directory.join(format!("leasehold-{command}.1"))).unwrap();
        let text = String::from_utf8(page).unwrap();
        assert!(text.contains(".SH OPTIONS"), "{command}: {text}");
        assert!(!text.contains(".SH EXTRA"), "{command}: {text}");
        if command == "run" {
            // The text of a flag that `-h` hides.
            assert!(text.contains("Private key for"), "{text}");
        }
    }
}

#[test]
#[ignore = "needs man and mandoc"]
fn manual_pages_are_formatted_without_warnings() {
    let folder = tempfile::tempdir().unwrap();
    leasehold(&["man", folder.path().to_str().unwrap()]);
    for command in commands() {
        let page = fs::read(folder.path().join(format!("leasehold-{command}.1"))).unwrap();
        let warnings = check_with("man", &["--warnings", "-l", "-"], &page);
        assert_eq!(warnings, "", "{command}");
        check_with("mandoc", &["-Tlint", "-Wunsupp"], &page);
    }
}

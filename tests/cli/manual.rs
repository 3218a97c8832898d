//! `--help`, `leasehold completions` and `leasehold man`.

use std::fs;
use std::io::Write;
use std::process::{Command, Stdio};

use crate::support::command::{leasehold, stdout_of, wait_for_outcome};
use crate::support::reports::assert_fits_80_columns;

/// The commands that `--help` lists.
fn commands() -> Vec<String> {
    let help = stdout_of(".", 0, &["--help"]);
    let lines = help.lines().filter_map(|line| line.strip_prefix("  "));
    let names = lines.map(|line| line.split_whitespace().next().unwrap().to_owned());
    names.filter(|name| !name.starts_with('-')).collect()
}

/// Checks a text with another program. Returns its warnings.
fn check_with(program: &str, arguments: &[&str], text: &[u8]) -> String {
    let mut command = Command::new(program);
    command.args(arguments).env("MANWIDTH", "80");
    command.stdin(Stdio::piped()).stdout(Stdio::null());
    let mut child = command.stderr(Stdio::piped()).spawn().expect(program);
    child.stdin.take().unwrap().write_all(text).unwrap();
    wait_for_outcome(child).expect_code(0).stderr
}

#[test]
fn help_lists_every_command_in_one_group() {
    let help = stdout_of(".", 0, &["--help"]);
    assert_eq!(help, stdout_of(".", 0, &["-h"]));
    assert_fits_80_columns(&help);
    let mut listed = commands();
    assert_eq!(listed[..3], ["run", "sizes", "compare"]);
    // The manual page has clap's own list.
    let page = stdout_of(".", 0, &["man"]).replace("\\-", "-");
    let names = page
        .lines()
        .filter_map(|line| line.strip_prefix("leasehold-")?.strip_suffix("(1)"));
    let mut all: Vec<_> = names.collect();
    all.sort_unstable();
    listed.sort_unstable();
    assert_eq!(listed, all, "see GROUPS in src/cli/src/help.rs");
}

#[test]
fn short_help_fits_a_screen_and_long_help_has_the_rest() {
    for command in ["run", "driver", "node"] {
        let (short, long) = (
            stdout_of(".", 0, &[command, "-h"]),
            stdout_of(".", 0, &[command, "--help"]),
        );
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
        let output = leasehold(".", &[&command, "--help"]);
        assert_eq!(output.code, 0, "{output:?}");
        let help = output.stdout_text();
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
        let script = leasehold(".", &["completions", shell]);
        assert_eq!(script.code, 0, "{script:?}");
        let text = script.stdout_text();
        for command in &commands {
            assert!(text.contains(command.as_str()), "{shell}: {command}");
        }
        if shell == "bash" {
            let warnings = check_with("bash", &["-n"], text.as_bytes());
            assert_eq!(warnings, "");
        }
    }
    let refused = leasehold(".", &["completions", "csh"]);
    assert_eq!(refused.code, 2);
}

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn bash_completes_a_flag() {
    let script = leasehold(".", &["completions", "bash"]).stdout_text();
    let ask = "COMP_WORDS=(leasehold run --snap); COMP_CWORD=2
        _leasehold leasehold --snap run; [[ ${COMPREPLY[*]} == --snapshot-every ]]";
    check_with("bash", &[], format!("{script}\n{ask}\n").as_bytes());
}

#[test]
fn every_command_has_a_manual_page() {
    let folder = tempfile::tempdir().unwrap();
    let directory = folder.path().join("share/man1");
    let made = leasehold(".", &["man", directory.to_str().unwrap()]);
    assert_eq!(made.code, 0, "{made:?}");
    let main = leasehold(".", &["man"]).stdout;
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
    leasehold(".", &["man", folder.path().to_str().unwrap()]);
    for command in commands() {
        let page = fs::read(folder.path().join(format!("leasehold-{command}.1"))).unwrap();
        let warnings = check_with("man", &["--warnings", "-l", "-"], &page);
        assert_eq!(warnings, "", "{command}");
        check_with("mandoc", &["-Tlint", "-Wunsupp"], &page);
    }
}

#[test]
fn long_help_of_run_is_short() {
    let help = stdout_of(".", 0, "run --help");
    assert!(help.lines().count() <= 135, "{help}");
    assert_fits_80_columns(&help);
}

#[test]
fn no_command_lists_flags_that_it_cannot_use() {
    let folder = tempfile::tempdir().unwrap();
    stdout_of(&folder, 0, "man .");
    let fish = stdout_of(".", 0, "completions fish").replace("-l ", "--");
    for command in commands() {
        let page = fs::read_to_string(folder.path().join(format!("leasehold-{command}.1")));
        let subcommand = format!("_using_subcommand {command}\"");
        let completions = fish.lines().filter(|line| line.contains(&subcommand));
        let has_etcd = cfg!(feature = "etcd") && command != "run";
        for text in [
            stdout_of(".", 0, &[&command, "--help"]),
            page.unwrap().replace("\\-", "-"),
            completions.collect(),
        ] {
            if command == "driver" {
                assert_eq!(text.contains("--etcd-cacert"), has_etcd, "{text}");
                assert!(text.contains("--listen") && !text.contains("--allow-faults"));
            }
            let mentions_etcd = text.contains("--etcd-") || text.contains("etcd://");
            assert!(has_etcd || !mentions_etcd, "{command}: {text}");
        }
    }
}

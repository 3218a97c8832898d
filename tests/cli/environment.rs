//! `LEASEHOLD_*` and `--version`.

use std::fs;

use crate::support::command::{command, run_command};

/// The outputs of a command, in a directory with a settings file. `variables` are without their
/// prefix.
fn output(variables: &str, arguments: &str) -> String {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("config"), "token-file = 'of-config'").unwrap();
    let variables = variables
        .split(' ')
        .filter_map(|variable| variable.split_once('='));
    let variables = variables.map(|(name, value)| (format!("LEASEHOLD_{name}"), value));
    run_command(command(directory.path(), arguments).envs(variables)).both_outputs()
}

#[test]
fn variables_override_the_file_and_never_conflict_with_flags() {
    let all = "URL=http://127.0.0.1:1 STORE=sled DATA=of-env TOKEN_FILE=of-env";
    for (variables, arguments, part) in [
        (all, "run --config config", "token file of-env"),
        (
            all,
            "run --config config --token-file of-flag",
            "token file of-flag",
        ),
        ("TOKEN_FILE=", "run --config config", "token file of-config"),
        (all, "leases", "token file of-env"),
        (all, "leases --data of-flag", "no directory of-flag"),
        (all, "nodes drain a --data of-flag", "no directory of-flag"),
        (all, "nodes --data of-flag drain a", "no directory of-flag"),
        (all, "hot --file of-flag", "of-flag: No such file"),
        (all, "decode of-flag", "of-flag: No such file"),
        (all, "check steady --seeds 1 --tables 1", "1 seed"),
        (all, "plan --url http://127.0.0.1:2", "token file of-env"),
        (
            "DATA=of-env TOKEN_FILE=x CERT_FILE=x",
            "leases",
            "no directory of-env",
        ),
        ("STORE=sled DATA=of-env", "leases", "no directory of-env"),
        (
            "DATA=of-env",
            "nodes drain a --url http://127.0.0.1:2",
            "127.0.0.1:2: ",
        ),
        ("URL=http://127.0.0.1:1", "nodes drain a", "127.0.0.1:1: "),
        (
            "NAME=a DRIVER=http://a,http://a",
            "node",
            "http://a is given twice",
        ),
        ("LISTEN=0.0.0.0:9", "driver", "can reach 0.0.0.0:9"),
    ] {
        let text = output(variables, arguments);
        assert!(text.contains(part), "{variables} {arguments}: {text}");
    }
}

#[test]
fn help_has_the_names_of_variables_but_not_their_values() {
    for command in ["driver", "node", "leases", "nodes drain"] {
        let help = output("TOKEN_FILE=xyzzy", &format!("{command} --help"));
        assert!(
            help.contains("LEASEHOLD_TOKEN_FILE") && !help.contains("xyzzy"),
            "{help}"
        );
    }
}

#[test]
fn version_shows_whether_the_build_has_etcd() {
    let version = output("", "--version");
    assert!(version.contains("features: "), "{version}");
    assert_eq!(version.contains("etcd, tls"), cfg!(feature = "etcd"));
}

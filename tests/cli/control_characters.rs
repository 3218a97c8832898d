//! The name of a file or a node can contain commands for the terminal, which must not be executed.

use std::fs;
use std::time::Duration;

use crate::support::PROGRAM;
use crate::support::command::stdout_of;
use crate::support::folders::folder;
use crate::support::terminal::TerminalCommand;

#[test]
fn file_name_is_escaped_on_a_terminal_and_exact_in_a_pipe() {
    let folder = folder();
    let name = "a\x1b[2Kb.csv";
    fs::write(folder.path().join(name), "7,0,node,2026-03-20,").unwrap();

    let line = r#"env -i "$PROGRAM" compare --steps *.csv"#;
    let mut terminal = TerminalCommand::start(line, |command| {
        command.current_dir(folder.path());
        command.env("PROGRAM", PROGRAM);
    });
    let status = terminal.wait(Duration::from_secs(120)).unwrap();
    assert!(status.success(), "{status}: {:?}", terminal.screen());
    assert_eq!(terminal.screen()[0], r"a\u{1b}[2Kb.csv:");

    let piped = stdout_of(folder.path(), 0, &format!("compare --steps {name}"));
    assert!(piped.starts_with(name), "{piped:?}");
}

#[test]
fn stored_name_is_escaped_on_a_terminal() {
    let folder = folder();
    let path = folder.path();
    stdout_of(
        path,
        0,
        "run --data data --leases 3 --for 10s --speed max --listen 127.0.0.1:0",
    );
    let leases = stdout_of(path, 0, "decode --data data");
    fs::write(
        path.join("leases"),
        leases.replace("node1", r"a\u001b[2K\u009b31m"),
    )
    .unwrap();
    stdout_of(path, 0, "encode leases --format compact -o batch.bin");
    stdout_of(path, 0, "import --data imported batch.bin");
    let (text, json) = (r"a\u{1b}[2K\u009b31m", r"a\u001b[2K\u009b31m");
    for (arguments, expected) in [
        ("leases --data imported", text),
        ("leases --data imported table/1/0", text),
        ("leases --data imported --json", json),
        ("decode batch.bin", json),
    ] {
        let line = format!(r#"env -i "$PROGRAM" {arguments}"#);
        let mut terminal = TerminalCommand::start(&line, |command| {
            command.current_dir(path);
            command.env("PROGRAM", PROGRAM);
        });
        let status = terminal.wait(Duration::from_secs(120)).unwrap();
        assert!(status.success(), "{status}: {:?}", terminal.screen());
        let screen = terminal.screen().concat();
        assert!(screen.contains(expected), "{arguments}: {screen}");
    }
}

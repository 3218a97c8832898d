//! A file name can contain commands for the terminal, which must not be executed.

use std::fs;
use std::time::Duration;

use crate::check::{folder, stdout_of};
use crate::documents::terminal::TerminalCommand;
use crate::support::PROGRAM;

#[test]
fn file_name_is_escaped_on_a_terminal_and_exact_in_a_pipe() {
    let folder = folder();
    let name = "a\x1b[2Kb.csv";
    fs::write(folder.path().join(name), "7,0,node,1,2").unwrap();

    let line = r#"env -i "$PROGRAM" compare --steps *.csv"#;
    let mut terminal = TerminalCommand::start(line, |command| {
        command.current_dir(folder.path());
        command.env("PROGRAM", PROGRAM);
    });
    assert_eq!(terminal.wait(Duration::from_secs(120)), Some(0));
    assert_eq!(terminal.screen()[0], r"a\u{1b}[2Kb.csv:");

    let piped = stdout_of(folder.path(), 0, &format!("compare --steps {name}"));
    assert!(piped.starts_with(name), "{piped:?}");
}

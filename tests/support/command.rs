//! Runs the program under test until it ends.

use std::fmt;
use std::io::Write;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};

use serde_json::Value;

use super::program;

/// The arguments of a command: a list, or a line that is split at its spaces. In a line, `+` stands
/// for a space within an argument.
pub trait Arguments {
    fn to_list(&self) -> Vec<String>;
}

impl Arguments for str {
    fn to_list(&self) -> Vec<String> {
        let words = self.split_whitespace();
        words.map(|word| word.replace('+', " ")).collect()
    }
}

impl Arguments for String {
    fn to_list(&self) -> Vec<String> {
        self.as_str().to_list()
    }
}

impl Arguments for [&str] {
    fn to_list(&self) -> Vec<String> {
        self.iter().map(|&argument| argument.to_owned()).collect()
    }
}

impl<const N: usize> Arguments for [&str; N] {
    fn to_list(&self) -> Vec<String> {
        self.as_slice().to_list()
    }
}

impl Arguments for Vec<&str> {
    fn to_list(&self) -> Vec<String> {
        self.as_slice().to_list()
    }
}

/// The exit code and the outputs of a process. If a signal kills the process, the functions that
/// return an `Outcome` fail the test, with the name of the signal and the standard error.
pub struct Outcome {
    pub code: i32,
    pub stdout: Vec<u8>,
    /// The standard error, with the lines of each wrapped error or warning joined again. Where
    /// those lines break depends on the lengths of temporary paths.
    pub stderr: String,
    /// The standard error as it was printed.
    pub wrapped_stderr: String,
    /// Names the process in the message of a failed test.
    name: String,
}

impl Outcome {
    #[track_caller]
    fn new(name: String, output: Output) -> Self {
        let Some(code) = output.status.code() else {
            let stderr = String::from_utf8_lossy(&output.stderr);
            panic!("{name} ended with {}\n{stderr}", output.status);
        };
        let wrapped_stderr = String::from_utf8(output.stderr).unwrap();
        Self {
            code,
            stdout: output.stdout,
            stderr: join_wrapped_lines(&wrapped_stderr),
            wrapped_stderr,
            name,
        }
    }

    #[track_caller]
    pub fn expect_code(self, code: i32) -> Self {
        assert_eq!(self.code, code, "{self:?}");
        self
    }

    pub fn stdout_text(&self) -> String {
        String::from_utf8(self.stdout.clone()).unwrap()
    }

    /// The standard error, followed by the standard output.
    pub fn both_outputs(&self) -> String {
        self.stderr.clone() + &String::from_utf8_lossy(&self.stdout)
    }

    /// The standard output of a command that must succeed with an empty standard error.
    #[track_caller]
    pub fn quiet_stdout(&self) -> String {
        assert!(self.code == 0 && self.stderr.is_empty(), "{self:?}");
        self.stdout_text()
    }

    /// The JSON of a command that must succeed with an empty standard error.
    #[track_caller]
    pub fn quiet_json(&self) -> Value {
        serde_json::from_str(&self.quiet_stdout()).unwrap()
    }
}

impl fmt::Debug for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} ended with exit code {}", self.name, self.code)?;
        f.write_str(&self.both_outputs())
    }
}

/// Undoes the line breaks that the program adds to long errors and warnings.
pub fn join_wrapped_lines(stderr: &str) -> String {
    stderr.replace("\n    ", " ")
}

/// A command that starts the program in a folder, with an empty standard input.
pub fn command(folder: impl AsRef<Path>, arguments: &(impl Arguments + ?Sized)) -> Command {
    let mut command = program();
    command.current_dir(folder).args(arguments.to_list());
    command.stdin(Stdio::null());
    // The settings of the user's shell must not change the result of a test.
    for variable in ["COLUMNS", "ETCDCTL_USER", "RUST_LOG"] {
        command.env_remove(variable);
    }
    command
}

/// Runs a command. Captures each output that the command does not redirect.
#[track_caller]
pub fn run_command(command: &mut Command) -> Outcome {
    let output = command.output().unwrap();
    Outcome::new(format!("{command:?}"), output)
}

/// Runs a command with these bytes as its standard input.
#[track_caller]
pub fn run_with_input(command: &mut Command, input: &[u8]) -> Outcome {
    command.stdin(Stdio::piped());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    let output = std::thread::scope(|scope| {
        // The write fails if the command ends before it has read all input.
        scope.spawn(move || drop(stdin.write_all(input)));
        child.wait_with_output().unwrap()
    });
    Outcome::new(format!("{command:?}"), output)
}

/// Closes the standard input of a process, and waits until the process ends.
#[track_caller]
pub fn wait_for_outcome(child: Child) -> Outcome {
    let name = format!("process {}", child.id());
    Outcome::new(name, child.wait_with_output().unwrap())
}

/// Runs the program in a folder.
#[track_caller]
pub fn leasehold(folder: impl AsRef<Path>, arguments: &(impl Arguments + ?Sized)) -> Outcome {
    run_command(&mut command(folder, arguments))
}

/// Runs the program with `--data` for this directory.
#[track_caller]
pub fn leasehold_on(data: &Path, arguments: &(impl Arguments + ?Sized)) -> Outcome {
    run_command(command(".", arguments).arg("--data").arg(data))
}

/// The standard output of the program, which must end with this exit code.
#[track_caller]
pub fn stdout_of(
    folder: impl AsRef<Path>,
    code: i32,
    arguments: &(impl Arguments + ?Sized),
) -> String {
    leasehold(folder, arguments).expect_code(code).stdout_text()
}

/// The standard error of the program, which must end with this exit code.
#[track_caller]
pub fn stderr_of(
    folder: impl AsRef<Path>,
    code: i32,
    arguments: &(impl Arguments + ?Sized),
) -> String {
    leasehold(folder, arguments).expect_code(code).stderr
}

/// The JSON that the program prints. The program must end with this exit code.
#[track_caller]
pub fn json_of(
    folder: impl AsRef<Path>,
    code: i32,
    arguments: &(impl Arguments + ?Sized),
) -> Value {
    serde_json::from_str(&stdout_of(folder, code, arguments)).unwrap()
}

/// Both outputs of the program, which must end with this exit code.
#[track_caller]
pub fn outputs_of(
    folder: impl AsRef<Path>,
    code: i32,
    arguments: &(impl Arguments + ?Sized),
) -> String {
    leasehold(folder, arguments)
        .expect_code(code)
        .both_outputs()
}

/// Asserts that the program ends with this exit code, and that its outputs contain `part`.
#[track_caller]
pub fn assert_output(folder: &Path, code: i32, arguments: &str, part: &str) {
    let text = outputs_of(folder, code, arguments);
    assert!(text.contains(part), "{arguments}: {text}");
}

//! Commands on a pseudo-terminal, so that they print what a user sees.

use std::fs::File;
use std::io::{Read, Write};
use std::process::{Child, Command, ExitStatus};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group};
use rustix::pty::{OpenptFlags, grantpt, ioctl_tiocgptpeer, openpt, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};

/// Characters in a line.
const WIDTH: u16 = 120;

const SIZE: Winsize = Winsize {
    ws_row: 50,
    ws_col: WIDTH,
    ws_xpixel: 0,
    ws_ypixel: 0,
};

/// A command with a terminal of its own. Dropping it kills the command and its children.
pub struct TerminalCommand {
    process: Child,
    terminal: File,
    output: Arc<Mutex<Vec<u8>>>,
    reader: Option<JoinHandle<()>>,
}

impl TerminalCommand {
    /// Runs a command line in `bash`. `prepare` sets its folder and its environment.
    pub fn start(line: &str, prepare: impl FnOnce(&mut Command)) -> Self {
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        let terminal = openpt(flags).unwrap();
        grantpt(&terminal).unwrap();
        unlockpt(&terminal).unwrap();
        let end = File::from(ioctl_tiocgptpeer(&terminal, flags).unwrap());
        tcsetwinsize(&end, SIZE).unwrap();

        // The command gets a session of its own with this terminal. If this process is killed, the
        // terminal closes, and the command ends.
        let mut command = Command::new("setsid");
        command.args(["--ctty", "bash", "-c", line]);
        command.stdin(end.try_clone().unwrap());
        command.stdout(end.try_clone().unwrap()).stderr(end);
        prepare(&mut command);
        let process = command.spawn().unwrap();

        let terminal = File::from(terminal);
        let output = Arc::new(Mutex::new(Vec::new()));
        let (mut input, received) = (terminal.try_clone().unwrap(), output.clone());
        let reader = std::thread::spawn(move || {
            let mut bytes = vec![0; 1 << 16];
            // Fails when the last process has closed the terminal.
            while let Ok(length @ 1..) = input.read(&mut bytes) {
                received.lock().unwrap().extend(&bytes[..length]);
            }
        });
        Self {
            process,
            terminal,
            output,
            reader: Some(reader),
        }
    }

    /// The lines on the screen, also those that have scrolled off.
    pub fn screen(&self) -> Vec<String> {
        screen(&String::from_utf8_lossy(&self.output.lock().unwrap()))
    }

    /// Whether the command has not ended.
    pub fn is_running(&mut self) -> bool {
        self.process.try_wait().unwrap().is_none()
    }

    /// Presses Ctrl-C.
    pub fn interrupt(&mut self) {
        // Fails if the command has ended.
        let _ = self.terminal.write_all(b"\x03");
    }

    /// Waits until the command has ended and all its output is read. Returns its exit status, or
    /// `None` if it has not ended in time.
    pub fn wait(&mut self, timeout: Duration) -> Option<ExitStatus> {
        let start = Instant::now();
        while self.is_running()
            || self
                .reader
                .as_ref()
                .is_some_and(|reader| !reader.is_finished())
        {
            if start.elapsed() > timeout {
                return None;
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        Some(self.process.wait().unwrap())
    }
}

impl Drop for TerminalCommand {
    fn drop(&mut self) {
        // Fails if all processes of the group have ended.
        let _ = kill_process_group(Pid::from_child(&self.process), Signal::KILL);
        let _ = self.process.wait();
        if let Some(reader) = self.reader.take() {
            let _ = reader.join();
        }
    }
}

/// The lines that a terminal shows after some output. Supports what progress bars use: `\r`, cursor
/// movement up and down, and clearing of a line or of the rest of the screen. Long lines are not
/// wrapped, except after many spaces: progress bars fill their lines with them.
fn screen(output: &str) -> Vec<String> {
    let mut lines = vec![Vec::new()];
    let (mut row, mut column) = (0_usize, 0);
    let mut characters = output.chars();
    while let Some(character) = characters.next() {
        match character {
            '\r' => column = 0,
            '\n' => row += 1,
            '\x1b' => {
                // `ESC [`, a number, and the letter of the function.
                if characters.next() != Some('[') {
                    continue;
                }
                let mut number = String::new();
                let function = characters.by_ref().find(|&character| {
                    number.push(character);
                    character.is_ascii_alphabetic()
                });
                number.pop();
                let count = number.parse().unwrap_or(1);
                match function {
                    Some('A') => row = row.saturating_sub(count),
                    Some('B') => row += count,
                    Some('J') => lines.truncate(row),
                    Some('K') => lines[row].clear(),
                    _ => {}
                }
            }
            _ => {
                if column == usize::from(WIDTH) && lines[row].ends_with(&[' '; 10]) {
                    row += 1;
                    column = 0;
                    lines.resize(lines.len().max(row + 1), Vec::new());
                }
                let line = &mut lines[row];
                line.resize(line.len().max(column + 1), ' ');
                line[column] = character;
                column += 1;
            }
        }
        if lines.len() <= row {
            lines.resize(row + 1, Vec::new());
        }
    }
    let lines = lines.into_iter().map(String::from_iter);
    let mut lines: Vec<_> = lines.map(|line| line.trim_end().to_owned()).collect();
    while lines.last().is_some_and(String::is_empty) {
        lines.pop();
    }
    lines
}

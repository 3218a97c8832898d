//! [`Measurement`]: a command whose output is published, and [`Output`], what it has printed on
//! some machine.

use std::collections::BTreeMap;
use std::process::{Command, Stdio};

use serde::{Deserialize, Serialize};

use crate::ROOT;

const PROGRAM: &str = env!("CARGO_BIN_EXE_leasehold");

/// A command whose output is published.
#[derive(Clone, Copy)]
pub enum Measurement {
    /// `cargo bench` of a benchmark, with these arguments.
    Bench(&'static str),
    /// `leasehold` with these arguments.
    Program(&'static str),
    /// A command of the shell. The variable `LEASEHOLD` has the program.
    Script(&'static str),
}

/// The name of the measurement that takes the README's picture of the dashboard.
pub const PICTURE: &str = "picture";

/// All measurements, each with its name.
pub const ALL: [(&str, Measurement); 20] = [
    ("headline", Measurement::Program("compare --workload month")),
    ("formats", Measurement::Bench("formats")),
    ("sweep", Measurement::Bench("sweep")),
    ("ignite", Measurement::Bench("ignite")),
    (
        "renewals",
        Measurement::Program("compare --workload month --all"),
    ),
    ("disk", Measurement::Bench("store_size")),
    ("etcd", Measurement::Bench("store_designs")),
    ("handover", Measurement::Bench("handover")),
    (
        "exchange",
        Measurement::Program("compare --exchange --workload month"),
    ),
    (
        "replay",
        Measurement::Script("benches/replay.sh 10000000 4 2"),
    ),
    ("sketches", Measurement::Program("compare --sketches")),
    ("runs", Measurement::Bench("runs")),
    ("commands", Measurement::Bench("commands")),
    ("month", Measurement::Script("benches/month.sh")),
    ("history", Measurement::Bench("history")),
    ("scale", Measurement::Bench("scale")),
    (
        "longest-step",
        Measurement::Script("benches/longest-step.sh"),
    ),
    ("import", Measurement::Bench("import -- 1000")),
    ("listing", Measurement::Bench("listing")),
    (
        PICTURE,
        Measurement::Script("benches/picture.sh target/dashboard-light.png"),
    ),
];

/// The outputs by the names of their measurements.
pub type Outputs = BTreeMap<String, Output>;

/// What a command has printed.
#[derive(Serialize, Deserialize)]
pub struct Output {
    /// The command, as a reader would type it.
    pub command: String,
    /// Where and when it has run.
    #[serde(flatten)]
    pub origin: Origin,
    /// The lines of its standard output.
    pub lines: Vec<String>,
}

/// The build and the machine of a measurement.
#[derive(Clone, Serialize, Deserialize)]
pub struct Origin {
    /// The commit, with `-dirty` if files were changed.
    pub commit: String,
    /// When the first measurement has begun, in UTC.
    pub date: String,
    /// The model of the processor.
    pub processor: String,
    /// The number of its cores that a program may use. The report of `compare` lacks it.
    #[serde(default)]
    pub cores: usize,
}

impl Origin {
    /// The origin of measurements that begin now.
    pub fn current() -> Self {
        let arguments = ["compare", "--json", "tests/data/leases.csv"];
        let report = Command::new(PROGRAM)
            .args(arguments)
            .current_dir(ROOT)
            .output();
        Self {
            cores: std::thread::available_parallelism().unwrap().get(),
            ..serde_json::from_slice(&report.unwrap().stdout).unwrap()
        }
    }
}

impl Measurement {
    /// The command, as a reader would type it.
    pub fn command(self) -> String {
        match self {
            Self::Bench(arguments) => format!("cargo bench --features etcd --bench {arguments}"),
            Self::Program(arguments) => format!("leasehold {arguments}"),
            Self::Script(command) => command.to_owned(),
        }
    }

    /// Runs the command. Returns `None` if it fails. Its progress and its errors go to standard
    /// error.
    pub fn run(self, origin: &Origin) -> Option<Output> {
        let line = match self {
            Self::Program(arguments) => format!("\"$LEASEHOLD\" {arguments}"),
            Self::Bench(_) | Self::Script(_) => self.command(),
        };
        let mut shell = Command::new("sh");
        shell.args(["-c", &line]).current_dir(ROOT);
        shell.env("LEASEHOLD", PROGRAM).stderr(Stdio::inherit());
        // Cargo has set these for this program. If another cargo inherited them, it would run build
        // scripts again.
        for (name, _) in std::env::vars_os() {
            let is_of_package = |prefix| name.to_string_lossy().starts_with(prefix);
            if ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"]
                .into_iter()
                .any(is_of_package)
            {
                shell.env_remove(name);
            }
        }
        let output = shell.output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        output.status.success().then(|| Output {
            command: self.command(),
            origin: origin.clone(),
            lines: text.lines().map(str::to_owned).collect(),
        })
    }
}

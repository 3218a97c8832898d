//! `leasehold hot`: prints the load of nodes, tables and keys, and proposes where to split tables.
//!
//! Nodes add up the cost of their requests in *windows* of 10 s, and the command asks a running
//! instance for the latest one. With `--file` it computes the same key statistics from a list of
//! keys instead.

mod key_file;
mod text;

use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use leasehold_daemon::api_client::Client;
use leasehold_daemon::server::api::{HotTableDetails, HotTables, Window};
use leasehold_format::model::ids::ObjectId;

use crate::args::input_file::Input;
use crate::args::source::InstanceArgs;
use crate::commands::hot::key_file::read_keys;
use crate::commands::hot::text::{print_all, print_key_file, print_one};
use crate::output::live::exit_on_signal;
use crate::output::{CommandError, decimal, print_message, print_with, write_json};

/// How often `--watch` asks the instance for new statistics.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The longest time that the command waits for the nodes to report the requests of the current 10 s
/// window.
const MAX_WAIT: Duration = Duration::from_secs(12);

/// Show the load of nodes, tables and keys, and where to split
///
/// The command queries a running instance. Each node adds up the cost of its requests in windows of
/// 10 s. With simulated clients, a read costs 1 and a write costs 4. These sums are exact, but the
/// shares of single keys are estimated from a sample.
///
/// The report covers the latest window that had requests, and says how old it is. If the node
/// processes have not reported any requests yet, the command waits until the current window ends.
///
/// With --file, the command instead finds the hot keys and split points in a file of any size.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  leasehold hot
  leasehold hot table/7 --parts 16
  leasehold hot --watch
  leasehold hot --file keys.txt --parts 16
  cut -f 2 access.log | leasehold hot --file - --json

The file has one key per line, optionally followed by a tab and an integer
weight. Spaces around a key are ignored. Write binary keys in hexadecimal.")]
pub(crate) struct Hot {
    /// Show only this table, for example table/7 or zone/1
    table: Option<ObjectId>,
    #[command(flatten)]
    instance: InstanceArgs,
    /// Number of tables to show
    #[arg(long, value_name = "N", default_value = "10", conflicts_with = "table",
        value_parser = clap::value_parser!(u64).range(1..=100))]
    top: u64,
    /// Number of parts of equal weight to split a table into
    #[arg(long, value_name = "N", default_value = "16",
        value_parser = clap::value_parser!(u64).range(1..=100))]
    parts: u64,
    /// Read keys from this file. `-` is standard input
    #[arg(long, value_name = "FILE",
        conflicts_with_all = ["table", "top", "watch", "url", "token_file", "data"])]
    file: Option<PathBuf>,
    /// Print each new window with requests until interrupted
    #[arg(long)]
    watch: bool,
    /// Show more columns: holders of the hottest partitions, and number of hot keys
    #[arg(long, conflicts_with_all = ["table", "file", "json"])]
    wide: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Response of `/v1/hot` or `/v1/hot/{table}`.
enum HotResponse {
    All(HotTables),
    One(HotTableDetails),
}

impl HotResponse {
    fn window(&self) -> Option<Window> {
        match self {
            Self::All(hot) => hot.window,
            Self::One(hot) => hot.window,
        }
    }

    /// How long to wait until the node processes report their current requests. `None` if the
    /// response already has requests, or if no such report is expected.
    fn time_to_wait(&self) -> Option<Duration> {
        let (is_empty, next_report_in_ms) = match self {
            Self::All(hot) => (hot.tables.is_empty(), hot.next_report_in_ms),
            Self::One(hot) => (hot.table.partitions.is_empty(), hot.next_report_in_ms),
        };
        let wait_ms = next_report_in_ms.filter(|_| is_empty)?;
        Some(Duration::from_millis(wait_ms).min(MAX_WAIT))
    }
}

impl Hot {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        if let Some(file) = &self.file {
            let statistics = read_keys(&Input::new(file.clone()), self.parts as usize)?;
            return print_with(|out| {
                if self.json {
                    write_json(out, &statistics)
                } else {
                    print_key_file(out, &statistics, self.parts)
                }
            });
        }
        let client = self.instance.open()?;
        if self.watch {
            self.follow(&client)
        } else {
            self.print(&self.fetch_requests(&client)?)
        }
    }

    /// Fetches the statistics. If they show no requests, the nodes may just not have reported yet,
    /// so it waits for their next report and fetches again.
    #[allow(clippy::disallowed_methods, reason = "waits for another process")]
    fn fetch_requests(&self, client: &Client) -> Result<HotResponse, CommandError> {
        let response = self.fetch(client)?;
        let Some(wait) = response.time_to_wait() else {
            return Ok(response);
        };
        print_message(&format!(
            "no requests are reported yet: waiting {} s for the end of the present window",
            decimal(wait.as_secs_f64(), 0)
        ));
        std::thread::sleep(wait);
        self.fetch(client)
    }

    fn fetch(&self, client: &Client) -> Result<HotResponse, CommandError> {
        let top = self.top.to_string();
        let parts = self.parts.to_string();
        let parts = ("parts", &*parts);
        Ok(match self.table {
            Some(table) => HotResponse::One(client.get(&format!("/v1/hot/{table}"), &[parts])?),
            None => HotResponse::All(client.get("/v1/hot", &[("top", &top), parts])?),
        })
    }

    fn print(&self, response: &HotResponse) -> Result<(), CommandError> {
        print_with(|out| match response {
            HotResponse::All(hot) if self.json => write_json(out, hot),
            HotResponse::One(hot) if self.json => write_json(out, hot),
            _ if response.window().is_none() => writeln!(
                out,
                "No statistics yet. Nodes report their requests every 10 s of cluster time. To \
                 simulate clients, use `leasehold run --requests 2000`, or send requests to \
                 node processes with `leasehold replay`."
            ),
            HotResponse::All(hot) => print_all(out, hot, self.wide),
            HotResponse::One(hot) => print_one(out, hot, self.parts),
        })
    }

    /// Prints each new window until interrupted.
    #[allow(clippy::disallowed_methods, reason = "waits for another process")]
    fn follow(&self, client: &Client) -> Result<(), CommandError> {
        exit_on_signal()?;
        let mut previous = self.fetch(client)?;
        self.print(&previous)?;
        let mut shown = previous.window();
        loop {
            std::thread::sleep(POLL_INTERVAL);
            let latest = self.fetch(client)?;
            // The nodes report a window one after another, so it is printed one poll after it first
            // appears.
            if previous.window() != shown {
                shown = previous.window();
                if !self.json {
                    print_with(|out| writeln!(out))?;
                }
                // Prefer the latest response, which is more complete. In a fast simulation it may
                // already describe a later window, and then the previous response is printed.
                let is_current = latest.window() == shown;
                self.print(if is_current { &latest } else { &previous })?;
            }
            previous = latest;
        }
    }
}

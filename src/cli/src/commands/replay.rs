//! `leasehold replay`: sends the client requests of a file to their leaseholders.
//!
//! The nodes count the requests in their key statistics, which `leasehold hot` shows. A *row* here
//! is one line of the CSV file. This module asks a driver which node holds which partition, and
//! prints the progress and the result, while `Transfer` sends the rows.

use std::io::Read;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use indicatif::ProgressBar;
use leasehold_daemon::api_client::Client;
use leasehold_daemon::server::api::{ExchangeStatus, PeerEntry, Tables};
use leasehold_exchange::compression::CompressionLevel;
use leasehold_exchange::config::DEFAULT_PACKET_ROWS;
use leasehold_exchange::message::MAX_ROWS_PER_PACKET;
use leasehold_exchange::packet::{SUPPORTED_VERSIONS, Version, VersionRange};
use leasehold_exchange::partition_writer::RowCounts;
use leasehold_exchange::stats::PacketStats;
use leasehold_format::model::ids::ObjectId;
use leasehold_format::model::time::DurationExt;
use leasehold_replay::{Event, HolderPage, Options, Peer, ReplayError, Routes, Transfer};
use leasehold_text::duration::{self, short_duration};
use serde::Serialize;
use tokio::sync::oneshot;

use crate::args::input_file::Input;
use crate::args::tls::TlsFileArgs;
use crate::args::{ProtocolArgs, name_parser};
use crate::output::live::progress_bar;
use crate::output::{
    CommandError, Context, StatusLineGuard, Table, bytes, clear_status_line, count, counted,
    decimal, print, print_json, print_message, warn,
};
use crate::signals::Signals;

/// Send the requests in a CSV file to their leaseholders
///
/// Each row has the form `table,key,cost`, for example `7,user42,3`. With a header, the columns can
/// have any order. The hash of the key selects the partition, and the node process that holds the
/// partition's lease counts the request. Use `leasehold hot` to see the result.
///
/// If a lease moves, its rows are sent to the new holder. Rows that get no reply are not sent
/// again, so that no row is counted twice. If a row is invalid, the command sends the rows before
/// it and then stops. The exit code is 0 only if all rows were counted.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  leasehold replay requests.csv --url http://127.0.0.1:7117
  zcat requests.csv.gz | leasehold replay - --url http://127.0.0.1:7117
  leasehold replay requests.csv --url https://10.0.0.1:7117 \\
      --trusted-ca-file ca.pem --token-file token --compression high --json")]
pub(crate) struct Replay {
    /// CSV file of any size. `-` is standard input
    file: PathBuf,
    /// URL of a driver, for example http://127.0.0.1:7117
    #[arg(long, value_name = "URL")]
    url: String,
    /// File with the token of the driver and its nodes
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Compression of chunks to other hosts: fast is LZ4, high is zstd
    #[arg(long, value_name = "LEVEL", default_value = "fast",
        value_parser = name_parser(CompressionLevel::ALL, CompressionLevel::name))]
    compression: CompressionLevel,
    /// Number of rows to collect for a node before sending them. The rows are sent earlier if they
    /// have waited for 1 s or have reached 1 MiB
    #[arg(long, value_name = "N", default_value_t = DEFAULT_PACKET_ROWS,
        value_parser = clap::value_parser!(u64).range(1..=MAX_ROWS_PER_PACKET as u64))]
    min_rows: u64,
    /// How long to wait for a partition that no node serves. After this time, its rows count as
    /// refused
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = duration::parse)]
    wait: Duration,
    #[command(flatten)]
    protocol: ProtocolArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    tls: TlsFileArgs,
}

impl Replay {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        let input = Input::new(self.file.clone());
        let file = input.open()?;
        let driver = Client::new(&self.url, self.token_file.as_deref(), &self.tls.load()?)?;
        let routes = fetch_routes(&driver)?;
        if routes.peers.iter().all(|peer| peer.address.is_none()) {
            let why = "no node process with an HTTP address is connected: start `leasehold node` for a \
                       `leasehold driver`. Simulated and embedded nodes accept no rows";
            return Err(CommandError::with_context(driver.url(), why));
        }
        let options = Options {
            min_rows: self.min_rows as usize,
            max_wait: self.wait,
            compression: self.compression,
            versions: self.protocol.versions(SUPPORTED_VERSIONS),
            host: self.protocol.host(),
            http: driver.async_client(),
            tls: driver.tls().clone(),
            fetch_routes: Arc::new(move || {
                fetch_routes(&driver).map_err(|error| error.message().into())
            }),
        };
        let name = input.name();
        let mut transfer =
            Transfer::new(options, routes).map_err(|error| describe(error, &name))?;

        let size = self.file.metadata().map_or(0, |file| file.len());
        let bar = progress_bar(match size {
            0 => "{spinner} {decimal_bytes} read, {wide_msg}",
            _ => "{bar:16} {percent} %, {eta} left, {wide_msg}",
        });
        bar.set_length(size);
        let file = Box::new(bar.wrap_read(file));
        let status_line = StatusLineGuard::new(&bar);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        let runtime = runtime.context("can't start the async runtime")?;
        let result = runtime.block_on(send_rows(&mut transfer, file, &name, &bar));
        // A request to a driver that does not answer must not delay the end.
        runtime.shutdown_background();
        drop(status_line);
        let early_end = result?;
        if early_end.is_none() && transfer.counts().read == 0 {
            warn(format_args!("{name} has no rows"));
        }
        let printed = if self.json {
            print_json(&to_json(&transfer))
        } else if early_end.is_some() && transfer.counts().read == 0 {
            Ok(())
        } else {
            print(&to_text(&transfer, early_end.is_some()))
        };
        match early_end {
            Some(error) => Err(error),
            None => check_all_counted(&transfer, self.wait).and(printed),
        }
    }
}

fn fetch_routes(driver: &Client) -> Result<Routes, CommandError> {
    /// Ends the loop if the pages never end. A full page has at least 250,000 partitions, so even
    /// the largest cluster needs only 68 pages.
    const MAX_PAGES: usize = 100;

    let fetch_page = |query: &[(&str, &str)]| driver.get::<Tables>("/v1/tables", query);
    let mut pages = vec![fetch_page(&[])?];
    while let Some(after) = pages.last().and_then(|page| page.next.as_deref()) {
        if pages.len() == MAX_PAGES {
            let why = format!(
                "/v1/tables has more than {MAX_PAGES} pages: check that no proxy drops its parameters"
            );
            return Err(CommandError::with_context(driver.url(), why));
        }
        pages.push(fetch_page(&[("after", after)])?);
    }
    let ExchangeStatus { peers, .. } = driver.get("/v1/peers", &[])?;
    Ok(Routes {
        peers: peers.into_iter().map(to_peer).collect(),
        pages: pages.into_iter().map(to_holder_page).collect(),
    })
}

fn to_peer(peer: PeerEntry) -> Peer {
    Peer {
        name: peer.name,
        host: peer.host,
        address: peer.address,
        versions: VersionRange {
            min: peer.oldest_version,
            max: peer.newest_version,
        },
        is_connected: peer.connected_since.is_some(),
    }
}

fn to_holder_page(page: Tables) -> HolderPage {
    let tables = page.tables.into_iter().map(|table| {
        let object = ObjectId {
            kind: table.kind,
            id: table.id,
        };
        (object, table.holders)
    });
    HolderPage {
        nodes: page.nodes,
        tables: tables.collect(),
    }
}

/// Runs the transfer, and shows its progress. The first signal stops it, and the second one ends
/// the process. Returns why the file was not read to its end, if it was not.
async fn send_rows(
    transfer: &mut Transfer,
    file: Box<dyn Read + Send>,
    name: &str,
    bar: &ProgressBar,
) -> Result<Option<CommandError>, CommandError> {
    let mut signals = Signals::take_over();
    let mut on_event = |event| match event {
        Event::Progress {
            counted: rows,
            is_waiting,
        } => {
            let mut text = format!("{} counted", counted(rows, "row"));
            if is_waiting {
                text += ", waiting for holders";
            }
            bar.set_message(text);
        }
        Event::Warning(warning) => warn(warning),
    };
    let (stop, stopped) = oneshot::channel();
    let mut running = pin!(transfer.run(file, stopped, &mut on_event));
    let mut first_signal = None;
    let result = tokio::select! {
        result = &mut running => result,
        signal = signals.wait() => {
            print_message(&format!("{signal}, sending the rows that are already read"));
            first_signal = Some(signal);
            let _ = stop.send(());
            tokio::select! {
                result = running => result,
                signal = signals.wait() => {
                    clear_status_line();
                    signal.exit()
                }
            }
        }
    };
    let early_end = result.map_err(|error| describe(error, name))?;
    Ok(match (early_end, first_signal) {
        // After a signal, report the signal even if the transfer finished before it saw the request
        // to stop.
        (None | Some(ReplayError::Stopped), Some(signal)) => Some(CommandError::Stopped(signal)),
        (early_end, _) => early_end.map(|error| describe(error, name)),
    })
}

/// Converts an error of the transfer, and adds the name of the file or node that it concerns. If a
/// node has refused the token, it also adds a hint.
fn describe(error: ReplayError, file: &str) -> CommandError {
    match error {
        ReplayError::Input(error) => CommandError::with_context(file, error),
        ReplayError::Refused(node, error) => {
            CommandError::with_context(node, error.with_token_hint())
        }
        error => CommandError::Failed(error.to_string()),
    }
}

#[derive(Serialize)]
struct ReplayJson<'a> {
    rows: RowCounts,
    #[serde(flatten)]
    sent: SentJson,
    duration_ms: u64,
    nodes: Vec<NodeJson<'a>>,
}

#[derive(Serialize)]
struct NodeJson<'a> {
    name: &'a str,
    version: Version,
    locality: &'static str,
    compression: &'static str,
    counted: u64,
    #[serde(flatten)]
    sent: SentJson,
}

#[derive(Serialize)]
struct SentJson {
    chunks: u64,
    raw_bytes: u64,
    wire_bytes: u64,
}

fn to_json(transfer: &Transfer) -> ReplayJson<'_> {
    let sent = |sent: PacketStats| SentJson {
        chunks: sent.packets,
        raw_bytes: sent.raw_bytes,
        wire_bytes: sent.wire_bytes,
    };
    let nodes = transfer.nodes().iter().map(|node| NodeJson {
        name: &node.name,
        version: node.encoding.version,
        locality: node.encoding.locality.name(),
        compression: node.compression.name(),
        counted: node.counted,
        sent: sent(node.sent),
    });
    ReplayJson {
        rows: transfer.counts(),
        sent: sent(transfer.sent()),
        duration_ms: transfer.elapsed().millis(),
        nodes: nodes.collect(),
    }
}

fn to_text(transfer: &Transfer, has_ended_early: bool) -> String {
    let table = Table::of(transfer.nodes())
        .left("node", |node| node.name.to_string())
        .right("version", |node| node.encoding.version.to_string())
        .left("host", |node| node.encoding.locality.name().to_owned())
        .left("method", |node| node.compression.name().to_owned())
        .right("counted", |node| count(node.counted))
        .right("chunks", |node| count(node.sent.packets))
        .right("raw", |node| bytes(node.sent.raw_bytes as f64))
        .right("wire", |node| bytes(node.sent.wire_bytes as f64));
    let rows = transfer.counts();
    let sent = transfer.sent();
    let hint = match rows.counted {
        0 => "",
        _ => "\n`leasehold hot --url URL` shows the hot tables and keys of the last 10 s.\n",
    };
    let early_end = if has_ended_early {
        "The replay STOPPED before the end of the file.\n"
    } else {
        ""
    };
    format!(
        "{early_end}{} in {} s: {} counted, {} refused, {} unknown\n{} before compression, {} sent\n\n{}{hint}",
        counted(rows.read, "row"),
        decimal(transfer.elapsed().as_secs_f64(), 1),
        count(rows.counted),
        count(rows.refused),
        count(rows.unknown),
        bytes(sent.raw_bytes as f64),
        bytes(sent.wire_bytes as f64),
        table.text(),
    )
}

/// Fails if rows were refused, or got no reply.
fn check_all_counted(transfer: &Transfer, wait: Duration) -> Result<(), CommandError> {
    let rows = transfer.counts();
    let mut problems = Vec::new();
    if let Some(group) = transfer.last_refused() {
        problems.push(format!(
                "no node served {} within {}, the last one of {group}: unless its table was dropped, see \
                 `leasehold outages` or raise --wait",
                counted(rows.refused, "row"),
                short_duration(wait)
            ));
    }
    if rows.unknown > 0 {
        let unknown = counted(rows.unknown, "row");
        problems.push(format!("{unknown} got no reply and may not be counted"));
    }
    if problems.is_empty() {
        Ok(())
    } else {
        Err(CommandError::Failed(problems.join("; ")))
    }
}

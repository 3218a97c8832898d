//! `leasehold replay`: sends the client requests of a file to their leaseholders.

#![allow(
    clippy::disallowed_methods,
    reason = "sends to other processes in real time"
)]

mod destination;
mod parser;

use std::io::{ErrorKind, Read};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use indicatif::ProgressBar;
use leasehold_daemon::server::api::{ExchangeStatus, PeerEntry, Tables};
use leasehold_embed::http_client::{HttpClient, ServerUrl};
use leasehold_exchange::compression::{CompressionLevel, Locality};
use leasehold_exchange::config::DEFAULT_PACKET_ROWS;
use leasehold_exchange::message::{MAX_ROWS_PER_PACKET, PacketEncoding};
use leasehold_exchange::packet::{SUPPORTED_VERSIONS, VersionRange, negotiate};
use leasehold_exchange::partition_writer::{Outgoing, PartitionWriter};
use leasehold_exchange::stats::PacketStats;
use leasehold_format::model::ids::ObjectId;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::args::tls::TlsFileArgs;
use crate::args::{ProtocolArgs, name_parser};
use crate::input::Input;
use crate::live::progress_bar;
use crate::output::{
    CommandError, Context, StatusLineGuard, Table, bytes, clear_status_line, count, counted,
    decimal, print, print_json, print_message, warn,
};
use crate::query::Client;
use crate::replay::destination::Destination;
use crate::replay::parser::RowParser;
use crate::signals::Signals;

/// Bytes that are read from the file at once.
const READ_BYTES: usize = 256 * 1024;

/// Interval at which the progress is shown, and routes are fetched while some rows are not served.
const TICK: Duration = Duration::from_millis(200);

/// Interval at which routes are fetched while all rows are served.
const ROUTES_INTERVAL: Duration = Duration::from_secs(1);

/// Send the requests in a CSV file to their leaseholders
///
/// Each row is `table,key,cost`, such as `7,user42,3`; a header is optional. The hash of the key
/// selects the partition. The node process that holds its lease counts the request, and
/// `leasehold hot` shows the result.
///
/// If a lease moves, its rows are sent to the new holder. A chunk of rows without a reply is not
/// sent again, so no row is counted twice. The command stops at an invalid row, after it has sent
/// those before. The exit code is 0 only if all rows were counted.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  leasehold replay requests.csv --url http://127.0.0.1:7117
  zcat requests.csv.gz | leasehold replay - --url http://127.0.0.1:7117
  leasehold replay requests.csv --url http://10.0.0.1:7117 \\
      --token-file token --compression high --json")]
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
    /// Rows to collect for a node before they are sent. Fewer are sent after 1 s or at 1 MiB
    #[arg(long, value_name = "N", default_value_t = DEFAULT_PACKET_ROWS,
        value_parser = clap::value_parser!(u64).range(1..=MAX_ROWS_PER_PACKET as u64))]
    min_rows: u64,
    /// How long to wait for a partition that no node serves. Then its rows are refused
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = humantime::parse_duration)]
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
        let routes = Routes::fetch(&driver)?;
        if routes.peers.iter().all(|peer| peer.address.is_none()) {
            let why = "no node process with an HTTP address is connected: start `leasehold node` for a \
                       `leasehold driver`. Simulated and embedded nodes accept no rows";
            return Err(CommandError::with_context(driver.url(), why));
        }
        let wait_ms = self.wait.as_millis().try_into().unwrap_or(u64::MAX);
        let mut transfer = Transfer {
            writer: PartitionWriter::new(self.min_rows as usize, wait_ms),
            nodes: Vec::new(),
            http: driver.async_client(),
            driver,
            started: Instant::now(),
            error: None,
            options: &self,
        };
        transfer.set_routes(routes)?;

        let size = self.file.metadata().map_or(0, |file| file.len());
        let bar = progress_bar(match size {
            0 => "{spinner} {decimal_bytes} read, {wide_msg}",
            _ => "{bar:16} {percent} %, {eta} left, {wide_msg}",
        });
        bar.set_length(size);
        let status_line = StatusLineGuard::new(&bar);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        let runtime = runtime.context("can't start the async runtime")?;
        let result = runtime.block_on(transfer.run(file, &input.name(), &bar));
        // A request to a driver that does not answer must not delay the end.
        runtime.shutdown_background();
        drop(status_line);
        result?;
        let printed = if self.json {
            print_json(&transfer.json())
        } else if transfer.error.is_some() && transfer.writer.counts().read == 0 {
            Ok(())
        } else {
            print(&transfer.text())
        };
        transfer.into_result().and(printed)
    }
}

/// What a driver knows about nodes and leaseholders.
struct Routes {
    peers: Vec<PeerEntry>,
    pages: Vec<Tables>,
}

impl Routes {
    fn fetch(driver: &Client) -> Result<Self, CommandError> {
        let mut pages: Vec<Tables> = vec![driver.get("/v1/tables", &[])?];
        while let Some(after) = pages.last().and_then(|page| page.next.as_deref()) {
            pages.push(driver.get("/v1/tables", &[("after", after)])?);
        }
        let ExchangeStatus { peers, .. } = driver.get("/v1/peers", &[])?;
        Ok(Self { peers, pages })
    }
}

/// Does the I/O of a [`PartitionWriter`].
struct Transfer<'a> {
    options: &'a Replay,
    writer: PartitionWriter,
    /// In the order of the writer's numbers.
    nodes: Vec<Destination>,
    driver: Client,
    http: HttpClient,
    started: Instant,
    /// Why the rest of the file is not read.
    error: Option<CommandError>,
}

impl Transfer<'_> {
    fn now(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    /// Runs until each row that was read is counted, refused or unknown.
    async fn run(
        &mut self,
        file: Box<dyn Read + Send>,
        name: &str,
        bar: &ProgressBar,
    ) -> Result<(), CommandError> {
        let mut signals = Signals::catch().context("can't catch signals")?;
        let mut pieces = read_in_background(file);
        let mut parser = RowParser::new();
        let mut sending = JoinSet::new();
        let mut fetching = JoinSet::new();
        let mut ticks = tokio::time::interval(TICK);
        let mut fetched_at = Instant::now();
        let (mut is_at_end, mut is_stopping, mut is_driver_failing) = (false, false, false);
        loop {
            let is_input_done = is_at_end || self.error.is_some();
            for Outgoing { node, encoded, .. } in self.writer.poll_chunks(self.now(), is_input_done)
            {
                let reply = self.nodes[node].send(self.http.clone(), encoded);
                sending.spawn(async move { (node, reply.await) });
            }
            if is_input_done && self.writer.is_empty() {
                return Ok(());
            }
            tokio::select! {
                Some(piece) = pieces.recv(), if !is_input_done && !self.writer.is_full() => {
                    let now = self.now();
                    let parsed = piece.and_then(|piece| {
                        is_at_end = piece.is_empty();
                        bar.inc(piece.len() as u64);
                        parser.parse(&piece, |table, key, cost| self.writer.push(now, table, key, cost))
                    });
                    self.error = parsed.context(name).err();
                    // Lets the requests make progress, although more of the file is ready.
                    tokio::task::yield_now().await;
                }
                Some(sent) = sending.join_next() => {
                    let (node, result) = sent.context("can't send a chunk")?;
                    let (delivery, error) = self.nodes[node].on_result(result);
                    for error in error.into_iter() { self.stop(error); }
                    self.nodes[node].counted += self.writer.on_delivery(self.now(), node, delivery);
                }
                Some(routes) = fetching.join_next() => {
                    let routes: Result<_, CommandError> = routes.context("can't fetch the leaseholders")?;
                    fetched_at = Instant::now();
                    let was_failing = std::mem::replace(&mut is_driver_failing, routes.is_err());
                    match routes {
                        Ok(routes) => self.set_routes(routes).unwrap_or_else(|error| self.stop(error)),
                        Err(_) if was_failing => {}
                        Err(error) => warn(format_args!("using the last known leaseholders: {}", error.message())),
                    }
                }
                _ = ticks.tick() => {
                    if fetching.is_empty() && (self.writer.needs_routes() || fetched_at.elapsed() >= ROUTES_INTERVAL) {
                        let driver = self.driver.clone();
                        fetching.spawn_blocking(move || Routes::fetch(&driver));
                    }
                    bar.set_message(self.progress());
                }
                signal = signals.wait() => {
                    if std::mem::replace(&mut is_stopping, true) {
                        clear_status_line();
                        signal.exit();
                    }
                    print_message(&format!("{signal}, sending the rows that are already read"));
                    self.stop(CommandError::Stopped(signal));
                }
            }
        }
    }

    /// Reads no more rows, and lets none wait.
    fn stop(&mut self, error: CommandError) {
        self.error.get_or_insert(error);
        self.writer.stop_waiting();
    }

    /// Fails if a connected node has no version in common with this command.
    fn set_routes(&mut self, routes: Routes) -> Result<(), CommandError> {
        let protocol = &self.options.protocol;
        let level = self.options.compression;
        let versions = protocol.versions(SUPPORTED_VERSIONS);
        let host = protocol.host();
        for peer in routes.peers {
            let announced = VersionRange {
                min: peer.oldest_version,
                max: peer.newest_version,
            };
            let version = match negotiate("client", versions, announced) {
                Err(_) if peer.connected_since.is_none() => continue,
                result => result.context(&peer.name)?,
            };
            let locality = if peer.host == host {
                Locality::Local
            } else {
                Locality::Remote
            };
            let encoding = PacketEncoding {
                version,
                level,
                locality,
            };
            let address = peer.address.and_then(|address| address.parse().ok());
            let url = address.map(|address| ServerUrl::new(address, self.driver.tls()));
            match self.nodes.iter_mut().find(|node| node.name == peer.name) {
                // A driver forgets the address of a disconnected node, which may still serve.
                Some(node) => {
                    node.url = url.or(node.url.take());
                    node.encoding = encoding;
                }
                None => self.nodes.push(Destination::new(peer.name, url, encoding)),
            }
        }
        let mut holders = Vec::new();
        for page in routes.pages {
            let numbers: Vec<_> = page
                .nodes
                .iter()
                .map(|name| self.nodes.iter().position(|node| node.name == *name))
                .collect();
            for table in page.tables {
                let nodes = table
                    .holders
                    .into_iter()
                    .map(|index| *numbers.get(index? as usize)?);
                holders.push((
                    ObjectId {
                        kind: table.kind,
                        id: table.id,
                    },
                    nodes.collect(),
                ));
            }
        }
        let encodings = self.nodes.iter().map(|node| node.encoding);
        self.writer.set_routes(self.now(), encodings, holders);
        Ok(())
    }

    fn progress(&self) -> String {
        let note = if self.writer.needs_routes() {
            ", waiting for holders"
        } else {
            ""
        };
        format!(
            "{} counted{note}",
            counted(self.writer.counts().counted, "row")
        )
    }

    fn sent(&self) -> PacketStats {
        let mut sum = PacketStats::default();
        self.nodes.iter().for_each(|node| sum.add(&node.sent));
        sum
    }

    fn json(&self) -> Value {
        let nodes = self.nodes.iter().map(|node| {
            json!({
                "name": node.name,
                "version": node.encoding.version,
                "locality": node.encoding.locality.name(),
                "compression": node.compression.name(),
                "counted": node.counted,
                "chunks": node.sent.packets,
                "raw_bytes": node.sent.raw_bytes,
                "wire_bytes": node.sent.wire_bytes,
            })
        });
        let sent = self.sent();
        json!({
            "rows": self.writer.counts(),
            "chunks": sent.packets,
            "raw_bytes": sent.raw_bytes,
            "wire_bytes": sent.wire_bytes,
            "duration_ms": self.now(),
            "nodes": nodes.collect::<Vec<_>>(),
        })
    }

    fn text(&self) -> String {
        let table = Table::of(&self.nodes)
            .left("node", |node| node.name.to_string())
            .right("version", |node| node.encoding.version.to_string())
            .left("host", |node| node.encoding.locality.name().to_owned())
            .left("method", |node| node.compression.name().to_owned())
            .right("counted", |node| count(node.counted))
            .right("chunks", |node| count(node.sent.packets))
            .right("raw", |node| bytes(node.sent.raw_bytes as f64))
            .right("wire", |node| bytes(node.sent.wire_bytes as f64));
        let rows = self.writer.counts();
        let sent = self.sent();
        let hint = match rows.counted {
            0 => "",
            _ => "`leasehold hot --url URL` shows the hot tables and keys of the last 10 s.\n",
        };
        format!(
            "{}\n{} in {} s: {} counted, {} refused, {} unknown\n{} before compression, {} sent\n{hint}",
            table.text(),
            counted(rows.read, "row"),
            decimal(self.started.elapsed().as_secs_f64(), 1),
            count(rows.counted),
            count(rows.refused),
            count(rows.unknown),
            bytes(sent.raw_bytes as f64),
            bytes(sent.wire_bytes as f64),
        )
    }

    fn into_result(self) -> Result<(), CommandError> {
        let rows = self.writer.counts();
        let mut problems = Vec::new();
        if let Some(group) = self.writer.last_refused() {
            problems.push(format!(
                "no node served {} within {}, the last one of {group}: unless its table was dropped, see \
                 `leasehold outages` or raise --wait",
                counted(rows.refused, "row"),
                humantime::format_duration(self.options.wait)
            ));
        }
        if rows.unknown > 0 {
            problems.push(format!(
                "{} got no reply and may not be counted",
                counted(rows.unknown, "row")
            ));
        }
        match self.error {
            Some(error) => Err(error),
            None if problems.is_empty() => Ok(()),
            None => Err(CommandError::Failed(problems.join("; "))),
        }
    }
}

/// Reads a file on a thread, because a pipe can block for any time. The last piece is empty, or an error.
fn read_in_background(mut file: Box<dyn Read + Send>) -> mpsc::Receiver<Result<Vec<u8>, String>> {
    let (sender, pieces) = mpsc::channel(2);
    std::thread::spawn(move || {
        let mut buffer = vec![0; READ_BYTES];
        loop {
            let piece = match file.read(&mut buffer) {
                Ok(length) => Ok(buffer[..length].to_vec()),
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => Err(error.to_string()),
            };
            let has_more = piece.as_ref().is_ok_and(|piece| !piece.is_empty());
            if sender.blocking_send(piece).is_err() || !has_more {
                return;
            }
        }
    });
    pieces
}

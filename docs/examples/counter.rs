//! A sharded counter that protects its writes with fencing tokens.
//!
//! Each partition of table 1 is one counter, stored in a directory that all processes share. No
//! acknowledged increment is lost, even if a process is killed or paused at any moment.
//!
//! These commands start two processes and increment counter 3:
//!
//! ```sh
//! leasehold driver --store memory --tables 1 --partitions 8 --nodes 2 &
//! cargo run --example counter -- 127.0.0.1:9001 counters http://127.0.0.1:7117 &
//! cargo run --example counter -- 127.0.0.1:9002 counters http://127.0.0.1:7117 &
//! echo 3 | nc -N 127.0.0.1 9001    # "ok 1", or "ask 127.0.0.1:9002"
//! ```

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::error::Error;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use leasehold::{EmbeddedNode, GroupId, LeaseEvent, LeaseId, NodeOptions};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// A counter in a file, to which each leaseholder appends lines of the form `TOKEN VALUE`.
///
/// A line is ignored if an earlier line has a greater fencing token, so a former holder can't
/// change the value. A real service would use a conditional write in its database instead.
pub(crate) struct Counter {
    writer: File,
    reader: File,
    unread: String,
    greatest_token: u64,
    value: u64,
}

impl Counter {
    /// Writes the token first, so that earlier holders can no longer change the value, and then
    /// reads the value.
    pub(crate) fn open(path: &Path, token: u64) -> io::Result<Self> {
        let mut counter = Self {
            writer: File::options().create(true).append(true).open(path)?,
            reader: File::open(path)?,
            unread: String::new(),
            greatest_token: 0,
            value: 0,
        };
        counter.append(&format!("{token} fence\n"))?;
        Ok(counter)
    }

    /// Returns the new value, or `None` if a later holder has already written to the counter.
    pub(crate) fn increment(&mut self, token: u64) -> io::Result<Option<u64>> {
        self.append(&format!("{token} {}\n", self.value + 1))?;
        Ok((self.greatest_token == token).then_some(self.value))
    }

    fn append(&mut self, line: &str) -> io::Result<()> {
        self.writer.write_all(line.as_bytes())?;
        self.writer.sync_data()?;
        self.reader.read_to_string(&mut self.unread)?;
        let complete = self.unread.rfind('\n').map_or(0, |end| end + 1);
        for line in self.unread.drain(..complete).as_str().lines() {
            let (token, value) = line.split_once(' ').unwrap_or_default();
            let token = token.parse().map_err(io::Error::other)?;
            if token >= self.greatest_token {
                self.greatest_token = token;
                self.value = value.parse().unwrap_or(self.value);
            }
        }
        Ok(())
    }
}

struct Service {
    node: EmbeddedNode,
    directory: PathBuf,
    counters: Mutex<HashMap<LeaseId, Counter>>,
}

impl Service {
    /// Reads one partition number per line. Increments that partition's counter, or tells the
    /// client which node to ask.
    async fn serve(self: Arc<Self>, stream: TcpStream) -> Result<()> {
        let (reader, mut writer) = stream.into_split();
        let mut lines = BufReader::new(reader).lines();
        while let Some(line) = lines.next_line().await? {
            let group = format!("table/1/{line}").parse()?;
            let answer = match self.increment(group).await? {
                Some(value) => format!("ok {value}\n"),
                None => match self.node.find_holder(group).await? {
                    Some(holder) => format!("ask {}\n", holder.node),
                    None => "no holder\n".to_owned(),
                },
            };
            writer.write_all(answer.as_bytes()).await?;
        }
        Ok(())
    }

    async fn increment(&self, group: GroupId) -> Result<Option<u64>> {
        let Some(request) = self.node.begin_request(group) else {
            return Ok(None);
        };
        let path = self.directory.join(group.partition().to_string());
        let mut counters = self.counters.lock().await;
        let counter = match counters.entry(request.lease()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(Counter::open(&path, request.token())?),
        };
        Ok(counter.increment(request.token())?)
    }
}

/// Runs the service. The node uses its address as its name, so that a client can connect to the
/// holder that a redirect names.
pub(crate) async fn run(address: &str, directory: &str, drivers: &[String]) -> Result<()> {
    fs::create_dir_all(directory)?;
    let listener = TcpListener::bind(address).await?;
    let name = listener.local_addr()?.to_string();
    let (node, mut events) = EmbeddedNode::join(NodeOptions::new(&name, drivers)).await?;
    println!("{name} has joined");
    let service = Arc::new(Service {
        node: node.clone(),
        directory: directory.into(),
        counters: Mutex::default(),
    });
    loop {
        tokio::select! {
            accepted = listener.accept() => drop(tokio::spawn(service.clone().serve(accepted?.0))),
            event = events.next() => match event {
                Some(LeaseEvent::Ended(leases)) => {
                    service.counters.lock().await.retain(|lease, _| !leases.contains(lease));
                }
                Some(_) => {}
                None => return Ok(node.ended().await?),
            },
            // Open connections are still served while `leave` hands over the leases.
            _ = tokio::signal::ctrl_c() => return Ok(node.leave().await?),
        }
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    match &std::env::args().collect::<Vec<_>>()[..] {
        [_, address, directory, drivers @ ..] => run(address, directory, drivers).await,
        _ => Err("usage: counter ADDRESS DIRECTORY DRIVER_URL...".into()),
    }
}

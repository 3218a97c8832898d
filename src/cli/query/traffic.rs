//! `leasehold nodes traffic`: prints connections and traffic between driver and nodes.

use std::collections::BTreeMap;
use std::io::{self, Write};

use clap::{Args, ValueEnum};

use crate::cli::output::{
    CommandError, Table, bytes, count, counted, decimal, print_with, relative_time, write_json,
};
use crate::cli::query::Client;
use crate::server::api::{CountEntry, ExchangeStatus, TrafficSummary, TrafficTotals};

/// Show connections and traffic between a placement driver and its node processes
///
/// Shows for each node the protocol version, the connection and the
/// queued bytes, and the total traffic since the start of the instance. "revision" is that of the
/// leases that were last sent to the node. "raw" is data before compression, "wire" all that was
/// sent, with headers. The ratio is raw divided by wire. JSON is grouped by node, kind and method.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    leasehold nodes traffic\n  \
    leasehold nodes traffic --by node\n  \
    leasehold nodes traffic --url http://127.0.0.1:7117 --json")]
pub(super) struct Traffic {
    /// How to group the traffic
    #[arg(
        long,
        value_name = "WHAT",
        default_value = "kind",
        conflicts_with = "json"
    )]
    by: GroupBy,
    /// Show more columns: host, supported versions, connections, and input and output of the
    /// compressor
    #[arg(long, conflicts_with = "json")]
    wide: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum GroupBy {
    /// By node
    Node,
    /// By kind of packet
    Kind,
    /// By compression method
    Method,
}

impl GroupBy {
    fn key(self, entry: &CountEntry) -> &str {
        match self {
            Self::Node => &entry.peer,
            Self::Kind => entry.kind.as_str(),
            Self::Method => entry.method.as_str(),
        }
    }
}

impl Traffic {
    pub(super) fn run(self, client: &Client, json: bool) -> Result<(), CommandError> {
        let exchange: ExchangeStatus = client.get("/v1/peers", &[])?;
        print_with(|out| {
            if json {
                write_json(out, &exchange)
            } else if exchange.peers.is_empty() && exchange.counts.is_empty() {
                writeln!(
                    out,
                    "No node process has connected to {}. Simulated nodes run in the same process, \
                     without a connection.",
                    client.url()
                )
            } else {
                print_peers(out, &exchange, self.wide)?;
                writeln!(out)?;
                print_counts(out, &exchange.counts, self.by, self.wide)?;
                writeln!(out)?;
                print_totals(out, &exchange)
            }
        })
    }
}

fn print_peers(out: &mut impl Write, exchange: &ExchangeStatus, wide: bool) -> io::Result<()> {
    let peers = &exchange.peers;
    Table::of(peers)
        .left("node", |peer| peer.name.to_string())
        .left("host", |peer| format!("{} ({})", peer.host, peer.locality))
        .only_if(wide)
        .right("version", |peer| match peer.version {
            Some(version) => version.to_string(),
            None => "none".to_owned(),
        })
        .left("supports", |peer| {
            match (peer.oldest_version, peer.newest_version) {
                (oldest, newest) if oldest == newest => oldest.to_string(),
                (oldest, newest) => format!("{oldest} to {newest}"),
            }
        })
        .only_if(wide)
        .right("connections", |peer| count(peer.connections))
        .only_if(wide)
        .right("revision", |peer| match peer.sent_revision {
            // A standby sends no leases.
            0 => "-".to_owned(),
            revision => count(revision),
        })
        .right("queued", |peer| bytes(peer.queued_bytes as f64))
        .left("state", |peer| match peer.connected_since {
            Some(since) => format!("connected {}", relative_time(since, exchange.time)),
            None => "disconnected".to_owned(),
        })
        .write(out)?;
    for peer in peers {
        if let Some(why) = &peer.ended {
            writeln!(out, "{} is disconnected: {why}", peer.name)?;
        }
    }
    Ok(())
}

fn print_counts(
    out: &mut impl Write,
    counts: &[CountEntry],
    by: GroupBy,
    wide: bool,
) -> io::Result<()> {
    let name = match by {
        GroupBy::Node => "node",
        GroupBy::Kind => "kind",
        GroupBy::Method => "method",
    };
    let mut groups: BTreeMap<_, Vec<TrafficTotals>> = BTreeMap::new();
    for entry in counts {
        // `false` sorts first: sent before received.
        let received = entry.direction != "sent";
        let group = groups.entry((received, by.key(entry))).or_default();
        group.push(entry.traffic);
    }
    let rows = groups.into_iter().map(|((received, group), all)| {
        let sum = TrafficSummary::from(all.into_iter().sum::<TrafficTotals>());
        (received, group, sum)
    });
    let ratio = |ratio: Option<f64>| ratio.map_or_else(String::new, |it| decimal(it, 2));
    let if_sent = |received: bool, number: u64| match received {
        true => String::new(),
        false => bytes(number as f64),
    };
    Table::of(&rows.collect::<Vec<_>>())
        .left("", |(received, ..)| {
            if *received { "received" } else { "sent" }.to_owned()
        })
        .left(name, |(_, group, _)| (*group).to_owned())
        .right("packets", |(.., sum)| count(sum.traffic.packets))
        .right("raw", |(.., sum)| bytes(sum.traffic.raw_bytes as f64))
        .right("wire", |(.., sum)| bytes(sum.traffic.wire_bytes as f64))
        .right("ratio", |(.., sum)| ratio(sum.raw_to_wire))
        .right("compressor in", |(received, _, sum)| {
            if_sent(*received, sum.traffic.compressor_bytes)
        })
        .only_if(wide)
        .right("compressor out", |(received, _, sum)| {
            if_sent(*received, sum.traffic.compressed_bytes)
        })
        .only_if(wide)
        .right("ratio", |(.., sum)| ratio(sum.compression_ratio))
        .only_if(wide)
        .write(out)
}

fn print_totals(out: &mut impl Write, exchange: &ExchangeStatus) -> io::Result<()> {
    for (name, sum) in [("sent", &exchange.sent), ("received", &exchange.received)] {
        let traffic = &sum.traffic;
        writeln!(
            out,
            "{name}: {}, {} raw, {} on the wire{}",
            counted(traffic.packets, "packet"),
            bytes(traffic.raw_bytes as f64),
            bytes(traffic.wire_bytes as f64),
            (sum.raw_to_wire).map_or_else(String::new, |it| format!(": ratio {}", decimal(it, 2))),
        )?;
    }
    let sent = &exchange.sent;
    match sent.compression_ratio {
        Some(ratio) => writeln!(
            out,
            "compression: {} to {}, ratio {}",
            bytes(sent.traffic.compressor_bytes as f64),
            bytes(sent.traffic.compressed_bytes as f64),
            decimal(ratio, 2)
        ),
        None => writeln!(
            out,
            "No packet was compressed: all were small, or stayed on one machine."
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::output::assert_fits_80_columns;
    use crate::model::ids::NodeId;
    use crate::server::api::PeerEntry;

    #[test]
    fn default_tables_fit_80_columns() {
        let name = "cache-node-0012.rack";
        let traffic = TrafficTotals {
            packets: 987_654_321,
            raw_bytes: 987_654_321_012,
            compressor_bytes: 987_654_321_012,
            compressed_bytes: 123_456_789_012,
            wire_bytes: 123_456_789_012,
        };
        let peer = PeerEntry {
            name: name.into(),
            id: NodeId::from_halves(1, 1),
            host: "cache-node-0012.rack4.example.com".to_owned(),
            address: None,
            locality: "remote".to_owned(),
            version: Some(1),
            oldest_version: 0,
            newest_version: 1,
            connected_since: Some(0),
            ended: None,
            queued_bytes: 67_108_864,
            sent_revision: 87_654_321,
            connections: 1_000,
        };
        let counts = ["sent", "received"].map(|direction| CountEntry {
            peer: name.into(),
            locality: "remote".to_owned(),
            direction: direction.to_owned(),
            kind: "leases".to_owned(),
            method: "zstd".to_owned(),
            traffic,
        });
        let exchange = ExchangeStatus {
            time: 17_377_200_000,
            peers: vec![peer],
            sent: traffic.into(),
            received: traffic.into(),
            counts: counts.to_vec(),
        };
        let mut text = Vec::new();
        print_peers(&mut text, &exchange, false).unwrap();
        print_counts(&mut text, &exchange.counts, GroupBy::Node, false).unwrap();
        print_totals(&mut text, &exchange).unwrap();
        assert_fits_80_columns(&String::from_utf8(text).unwrap());
    }
}

//! Draws the settings of a seed, such as its timings, its network and its format.

use std::time::Duration;

use leasehold_exchange::compression::CompressionLevel;
use leasehold_exchange::config::MIN_QUEUE_BYTES;
use leasehold_exchange::packet::SUPPORTED_VERSIONS;
use leasehold_format::codec::Format;
use leasehold_format::model::time::{DurationExt, MAX_DRIFT_PPM};
use leasehold_metadata::catalog::limits::FixedLimits;
use leasehold_metadata::catalog::settings::{BalancePolicy, Layout, has_tables_only};
use leasehold_metadata::catalog::timings::Timings;
use rand::RngExt;

use crate::generator::{Generator, Stream};
use crate::{Scenario, Swarm};

/// Lease intervals, each with its maximum skew. Half of the seeds have the defaults instead.
const TIMINGS: [(Duration, Duration); 5] = [
    (Duration::from_secs(1), Duration::from_millis(50)),
    (Duration::from_millis(2_500), Duration::from_millis(100)),
    (Duration::from_secs(5), Duration::from_millis(50)),
    (Duration::from_secs(8), Duration::from_secs(1)),
    (Duration::from_secs(20), Duration::from_millis(200)),
];

/// The settings that follow from the lease interval. They are drawn together or not at all.
const TIMING_NAMES: [&str; 6] = [
    "lease-interval",
    "max-skew",
    "tick",
    "heartbeat",
    "takeover",
    "safe-time",
];

macro_rules! drawn_settings {
    ($($name:literal: $($section:ident.$field:ident),+;)*) => {
        impl Swarm {
            /// Whether each seed draws the setting with this name.
            pub fn draws(&self, name: &str) -> bool {
                let is_free = |name| self.settings && !self.fixed.contains(&name);
                if TIMING_NAMES.contains(&name) {
                    TIMING_NAMES.into_iter().all(is_free)
                } else if name == "layout" {
                    // If the scenario fixes the format, the layout is not drawn either. The format
                    // then gets its default layout, as in a scenario without a swarm.
                    is_free(name) && is_free("format")
                } else {
                    [$($name),*].contains(&name) && is_free(name)
                }
            }

            /// Restores the settings that the scenario has fixed. They are first drawn like all
            /// others, so that fixing one setting does not shift the random numbers of the rest.
            fn restore_fixed(&self, original: &Scenario, drawn: &mut Scenario) {
                $(if !self.draws($name) {
                    $(drawn.$section.$field = original.$section.$field;)+
                })*
            }
        }
    };
}

drawn_settings! {
    "replicas": cluster.replicas;
    "drivers": cluster.drivers;
    "exchange-version": cluster.exchange_version;
    "acceptance-limit": timings.acceptance_limit;
    "detection": failures.detection;
    "replace-after": failures.replace_after;
    "join": failures.join;
    "election": failures.election;
    "catch-up": failures.catch_up;
    "format": store.format;
    "layout": store.layout;
    "snapshot-every": store.snapshot_every;
    "retain": store.retain;
    "retain-sizes": store.retain_sizes;
    "network-delay": network.min_delay, network.max_delay;
    "store-latency": network.store_latency, network.store_p99, network.store_max;
    "store-timeout": network.timeout;
    "clock-skew": clocks.max_offset;
    "clock-drift": clocks.drift_ppm;
    "exchange-compression": exchange.compression;
    "exchange-flush": exchange.flush;
    "exchange-queue": exchange.queue_bytes;
    "balance": balance.by;
    "balance-max-latency": balance.max_latency;
    "packet-rows": limits.packet_rows;
    "blocked-packets": limits.blocked_packets;
    "offers-in-flight": limits.offers_in_flight;
    "wave-moves": limits.wave_moves;
    "cleanup-interval": limits.cleanup_interval;
    "pack-period": limits.pack_period;
    "packed-rows": limits.packed_rows;
    "merged-packs": limits.merged_packs;
    "kept-outages": limits.kept_outages;
    "record-versions": limits.record_versions;
    "forgotten-nodes": limits.forgotten_nodes;
}

impl Swarm {
    /// Makes the detection time at least as long as the longest network delay, because connections
    /// would otherwise time out without any fault. Only a setting that the swarm draws is adjusted.
    fn fit_detection_and_delay(&self, scenario: &mut Scenario) {
        let do_nodes_watch = scenario.rules().nodes_watch_store;
        let network = &mut scenario.network;
        let detection = &mut scenario.failures.detection;
        match (self.draws("detection"), self.draws("network-delay")) {
            (true, true) if do_nodes_watch => {}
            (true, _) => *detection = network.max_delay.ceil_millis().max(*detection),
            (false, true) => {
                network.max_delay = network.max_delay.min(*detection).max(network.min_delay);
            }
            _ => {}
        }
    }
}

/// Draws the settings for the seed of `scenario`, which is a copy of `original`. `main` is the
/// generator of [`Stream::Main`].
pub(super) fn draw_all_settings(
    main: &mut Generator,
    swarm: &Swarm,
    original: &Scenario,
    scenario: &mut Scenario,
) {
    let seed = scenario.seed;
    let generator = |stream| Generator::new(seed, stream);
    if swarm.draws("lease-interval") {
        generator(Stream::Timings).draw_timings(scenario);
    }
    main.draw_settings(scenario);
    generator(Stream::Exchange).draw_exchange(scenario);
    generator(Stream::Store).draw_store(scenario);
    if generator(Stream::Balance).is_one_in(4) {
        scenario.balance.by = BalancePolicy::Off;
    }
    // Balancing stops when the store is slower than this limit. Most seeds raise the limit, so that
    // leases also move while the store is slow.
    if !generator(Stream::BalanceLatency).is_one_in(4) {
        scenario.balance.max_latency = Duration::from_secs(600);
    }
    generator(Stream::Replacement).draw_replacement(scenario);
    generator(Stream::Limits).draw_limits(scenario);
    if scenario.store.format.is_compact() && generator(Stream::CompactVariant).is_one_in(4) {
        scenario.store.format = Format::Compact;
    }
    shorten_drawn_times(scenario);
    swarm.restore_fixed(original, scenario);
    swarm.fit_detection_and_delay(scenario);
}

/// Adapts a time that was drawn for the default lease interval. If the scenario has a shorter
/// interval, the time shrinks in proportion, and is rounded up to a microsecond.
pub(super) fn shortened(time: Duration, timings: &Timings) -> Duration {
    let usual = Timings::default().lease_interval;
    let interval = timings.lease_interval.min(usual);
    Duration::from_micros((time.micros() * interval.millis()).div_ceil(usual.millis()))
}

fn shorten_drawn_times(scenario: &mut Scenario) {
    let timings = scenario.timings;
    let network = &mut scenario.network;
    let failures = &mut scenario.failures;
    for time in [
        &mut network.min_delay,
        &mut network.max_delay,
        &mut network.store_latency,
    ] {
        *time = shortened(*time, &timings);
    }
    for time in [
        &mut network.timeout,
        &mut scenario.exchange.flush,
        &mut failures.join,
        &mut failures.election,
        &mut failures.catch_up,
    ] {
        *time = shortened(*time, &timings).ceil_millis();
    }
    failures.detection = timings.scaled(failures.detection);
}

impl Generator {
    fn draw_timings(&mut self, scenario: &mut Scenario) {
        let (interval, skew) = self.choose(TIMINGS);
        let timings = scenario.timings.with_lease_interval(interval, skew);
        if self.is_one_in(2)
            && timings
                .validate_with(scenario.rules().restricts_timings)
                .is_ok()
        {
            scenario.timings = timings;
        }
    }

    /// In one of four seeds, the nodes are in two availability zones.
    pub(super) fn draw_availability_zones(&mut self, scenario: &mut Scenario) {
        if self.is_one_in(4) && scenario.rules().spreads_replicas {
            for (index, node) in scenario.all_process_names().nodes().iter().enumerate() {
                let zone = if index % 2 == 0 { "east" } else { "west" };
                scenario
                    .availability_zones
                    .entry(zone.into())
                    .or_default()
                    .push(node.clone());
            }
        }
    }

    fn draw_settings(&mut self, scenario: &mut Scenario) {
        let skew = scenario.timings.max_skew;
        scenario.clocks.max_offset =
            self.choose([Duration::ZERO, (skew / 4).floor_millis(), skew, skew]);
        scenario.clocks.drift_ppm = self.choose([0, MAX_DRIFT_PPM / 10, MAX_DRIFT_PPM]);
        scenario.cluster.drivers = self.choose([1, 2, 2, 2, 3]);
        scenario.network.min_delay = self.micros(50..=2_000);
        scenario.network.max_delay = scenario.network.min_delay + self.micros(100..=200_000);
        scenario
            .network
            .set_store_latency(self.micros(100..=50_000));
        let limit = scenario.timings.acceptance_limit;
        // Even the shortest acceptance limit must leave a node enough time to wait for the previous
        // lease, win the election of its replicas, and catch up.
        let shortest = (2 * skew + Duration::from_secs(4))
            .max(Duration::from_secs(5))
            .max(scenario.timings.lease_interval);
        let limits = [limit, shortest, shortest + Duration::from_secs(5)];
        scenario.timings.acceptance_limit = self.choose(limits);
        let has_zones = scenario.cluster.zones > 0;
        let formats: Vec<_> = Format::ALL
            .into_iter()
            .filter(|format| !(has_zones && has_tables_only(*format)))
            .collect();
        let format = self.one_of(&formats);
        scenario.store.format = format.unwrap_or(scenario.store.format);
        let layouts = [Layout::Full, Layout::Delta, Layout::Delta, Layout::Delta];
        scenario.store.layout = self.choose(layouts);
        scenario.store.snapshot_every = self.log_uniform(2..=64) as u32;
        scenario.store.retain = self.millis(5_000..=600_000);
        let nodes = scenario.cluster.nodes;
        scenario.cluster.replicas = self.rng.random_range(nodes.min(2)..=nodes);
        scenario.cluster.exchange_version = match self.rng.random_range(0..4) {
            0 => self.rng.random_range(0..=SUPPORTED_VERSIONS.max),
            _ => scenario.cluster.exchange_version,
        };
        let usual_detection = scenario.model.defaults(nodes).detection;
        scenario.failures.detection = if self.is_one_in(30) {
            self.time(Duration::from_millis(100)..=usual_detection)
        } else {
            self.time(usual_detection..=4 * usual_detection)
        };
        scenario.failures.join = self.millis(10..=1_000);
        scenario.failures.election = self.millis(10..=2_000);
        scenario.failures.catch_up = self.millis(1..=2_000);
    }

    /// Draws the time-out of store requests, and for one of three seeds a store that is always
    /// slow. The two are independent, so in some seeds the replies regularly arrive after their
    /// time-out.
    fn draw_store(&mut self, scenario: &mut Scenario) {
        let network = &mut scenario.network;
        network.timeout = self.millis(20..=4_000);
        if self.rng.random_range(0..3) == 0 {
            network.store_latency = self.micros(50_000..=1_400_000);
        }
    }

    /// Shortens `replace-after` in a quarter of the seeds, so that many faults last longer than
    /// that setting. A quarter of these seeds also have only one replica of each partition.
    fn draw_replacement(&mut self, scenario: &mut Scenario) {
        if self.is_one_in(4) && scenario.rules().hands_over_leases {
            scenario.failures.replace_after = Some(self.millis(1_000..=60_000));
            if self.is_one_in(4) {
                scenario.cluster.replicas = 1;
            }
        }
    }

    /// Lowers some of the limits that a small cluster would not reach. Each group of limits is
    /// drawn by itself.
    fn draw_limits(&mut self, scenario: &mut Scenario) {
        let groups = scenario.group_count().max(12) as usize;
        let interval = scenario.timings.lease_interval;
        let default = FixedLimits::default();
        let limits = &mut scenario.limits;
        if self.is_one_in(3) {
            limits.blocked_packets = Some(self.count(1..=3));
        }
        // Most seeds with small packets also have small queues, so that an update can be
        // interrupted.
        let odds = if limits.blocked_packets.is_some() {
            3
        } else {
            16
        };
        if self.is_one_in(odds) {
            limits.packet_rows = self
                .count(groups / 10..=groups / 4)
                .min(default.packet_rows);
        }
        // With lower limits for offers and moves, the driver needs several rounds, and the checker
        // must allow longer outages. So only a few seeds get these limits.
        if self.is_one_in(16) {
            limits.offers_in_flight = self
                .count(groups / 3..=groups / 2)
                .min(default.offers_in_flight);
        }
        if self.is_one_in(16) {
            limits.wave_moves = self.count(groups / 6..=groups / 4).min(default.wave_moves);
        }
        if self.is_one_in(4) {
            limits.kept_outages = self.count(1..=3);
            limits.record_versions = self.count(4..=8);
            limits.forgotten_nodes = 1;
        }
        if self.is_one_in(4) {
            limits.cleanup_interval = self.millis(2_000..=10_000);
            limits.pack_period = self.millis(2_000..=30_000);
            limits.packed_rows = self.count(4..=40);
            limits.merged_packs = self.count(1..=3);
            scenario.store.retain = self.time(3 * interval..=8 * interval);
            scenario.store.retain_sizes = self.time(interval..=16 * interval);
        }
    }

    fn draw_exchange(&mut self, scenario: &mut Scenario) {
        let exchange = &mut scenario.exchange;
        exchange.compression = self.choose(CompressionLevel::ALL);
        exchange.flush = self.millis(1..=200);
        exchange.queue_bytes = self.log_uniform(MIN_QUEUE_BYTES..=1 << 20);
    }
}

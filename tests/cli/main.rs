//! The commands, each run as a process: output, errors and exit codes.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test may panic")]
#![allow(
    clippy::disallowed_methods,
    reason = "processes, servers and stores take real time"
)]

#[cfg(unix)]
mod access;
mod ages;
mod all_clear;
mod backup;
#[cfg(target_os = "linux")]
mod blocked_output;
mod byte_order_mark;
mod check;
mod check_page;
mod colours;
mod compare_baseline;
mod compare_flags;
mod config_file;
#[cfg(target_os = "linux")]
mod container;
mod continued_scenario;
#[cfg(target_os = "linux")]
mod control_characters;
mod defaults;
#[cfg(target_os = "linux")]
mod documents;
#[cfg(all(unix, feature = "etcd"))]
mod drivers;
#[cfg(unix)]
mod environment;
mod etcd;
#[cfg(unix)]
mod figures;
#[cfg(unix)]
mod forecast;
mod formats;
mod growth;
mod hot;
mod ignite;
mod ignite_forecast;
#[cfg(unix)]
mod ignite_server;
mod import;
#[cfg(unix)]
mod instance_file;
mod interface;
mod layouts;
mod leases_flag;
mod limits;
mod listing_history;
mod listings;
#[cfg(target_os = "linux")]
mod machine;
mod manual;
#[cfg(unix)]
mod nodes;
mod operations_guide;
mod outages;
#[cfg(unix)]
mod output_files;
#[cfg(target_os = "linux")]
mod overload;
mod own_codec;
#[cfg(target_os = "linux")]
mod owner;
#[cfg(unix)]
mod page_escaping;
#[cfg(target_os = "linux")]
mod plain_text;
mod plan;
mod plan_page;
mod plan_sweep;
mod plan_verdict;
mod queries;
mod refused_input;
mod releases;
#[cfg(target_os = "linux")]
mod replay;
mod run;
mod sizes;
mod sizes_baseline;
mod sizes_page;
mod sizes_peaks;
#[cfg(feature = "etcd")]
mod store_bench;
mod store_bench_sled;
mod stored_bytes;
mod stored_settings;
#[path = "../support/mod.rs"]
mod support;
#[cfg(unix)]
mod ticket;
mod timings;
#[cfg(unix)]
mod tls;
mod transcripts;
mod what_if;

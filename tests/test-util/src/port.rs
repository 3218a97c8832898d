//! Ports for servers that are started later, or started again.

use std::net::TcpListener;
use std::sync::atomic::{AtomicU16, Ordering};

/// A free port outside the range of ephemeral ports: no outgoing connection takes it while the
/// server is down.
pub fn free_port() -> u16 {
    static TRIED: AtomicU16 = AtomicU16::new(0);
    let first = std::process::id() % 10_000;
    loop {
        let tried = TRIED.fetch_add(1, Ordering::Relaxed);
        let port = 20_000 + (first as u16 + tried) % 12_000;
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return port;
        }
    }
}

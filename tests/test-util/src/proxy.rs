//! A TCP proxy in front of etcd that delays replies, drops them, or breaks the connections.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

const FORWARDING: u8 = 0;
const DROPPING_REPLIES: u8 = 1;
const DISCONNECTED: u8 = 2;
const HOLDING_NEW_CONNECTIONS: u8 = 3;

/// Listens until the test ends.
pub struct Proxy {
    pub address: SocketAddr,
    state: Arc<State>,
}

#[derive(Default)]
struct State {
    mode: AtomicU8,
    reply_delay_ms: AtomicU64,
    /// Connections of an earlier generation get no replies.
    generation: AtomicU64,
    connections: Mutex<Vec<TcpStream>>,
}

impl Proxy {
    /// Starts a proxy that forwards to an address.
    pub fn start(target: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let state = Arc::new(State::default());
        let (shared, target) = (state.clone(), target.to_owned());
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                match shared.mode.load(Ordering::SeqCst) {
                    DISCONNECTED => continue,
                    HOLDING_NEW_CONNECTIONS => {
                        shared.connections.lock().unwrap().push(client);
                        continue;
                    }
                    _ => {}
                }
                let Ok(server) = TcpStream::connect(&target) else {
                    continue;
                };
                let both = [client.try_clone().unwrap(), server.try_clone().unwrap()];
                shared.connections.lock().unwrap().extend(both);
                let (to_client, replies) =
                    (client.try_clone().unwrap(), server.try_clone().unwrap());
                std::thread::spawn(move || forward_requests(client, server));
                let state = shared.clone();
                std::thread::spawn(move || forward_replies(replies, to_client, &state));
            }
        });
        Self { address, state }
    }

    /// Breaks all connections and accepts no new ones.
    pub fn disconnect(&self) {
        self.state.mode.store(DISCONNECTED, Ordering::SeqCst);
        for connection in self.state.connections.lock().unwrap().drain(..) {
            let _ = connection.shutdown(Shutdown::Both);
        }
    }

    pub fn set_reply_delay(&self, delay: Duration) {
        let millis = delay.as_millis().try_into().unwrap();
        self.state.reply_delay_ms.store(millis, Ordering::SeqCst);
    }

    /// Forwards requests, but no replies.
    pub fn drop_replies(&self) {
        self.state.mode.store(DROPPING_REPLIES, Ordering::SeqCst);
    }

    /// New connections get no replies. Open ones continue to work.
    pub fn hold_new_connections(&self) {
        self.state
            .mode
            .store(HOLDING_NEW_CONNECTIONS, Ordering::SeqCst);
    }

    /// Open connections get no more replies. New ones work.
    pub fn hold_open_connections(&self) {
        self.state.generation.fetch_add(1, Ordering::SeqCst);
    }

    /// Accepts connections again, and forwards requests and replies.
    pub fn reconnect(&self) {
        self.state.mode.store(FORWARDING, Ordering::SeqCst);
    }
}

fn forward_requests(mut from: TcpStream, mut to: TcpStream) {
    let _ = std::io::copy(&mut from, &mut to);
    let _ = to.shutdown(Shutdown::Both);
}

/// Delays each part by the same time: the latency grows, the bandwidth stays.
fn forward_replies(mut from: TcpStream, mut to: TcpStream, state: &State) {
    let (queue, parts) = mpsc::channel::<(Instant, Vec<u8>)>();
    std::thread::spawn(move || {
        for (due, part) in parts {
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&part).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
    let generation = state.generation.load(Ordering::SeqCst);
    let mut buffer = [0; 65_536];
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        let delay = Duration::from_millis(state.reply_delay_ms.load(Ordering::SeqCst));
        let part = (Instant::now() + delay, buffer[..count].to_vec());
        let is_dropped = state.mode.load(Ordering::SeqCst) == DROPPING_REPLIES
            || state.generation.load(Ordering::SeqCst) > generation;
        if !is_dropped && queue.send(part).is_err() {
            break;
        }
    }
}

//! Placement drivers in other processes than the nodes, with a shared store.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use leasehold::cluster::message::Message;
use leasehold::daemon::DaemonError;
use leasehold::daemon::clock::ScaledClock;
use leasehold::daemon::commands::{self, Command, CommandQueue};
use leasehold::daemon::event_loop::EventLoop;
use leasehold::daemon::http_client::HttpClient;
use leasehold::daemon::message_stream::encode_messages;
use leasehold::daemon::recovery::{OpenStore, join};
use leasehold::daemon::registration::Registration;
use leasehold::daemon::remote_driver::NodesConnector;
use leasehold::daemon::sockets::{CONNECT_PATH, PROTOCOL};
use leasehold::daemon::tls::Tls;
use leasehold::daemon::view::{Status, View};
use leasehold::metastorage::memory::MemoryStore;
use leasehold::metastorage::store::Metastorage;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Runtime;
use tokio::time::timeout;

use crate::client::{assert_errors, call};
use crate::support::live::Live;
use crate::support::server::serve_simulation;
use crate::support::slow_clients::{connect, repeated_request};

const CLUSTER: &str = "[cluster]\ntables = 40\npartitions = 25";

fn shared_store() -> OpenStore {
    OpenStore {
        store: Arc::new(MemoryStore::new()),
        sled: None,
        is_shared: true,
    }
}

/// A driver, as `leasehold run --driver-only` runs it.
struct Driver {
    view: Arc<View>,
    commands: CommandQueue,
    thread: Option<JoinHandle<()>>,
    _runtime: Runtime,
}

impl Driver {
    fn start(store: &OpenStore) -> Self {
        let runtime = Runtime::new().unwrap();
        let connector = NodesConnector::new(store.store.clone(), None, &Tls::default());
        let joined = runtime.block_on(connector.join(|why| println!("{why}")));
        let (connection, welcome) = joined;
        let speed = welcome.speed.parse().unwrap();
        let cluster = join(&*store.store, &welcome).unwrap();
        let view = Arc::new(View::new(store.store.clone(), Status::default()));
        let (queue, commands) = commands::queue();
        let mut event_loop =
            EventLoop::new(cluster, store.clone(), view.clone(), speed, None).unwrap();
        event_loop.set_clock(ScaledClock::new(welcome.time, speed));
        runtime.spawn(connector.maintain(connection, queue.clone()));
        event_loop.start_store_threads(&queue).unwrap();
        let thread = std::thread::spawn(move || event_loop.run(&commands).unwrap());
        Self {
            view,
            commands: queue,
            thread: Some(thread),
            _runtime: runtime,
        }
    }

    fn is_active(&self) -> bool {
        self.view.status().drivers == ["active"]
    }

    /// Stops without notifying the other processes.
    fn stop(&mut self) {
        self.commands.stop();
        if let Some(thread) = self.thread.take() {
            thread.join().unwrap();
        }
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.stop();
    }
}

#[test]
fn another_driver_takes_over_before_leases_expire() {
    let store = shared_store();
    let live = Live::with_store(store.clone(), CLUSTER);
    Registration::new(store.store.clone(), &live.server.url).unwrap();
    let mut drivers = [0, 1, 2].map(|_| Driver::start(&store));
    live.until_held();
    let active = |drivers: &[Driver; 3]| drivers.iter().position(Driver::is_active);
    for _ in 0..2 {
        live.until("a driver is active", |_| active(&drivers).is_some());
        let before = live.server.view.status();
        let stopped = active(&drivers).unwrap();
        drivers[stopped].stop();
        live.until("another driver renews the leases", |view| {
            view.status().renewals > before.renewals + 3
        });
        let after = live.server.view.status();
        assert_eq!((after.accepted, after.expired), (1000, 0), "{after:?}");
        let renewals = live.server.view.renewals(100);
        let min_margin = renewals.iter().map(|renewal| renewal.margin_ms).min();
        println!("smallest margin: {min_margin:?} ms");
        // A takeover may use up the margin, but not the 500 ms for the clock skew as well.
        assert!(min_margin > Some(-500));
        drivers[stopped] = Driver::start(&store);
    }
    // The active driver learns of changes to nodes and tables.
    let url = &live.server.url;
    let crash = json!({"do": "crash-node", "node": "node2"}).to_string();
    assert_eq!(call(url, "POST", "/v1/operations", &crash).status, 202);
    assert_eq!(call(url, "DELETE", "/v1/tables/7", "").status, 202);
    live.until("the other nodes have its leases", |view| {
        let nodes = view.status().nodes;
        nodes[1].leases == 0 && nodes[0].leases + nodes[2].leases == 975
    });
    let drivers = live.server.view.status().drivers;
    assert_eq!(drivers.iter().filter(|role| *role == "active").count(), 1);
}

#[test]
fn only_the_last_registered_process_owns_the_nodes() {
    let store: Arc<dyn Metastorage> = Arc::new(MemoryStore::new());
    // No process listens there, as if it were paused.
    let register =
        |port: u16| Registration::new(store.clone(), &format!("http://127.0.0.1:{port}"));
    let first = register(1).unwrap();
    assert!(!first.is_takeover);
    let second = register(2).unwrap();
    assert!(second.is_takeover);
    // Does not remove the second registration.
    first.withdraw();
    let replaced_by = || {
        let (queue, commands) = commands::queue();
        first.monitor(queue);
        commands.iter().find_map(|command| match command {
            Command::Fail(DaemonError::Replaced(by)) => Some(by),
            _ => None,
        })
    };
    assert!(replaced_by().unwrap().contains("http://127.0.0.1:2"));
    second.withdraw();
    assert!(!replaced_by().unwrap().contains("http://"));
    assert!(!register(3).unwrap().is_takeover);
}

#[test]
fn driver_is_refused_with_the_reason() {
    let server = serve_simulation(60);
    let path = |query: &str| format!("{CONNECT_PATH}?{query}");
    let (driver, unknown) = (path("driver=deltas"), path("driver=none"));
    let errors = [
        (&*driver, 409, "--store etcd://"),
        (&*unknown, 400, "driver: "),
    ];
    assert_errors(&server.url, &errors);
    let set_speed = |status: &mut Status| status.speed = "max".to_owned();
    server.view.update_status(set_speed);
    assert_errors(&server.url, &[(&*driver, 409, "--speed max")]);
}

#[test]
fn invalid_data_of_a_driver_does_not_disturb_the_cluster() {
    let store = shared_store();
    let live = Live::with_store(store.clone(), CLUSTER);
    Registration::new(store.store.clone(), &live.server.url).unwrap();
    let _driver = Driver::start(&store);
    live.until_held();
    let before = live.server.view.status();

    let client = HttpClient::new(None, &Tls::default(), Duration::from_secs(10));
    let server = live.server.url.parse().unwrap();
    let path = format!("{CONNECT_PATH}?driver=deltas");
    // Only the process of the nodes decides about cluster time.
    let year_3000 = encode_messages(&[Message::Time(32_503_680_000_000_000)]).unwrap();
    Runtime::new().unwrap().block_on(async {
        let mut connections = Vec::new();
        for data in [&[7; 4096][..], b"\x89X\x01", &year_3000] {
            let connection = client.upgrade(&server, &path, PROTOCOL).await;
            let (mut stream, _) = connection.unwrap();
            stream.write_all(data).await.unwrap();
            connections.push(stream);
        }
        // The server closes the connection after invalid data.
        let mut received = Vec::new();
        let read = connections[0].read_to_end(&mut received);
        let _ = timeout(Duration::from_secs(10), read).await.unwrap();
    });
    live.until("leases are renewed", |view| {
        view.status().renewals > before.renewals + 5
    });
    let after = live.server.view.status();
    assert_eq!((after.accepted, after.expired), (1000, 0), "{after:?}");
    assert!(after.time < before.time + 3_600_000, "{after:?}");
}

#[test]
fn clients_that_never_read_do_not_delay_a_driver() {
    let store = shared_store();
    let live = Live::with_store(store.clone(), CLUSTER);
    let url = &live.server.url;
    Registration::new(store.store.clone(), url).unwrap();
    let _clients = connect(url, 520, &repeated_request("/openapi.json"));
    let _driver = Driver::start(&store);
    live.until_held();
    let _more_clients = connect(url, 200, &repeated_request("/v1/leases"));
    let before = live.server.view.status().renewals;
    live.until("leases are renewed", |view| {
        view.status().renewals > before + 5
    });
    assert_eq!(live.server.view.status().expired, 0);
}

//! An HTTP server in the test's own process.

use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use leasehold_daemon::commands::CommandQueue;
use leasehold_daemon::server::auth::Access;
use leasehold_daemon::server::{Service, serve};
use leasehold_daemon::status::Status;
use leasehold_daemon::view::View;
use leasehold_format::model::diff::LeaseUpdate;
use leasehold_scenario::Scenario;
use leasehold_sim::Observer;
use leasehold_sim::cluster::Cluster;
use leasehold_sim::cluster::event::ClusterEvent;
use leasehold_sim_runtime::{parse_operation, process_settings};
use leasehold_test_util::TIMEOUT;
use tokio::net::TcpListener;
use tokio::sync::oneshot;

use super::cluster;

/// A server that runs until it is dropped.
pub struct TestServer {
    pub view: Arc<View>,
    pub url: String,
    /// Starts the shutdown, with a time limit.
    shutdown: Option<oneshot::Sender<Duration>>,
    thread: Option<JoinHandle<()>>,
}

/// Keeps the last stored update.
#[derive(Default)]
struct LastUpdate(Option<LeaseUpdate>);

impl Observer for LastUpdate {
    fn on_stored(&mut self, _cluster: &Cluster, update: &LeaseUpdate) {
        self.0 = Some(update.clone());
    }

    fn on_cluster_event(&mut self, _cluster: &Cluster, _event: &ClusterEvent) {}
}

/// Serves the state of [`cluster::SCENARIO`] after a simulation.
pub fn serve_simulation(seconds: u64) -> TestServer {
    let mut last = LastUpdate::default();
    let (simulation, store) = cluster::run(seconds, &mut last);
    let status = Status {
        version: "0.1.0".to_owned(),
        command: "run".to_owned(),
        time: simulation.cluster().now().millis(),
        ..Status::default()
    };
    let view = View::new(Arc::new(store), status);
    view.set_leases(Arc::new(last.0.unwrap()));
    TestServer::start(view)
}

impl TestServer {
    /// The id for an instance file that leads to a server of [`start`](Self::start).
    pub const INSTANCE_ID: &str = "test";

    /// Starts a server without commands and token.
    pub fn start(view: View) -> Self {
        let access = Access {
            instance_id: Some(Self::INSTANCE_ID.to_owned()),
            ..Access::default()
        };
        Self::start_with(view, None, access)
    }

    /// `commands` are needed for the routes that change the cluster.
    pub fn start_with(view: View, commands: Option<CommandQueue>, access: Access) -> Self {
        let view = Arc::new(view);
        view.set_settings(Arc::new(process_settings(&Scenario::default())));
        let service = Service {
            view: Arc::clone(&view),
            commands,
            parse_operation,
            access,
        };
        let (shutdown, shutdown_request) = oneshot::channel();
        let (address_sender, address) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap();
            runtime.block_on(async {
                let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
                address_sender.send(listener.local_addr().unwrap()).unwrap();
                serve_until(shutdown_request, listener, service).await;
            });
        });
        let url = format!("http://{}", address.recv().unwrap());
        Self {
            view,
            url,
            shutdown: Some(shutdown),
            thread: Some(thread),
        }
    }

    /// Shuts the server down and waits until it has ended.
    pub fn stop(&mut self) {
        self.stop_within(TIMEOUT);
    }

    /// Shuts the server down, and fails if the server waits for longer than `limit`. A stall of the
    /// machine does not count as waiting.
    pub fn stop_within(&mut self, limit: Duration) {
        if let Some(shutdown) = self.shutdown.take() {
            let _ = shutdown.send(limit);
        }
        if let Some(thread) = self.thread.take() {
            thread.join().unwrap();
        }
    }
}

/// Serves until a shutdown is requested, and panics if the shutdown exceeds the requested limit.
///
/// The runtime must have only one thread. After a stall, the server then handles its ready tasks
/// and its own expired timers before the limit is checked.
async fn serve_until(
    request: oneshot::Receiver<Duration>,
    listener: TcpListener,
    service: Service,
) {
    let (limit_sender, limit) = oneshot::channel();
    let shutdown = async {
        limit_sender.send(request.await.unwrap()).unwrap();
    };
    let time_limit = async {
        let limit = limit.await.unwrap();
        tokio::time::sleep(limit).await;
        limit
    };
    tokio::select! {
        biased;
        () = serve(listener, service, Box::pin(shutdown)) => {}
        limit = time_limit => panic!("the shutdown has taken longer than {limit:?}"),
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        self.stop();
    }
}

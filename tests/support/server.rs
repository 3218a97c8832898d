//! An HTTP server in the test's own process.

use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;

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
use tokio::sync::oneshot;

use super::cluster;

/// A server that runs until it is dropped.
pub struct TestServer {
    pub view: Arc<View>,
    pub url: String,
    shutdown: Option<oneshot::Sender<()>>,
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
            local_only: true,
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
        let (shutdown, is_shutdown) = oneshot::channel();
        let (address_sender, address) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_multi_thread()
                .worker_threads(1)
                .enable_all()
                .build()
                .unwrap();
            runtime.block_on(async {
                let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
                address_sender.send(listener.local_addr().unwrap()).unwrap();
                let shutdown = async {
                    let _ = is_shutdown.await;
                };
                serve(listener, service, Box::pin(shutdown)).await;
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
        drop(self.shutdown.take());
        if let Some(thread) = self.thread.take() {
            thread.join().unwrap();
        }
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        self.stop();
    }
}

//! A cluster with its HTTP server, run as `leasehold run` does it, in the test's own process.

use std::sync::Arc;
use std::thread::JoinHandle;

use leasehold_daemon::clock::Speed;
use leasehold_daemon::commands::{self, CommandQueue};
use leasehold_daemon::environment::SystemEnvironment;
use leasehold_daemon::event_loop::EventLoop;
use leasehold_daemon::server::auth::Access;
use leasehold_daemon::state_machine::Recovered;
use leasehold_daemon::status::Status;
use leasehold_daemon::store_client::OpenStore;
use leasehold_daemon::view::View;
use leasehold_metadata::config::Origin;
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::Metastorage;
use leasehold_scenario::{SettingsFile, SimulationStart, StartOptions};
use leasehold_sim_runtime::SimulatedCluster;
use leasehold_test_util::eventually;

use super::server::TestServer;

pub struct Live {
    pub server: TestServer,
    queue: CommandQueue,
    thread: Option<JoinHandle<()>>,
}

impl Live {
    /// Runs a cluster 20 times as fast as real time, with a store in memory. Returns when all
    /// groups have leases.
    ///
    /// A minute of cluster time takes only 3 s, so a test on a busy machine can miss a state that
    /// ends by itself.
    pub fn start(scenario: &str) -> Self {
        Self::start_at_speed(scenario, Speed::Times(20.0))
    }

    /// Runs a cluster with a store in memory. Returns when all groups have leases.
    pub fn start_at_speed(scenario: &str, speed: Speed) -> Self {
        let store = OpenStore::new(Arc::new(MemoryStore::new()));
        let live = Self::start_with(store, scenario, speed, |store| store);
        live.until_held();
        live
    }

    /// Runs a cluster in real time. `impair` wraps the store after the cluster has been recovered
    /// from it.
    pub fn impaired(
        store: OpenStore,
        scenario: &str,
        impair: impl FnOnce(OpenStore) -> OpenStore,
    ) -> Self {
        Self::start_with(store, scenario, Speed::Times(1.0), impair)
    }

    /// Above real time, store calls block the event loop.
    pub fn start_with(
        store: OpenStore,
        scenario: &str,
        speed: Speed,
        impair: impl FnOnce(OpenStore) -> OpenStore,
    ) -> Self {
        let cluster = recover_cluster(&*store.store, scenario);
        let status = Status {
            speed: speed.to_string(),
            command: "run".to_owned(),
            ..Status::default()
        };
        let view = View::new(store.store.clone(), status);
        let (queue, commands) = commands::queue();
        let access = Access {
            allow_faults: true,
            ..Access::default()
        };
        let server = TestServer::start_with(view, Some(queue.clone()), access);
        let store = impair(store);
        let mut event_loop =
            EventLoop::new(cluster, store, server.view.clone(), speed, None).unwrap();
        event_loop.start_store_threads(&queue).unwrap();
        let thread = std::thread::spawn(move || event_loop.run(&commands).unwrap());
        Self {
            server,
            queue,
            thread: Some(thread),
        }
    }

    /// Waits until all groups have leases.
    pub fn until_held(&self) {
        self.until("all leases are held", |view| {
            let status = view.status();
            status.groups > 0 && status.accepted == status.groups && status.served == status.groups
        });
    }

    /// Waits until a condition is true.
    pub fn until(&self, expectation: &str, condition: impl Fn(&View) -> bool) {
        let view = &self.server.view;
        eventually(expectation, || {
            let is_true = condition(view).then_some(());
            is_true.ok_or_else(|| format!("{:?}", view.status()))
        });
    }
}

impl Drop for Live {
    fn drop(&mut self) {
        self.queue.stop();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Starts or continues the cluster of a scenario file.
pub fn recover_cluster(store: &dyn Metastorage, scenario: &str) -> Recovered<SimulatedCluster> {
    let given = SettingsFile::parse(scenario, Origin::File, &[])
        .unwrap()
        .settings;
    let plan =
        SimulationStart::plan(store, &given, &StartOptions::default(), &SystemEnvironment).unwrap();
    let started = SimulatedCluster::start(plan, store, &SystemEnvironment);
    started.unwrap().unwrap()
}

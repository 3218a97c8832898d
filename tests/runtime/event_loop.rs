//! Creates event loops without a server.

use std::sync::Arc;
use std::time::Duration;

use leasehold_daemon::clock::Speed;
use leasehold_daemon::event_loop::EventLoop;
use leasehold_daemon::status::Status;
use leasehold_daemon::store_client::OpenStore;
use leasehold_daemon::view::View;
use leasehold_metastorage::store::Metastorage;

use crate::support::live::recover_cluster;

pub fn open_store(store: Arc<dyn Metastorage>) -> OpenStore {
    OpenStore::new(store)
}

/// Recovers a cluster from a store. The event loop ends after `run_for` of cluster time, or never.
pub fn event_loop(
    store: &OpenStore,
    scenario: &str,
    speed: Speed,
    run_for: Option<Duration>,
) -> (EventLoop, Arc<View>) {
    let recovered = recover_cluster(&*store.store, scenario);
    let view = Arc::new(View::new(store.store.clone(), Status::default()));
    let event_loop =
        EventLoop::new(recovered, store.clone(), view.clone(), speed, run_for).unwrap();
    (event_loop, view)
}

/// Runs a cluster for some seconds of cluster time. Returns its status at the end.
pub fn run(store: &OpenStore, scenario: &str, speed: Speed, seconds: u64) -> Status {
    let run_for = Some(Duration::from_secs(seconds));
    let (mut event_loop, view) = event_loop(store, scenario, speed, run_for);
    let (_commands, receiver) = std::sync::mpsc::channel();
    event_loop.run(&receiver).unwrap();
    view.status()
}

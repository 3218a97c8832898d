// The examples in the documentation include this file.

use std::sync::Arc;
use std::time::Duration;

use leasehold_daemon::clock::Speed;
use leasehold_daemon::commands;
use leasehold_daemon::driver::DriverRuntime;
use leasehold_daemon::environment::SystemEnvironment;
use leasehold_daemon::event_loop::EventLoop;
use leasehold_daemon::server::auth::Access;
use leasehold_daemon::server::{Service, serve};
use leasehold_daemon::status::Status;
use leasehold_daemon::store_client::OpenStore;
use leasehold_daemon::view::View;
use leasehold_metadata::start::{InitRequest, initialize, start_driver};
use leasehold_metastorage::memory::MemoryStore;
use tokio::net::TcpListener;

/// An example that takes longer than this fails.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Starts the driver of a cluster with one node and the partition `table/1/0`. Returns its URL.
pub async fn start() -> Result<String, Box<dyn std::error::Error>> {
    let store = Arc::new(MemoryStore::new());
    let request = InitRequest {
        settings: serde_json::from_str(r#"{"nodes": 1, "tables": 1, "partitions": 1}"#)?,
        ..InitRequest::default()
    };
    initialize(&*store, false, &request, &SystemEnvironment)?;
    let settings = Default::default();
    let started = start_driver(&*store, false, &settings, None, &SystemEnvironment)?;
    let driver = DriverRuntime::recover(started, "host".to_owned(), false, true);

    let view = Arc::new(View::new(store.clone(), Status::default()));
    let store = OpenStore::new(store);
    let mut event_loop = EventLoop::new(
        driver,
        store,
        view.clone(),
        Speed::Times(1.0),
        Some(TIMEOUT),
    )?;
    let (queue, commands) = commands::queue();
    event_loop.start_store_threads(&queue)?;
    let service = Service {
        view,
        commands: Some(queue),
        parse_operation: |_| unreachable!("no example injects a fault"),
        access: Access::default(),
    };
    std::thread::spawn(move || {
        let result = event_loop.run(&commands);
        eprintln!("the driver has ended before the example: {result:?}");
        std::process::exit(1);
    });

    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}", listener.local_addr()?);
    tokio::spawn(serve(listener, service, Box::pin(std::future::pending())));
    Ok(url)
}

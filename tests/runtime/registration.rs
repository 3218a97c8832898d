//! The registration of the process that simulates the nodes of a shared store.

use std::sync::Arc;

use leasehold::internals::metastorage::memory::MemoryStore;
use leasehold::internals::metastorage::store::Metastorage;
use leasehold::internals::runtime::DaemonError;
use leasehold::internals::runtime::commands::{self, Command};
use leasehold::internals::runtime::registration::Registration;
use leasehold::internals::runtime::tls::Tls;

#[test]
fn only_the_last_registered_process_owns_the_nodes() {
    let store: Arc<dyn Metastorage> = Arc::new(MemoryStore::new());
    // No process listens there, as if it were paused.
    let register = |port: u16| {
        Registration::new(
            store.clone(),
            &format!("http://127.0.0.1:{port}"),
            &Tls::default(),
        )
    };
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
    assert!(!register(3).unwrap().is_takeover);
}

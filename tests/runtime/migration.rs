//! A store of any format and layout can be opened with any other format and layout.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use leasehold_daemon::clock::Speed;
use leasehold_daemon::environment::SystemEnvironment;
use leasehold_daemon::event_loop::EventLoop;
use leasehold_daemon::status::Status;
use leasehold_daemon::store_client::OpenStore;
use leasehold_daemon::view::View;
use leasehold_format::codec::Format;
use leasehold_format::model::lease::Lease;
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::catalog::settings::Layout;
use leasehold_metadata::config::Origin;
use leasehold_metadata::records::verify::verify;
use leasehold_metadata::records::{self, DELTA_PREFIX, decode_batch, sizes};
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::Range;
use leasehold_scenario::Scenario;
use leasehold_scenario::{SettingsFile, SimulationStart, StartOptions};
use leasehold_sim_runtime::SimulatedCluster;

const SNAPSHOT_EVERY: u32 = 4;

#[derive(Clone, Copy, Debug)]
struct Setting {
    format: Format,
    layout: Layout,
}

fn settings() -> impl Iterator<Item = Setting> {
    let with = |format| Layout::ALL.map(|layout| Setting { format, layout });
    Format::ALL.into_iter().flat_map(with)
}

fn run(store: &OpenStore, setting: Setting, seconds: u64) -> Status {
    let mut scenario = Scenario::parse("[cluster]\ntables = 3\npartitions = 4").unwrap();
    scenario.store.format = setting.format;
    scenario.store.layout = setting.layout;
    scenario.store.snapshot_every = SNAPSHOT_EVERY;
    let given = SettingsFile::parse(&scenario.to_toml().unwrap(), Origin::File, &[])
        .unwrap()
        .settings;
    let plan = SimulationStart::plan(
        &*store.store,
        &given,
        &StartOptions::default(),
        &SystemEnvironment,
    )
    .unwrap();
    let started = SimulatedCluster::start(plan, &*store.store, &SystemEnvironment);
    let recovered = started.unwrap().unwrap();
    let view = Arc::new(View::new(store.store.clone(), Status::default()));
    let run_for = Some(Duration::from_secs(seconds));
    let mut event_loop =
        EventLoop::new(recovered, store.clone(), view.clone(), Speed::Max, run_for).unwrap();
    let (_keep, commands) = mpsc::channel();
    event_loop.run(&commands).unwrap();
    view.status()
}

fn leases(store: &OpenStore) -> Vec<Lease> {
    let state = records::read(&*store.store, None).unwrap().unwrap();
    state.delta_log.batch().owned_leases().collect()
}

fn memory() -> OpenStore {
    OpenStore::new(Arc::new(MemoryStore::new()))
}

/// The formats of the batches that were written after a revision.
fn written_formats(store: &OpenStore, after: u64) -> Vec<String> {
    let rows = sizes::read(&*store.store, ClusterTime::ZERO, None, None).unwrap();
    rows.into_iter()
        .filter(|row| row.revision > after)
        .map(|row| row.format)
        .collect()
}

#[test]
fn store_migrates_between_all_formats_and_layouts() {
    let mut pairs = 0;
    for from in settings() {
        for to in settings() {
            pairs += 1;
            let store = memory();
            run(&store, from, 18);
            let before = leases(&store);
            let revision = store.store.revision().unwrap();
            let status = run(&store, to, 31);
            assert_eq!(
                (status.accepted, status.expired),
                (12, 0),
                "{from:?} to {to:?}"
            );
            let after = leases(&store);
            assert_eq!(before.len(), 12);
            for (old, new) in before.iter().zip(&after) {
                assert_eq!((old.start, old.holder_id), (new.start, new.holder_id));
                assert!(old.expiration < new.expiration);
            }

            // The first batch has the new format and layout.
            let snapshot = store.store.get(records::BATCH_KEY, None).unwrap().unwrap();
            let format = decode_batch(&snapshot).unwrap().format;
            assert_eq!(format, to.format, "{from:?} to {to:?}");
            let deltas = store.store.range(&Range::prefix(DELTA_PREFIX)).unwrap();
            let formats = written_formats(&store, revision);
            let needs_snapshot = from.format != to.format || to.layout == Layout::Full;
            assert!(
                !needs_snapshot || formats[0] == to.format.name(),
                "{formats:?}"
            );
            match to.layout {
                Layout::Full => {
                    assert!(deltas.is_empty() && formats.iter().all(|format| format != "delta"));
                }
                Layout::Delta => {
                    assert!(
                        formats.iter().any(|format| format == "delta"),
                        "{formats:?}"
                    );
                }
            }
            let report = verify(&*store.store, Duration::from_millis(500)).unwrap();
            assert_eq!(report.damage, [], "{from:?} to {to:?}");
        }
    }
    assert_eq!(pairs, settings().count().pow(2));
}

//! Simulates the crash of a node, and prints for how long partitions were not served.
//!
//! Simulating 90 seconds of the cluster takes less than a second. All random choices follow from
//! the scenario's seed, so the result is the same on every machine.
//!
//! Run it with `cargo run --example failure`.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use leasehold::{MemoryStore, MetricsCollector, Scenario, Simulation};

/// One of five nodes crashes after a minute. docs/SCENARIOS.md describes all settings and
/// operations.
const SCENARIO: &str = r#"
[cluster]
nodes = 5
tables = 100
partitions = 10

[[operation]]
at = "1m"
do = "crash-node"
node = "node1"
"#;

pub(crate) fn main() -> Result<(), Box<dyn Error>> {
    let store = Arc::new(MemoryStore::new());
    let mut simulation = Simulation::new(Scenario::parse(SCENARIO)?, store)?;

    let mut collector = MetricsCollector::default();
    let mut printed = None;
    for second in 1..=90 {
        simulation.run_for(Duration::from_secs(1), &mut collector)?;
        let unserved = simulation.cluster().unserved_count();
        if printed != Some(unserved) {
            println!("{second:>2} s: {unserved} partitions are not served");
            printed = Some(unserved);
        }
    }

    let outages = collector.finish(simulation.cluster()).unserved;
    let seconds = |time: Option<Duration>| time.unwrap_or_default().as_secs_f64();
    println!(
        "{} partitions were not served, for {:.1} to {:.1} s",
        outages.count(),
        seconds(outages.min()),
        seconds(outages.max())
    );
    Ok(())
}

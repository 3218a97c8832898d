//! Drives a placement driver by hand through the life of a lease. The driver is a state machine without clock and I/O:
//! this program passes it the time and all inputs, and carries out its outputs.
//!
//! `cargo run --no-default-features --example lease`

use std::error::Error;

use leasehold::{
    Assignment, ClockReadings, DriverInput, DriverOutput, GrantDecision, GroupId, Incarnation,
    LeaseGranted, LeaseGrantedResponse, MemoryStore, NodeId, PlacementDriver, ReaderVersion,
    Topology, execute_request, read_leases,
};

/// Time at which the program begins, milliseconds since the Unix epoch.
const START: u64 = 1_700_000_000_000;

/// Passes an input to the driver, and carries out its outputs. `time` is in milliseconds since [`START`].
fn step(driver: &mut PlacementDriver, store: &MemoryStore, time: u64, input: DriverInput) {
    let clocks = ClockReadings {
        physical: START + time,
        monotonic: time,
    };
    let mut outputs = Vec::new();
    driver.step(clocks, input, &mut outputs);
    for output in outputs {
        let reply = match output {
            DriverOutput::Store(id, request) => {
                let reply = execute_request(store, ReaderVersion::default(), request, None);
                DriverInput::Reply(id, reply)
            }
            DriverOutput::Offers(node, offers) => {
                let accept = |offer: LeaseGranted| {
                    println!("{time:>6} ms: offer of {}, accepted", offer.group);
                    LeaseGrantedResponse {
                        group: offer.group,
                        start: offer.start,
                        node,
                        decision: GrantDecision::Accepted,
                        sent: offer.sent,
                    }
                };
                DriverInput::Answers(offers.into_iter().map(accept).collect())
            }
            // Without an answer to Prepare, the next lease is offered like the first.
            DriverOutput::Prepare(..) | DriverOutput::StopAnswer(..) | DriverOutput::Event(_) => {
                continue;
            }
        };
        step(driver, store, time, reply);
    }
}

pub(crate) fn main() -> Result<(), Box<dyn Error>> {
    let (mut driver, store) = (PlacementDriver::default(), MemoryStore::new());
    let group: GroupId = "table/1/0".parse()?;
    let [node1, node2] = [1, 2].map(|number| Incarnation {
        name: format!("node{number}").into(),
        id: NodeId::from_halves(0, number),
    });
    let replicas = Assignment::stable([node1.name.clone(), node2.name.clone()]);
    for input in [
        DriverInput::Assignments(vec![(group, Some(replicas))]),
        DriverInput::Topology(Topology::new([node1, node2.clone()])),
        DriverInput::Start,
    ] {
        step(&mut driver, &store, 0, input);
    }

    let mut printed = None;
    for time in (500..=15_000).step_by(500) {
        if time == 6_000 {
            println!("{time:>6} ms: node1 leaves the cluster");
            let topology = Topology::new([node2.clone()]);
            step(&mut driver, &store, time, DriverInput::Topology(topology));
        }
        step(&mut driver, &store, time, DriverInput::Tick);
        let stored = read_leases(&store, None)?.and_then(|stored| stored.lease(group));
        if let Some((_, lease)) = stored.as_ref().filter(|_| stored != printed) {
            let until = lease.expiration.physical() - START;
            println!("{time:>6} ms: {} until {until} ms", lease.holder_name);
        }
        printed = stored;
    }
    Ok(())
}

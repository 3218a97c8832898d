//! The batches of the sweep. The generated ones have about 25,000 leases, and differ from the first
//! in a few features.

use leasehold_format::LeaseBatch;
use leasehold_format::codec::samples::Sample;
use leasehold_format::model::shape::{Logicals, Shape, Starts};

const DAY: u64 = 86_400_000;

/// Each batch with its name.
pub fn batches() -> Vec<(&'static str, LeaseBatch)> {
    let generated = shapes()
        .into_iter()
        .map(|(name, shape)| (name, shape.generate()));
    let month: Sample = "month".parse().unwrap();
    generated
        .chain([(month.name(), month.batch().unwrap())])
        .collect()
}

/// The name and the shape of each generated batch.
#[rustfmt::skip]
fn shapes() -> Vec<(&'static str, Shape)> {
    let plain = Shape::PLAIN;
    let logicals = |start_logicals| Shape { start_logicals, ..plain };
    let counter = |step, max| Logicals::Counter { step, max };
    let expirations = |own_expirations, expiration_logicals| Shape { own_expirations, expiration_logicals, ..plain };
    let scattered = Shape { starts: Starts::Independent, age: 50_000, ..plain };
    let mixed = Shape { moved: 20, own_expirations: 10, offers: 5, candidates: 5, ..plain };
    vec![
        ("plain", plain),
        ("logical parts: all 1", logicals(Logicals::Constant(1))),
        ("logical parts: counter to 200", logicals(counter(1, 200))),
        ("logical parts: counter to 3,000", logicals(counter(1, 3000))),
        ("logical parts: steps of 3", logicals(counter(3, u16::MAX))),
        ("logical parts: steps of 1 or 2", logicals(Logicals::RandomSteps(2))),
        ("logical parts: counter per table", logicals(Logicals::PerTable)),
        ("logical parts: counter per holder", logicals(Logicals::PerHolder)),
        ("logical parts: counter per ms", Shape { starts: Starts::InOrder(100), ..logicals(Logicals::PerMillisecond) }),
        ("logical parts: random to 200", logicals(Logicals::Random(200))),
        ("logical parts: random to 3,000", logicals(Logicals::Random(3000))),
        ("logical parts: random to 65,535", logicals(Logicals::Random(u16::MAX))),
        ("like Ignite", Shape::IGNITE),
        ("like Ignite, 12 nodes", Shape { nodes: 12, ..Shape::IGNITE }),
        ("like Ignite, 200 nodes", Shape { nodes: 200, ..Shape::IGNITE }),
        ("own expirations: 5 %", expirations(5, Logicals::Constant(0))),
        ("own expirations: 40 %", expirations(40, Logicals::Constant(0))),
        ("own expirations: all", expirations(100, Logicals::Constant(0))),
        ("own expirations: all, with a counter", expirations(100, counter(1, 3000))),
        ("offers: 30 %", Shape { offers: 30, ..plain }),
        ("offers: all", Shape { offers: 100, ..plain }),
        ("candidates: 50 %", Shape { candidates: 50, ..plain }),
        ("candidates: 50 %, 12 nodes", Shape { candidates: 50, nodes: 12, ..plain }),
        ("candidates: 50 %, 200 nodes", Shape { candidates: 50, nodes: 200, ..plain }),
        ("gaps: 5 %", Shape { gaps: 5, ..plain }),
        ("gaps: 50 %", Shape { gaps: 50, tables: 2000, ..plain }),
        ("tables of 1 partition", Shape { tables: 25_000, partitions: 1, ..plain }),
        ("starts: 3 years old", Shape { age: 1100 * DAY, ..logicals(counter(1, 3000)) }),
        ("starts: 20 % moved", Shape { moved: 20, ..plain }),
        ("starts: scattered over 50 s", scattered),
        ("starts: scattered over 10 days", Shape { age: 10 * DAY, ..scattered }),
        ("10 ids of each node", Shape { ids_per_node: 10, ..plain }),
        ("200 nodes", Shape { nodes: 200, ..plain }),
        ("1,000 nodes", Shape { nodes: 1000, ..plain }),
        ("1,000 nodes, starts by holder", Shape { nodes: 1000, starts: Starts::ByHolder, ..plain }),
        ("1,000 nodes, scattered starts", Shape { nodes: 1000, ..scattered }),
        ("moves, offers and candidates", mixed),
        ("moves, offers and candidates, 1,000 nodes", Shape { nodes: 1000, ..mixed }),
    ]
}

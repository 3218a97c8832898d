//! The contract on etcd. All cases share one server, and each has its own prefix.

use leasehold_metastorage::store::Op;
use leasehold_stores::etcd::EtcdStore;
use leasehold_test_util::TIMEOUT;
use leasehold_test_util::etcd::Etcd;
use proptest::prelude::*;

use super::model::{Model, Step, execute_and_compare, step};
use super::relative_revisions::RelativeRevisions;
use super::{bytes, run};

/// Permits requests with the largest value of the contract.
const LARGE_REQUESTS: &str = "--max-request-bytes=100000000";

/// etcd gives up a request after 5 s and twice its election timeout. On a busy machine, it needs
/// more than the usual 6 s for the largest value.
const SLOW_REQUESTS: &str = "--election-timeout=20000";

/// Opens an empty store. A write to another prefix comes first, so that revision 0 of the case is
/// not a revision that an earlier case has compacted.
fn open_empty(etcd: &Etcd, prefix: &str) -> RelativeRevisions<EtcdStore> {
    let begin = run(&etcd.open("others"), vec![Op::Put(bytes("a"), bytes("1"))]).revision;
    let store = etcd.open(prefix);
    RelativeRevisions { store, begin }
}

#[test]
#[ignore = "needs etcd"]
fn etcd_store_fulfils_the_contract() {
    let etcd = Etcd::start(&[LARGE_REQUESTS, SLOW_REQUESTS]);
    for (name, case) in super::CASES {
        println!("{name}");
        case(&open_empty(&etcd, name));
    }
}

/// Reopening discards the recent writes that the store keeps for its watches. Results must not
/// change.
#[test]
#[ignore = "needs etcd"]
fn etcd_store_matches_the_model() {
    let etcd = Etcd::start(&[]);
    let number = std::cell::Cell::new(0);
    let cases = ProptestConfig {
        cases: 8,
        ..ProptestConfig::default()
    };
    proptest!(cases, |(steps in prop::collection::vec(step(), 1..60))| {
        number.set(number.get() + 1);
        let prefix = format!("model/{}", number.get());
        let mut model = Model::new();
        let mut store = open_empty(&etcd, &prefix);
        for step in &steps {
            if matches!(step, Step::Reopen) {
                store.store = etcd.open(&prefix);
            }
            execute_and_compare(&mut model, &store, step, TIMEOUT);
        }
    });
}

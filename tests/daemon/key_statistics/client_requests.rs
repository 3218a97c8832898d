//! Requests of simulated clients are forwarded to node processes. The queue of a slow node is limited.

use std::sync::Arc;
use std::time::{Duration, Instant};

use leasehold::daemon::node::statistics::ServeResult;
use leasehold::daemon::node_client::NodeDirectory;
use leasehold::daemon::node_client::requests::RequestQueue;
use leasehold::daemon::tls::Tls;
use leasehold::daemon::view::{Status, View};
use leasehold::exchange::stats::TrafficCounts;
use leasehold::metastorage::memory::MemoryStore;
use leasehold::model::lease::Request;

use crate::key_statistics::polling::peer;
use crate::key_statistics::test_node::TestNode;

fn requests(count: usize) -> Vec<Request> {
    let request = Request {
        group: "table/7/3".parse().unwrap(),
        key: b"user42".to_vec(),
        cost: 4,
    };
    vec![request; count]
}

async fn wait_for_count(view: &View, result: &'static str, expected: u64) {
    let counted = &view.metrics().client_requests;
    let start = Instant::now();
    loop {
        let count = counted.get_or_create(&[("result", result)]).get();
        if count >= expected {
            return;
        }
        assert!(
            start.elapsed() < Duration::from_secs(30),
            "{result}: {count} of {expected}"
        );
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_node_does_not_delay_requests_to_other_nodes() {
    let view = Arc::new(View::new(Arc::new(MemoryStore::new()), Status::default()));
    let mut queue = RequestQueue::new(NodeDirectory::new(Arc::clone(&view), None, &Tls::default()));
    let [mut fast, slow] = [
        TestNode::start(1, true).await,
        TestNode::start(2, true).await,
    ];
    let peers = [&fast, &slow].map(peer);
    view.set_exchange(peers.into(), TrafficCounts::default());

    // The slow node never replies.
    for _ in 0..20 {
        queue.enqueue(slow.incarnation.name.clone(), requests(10));
    }
    // One batch waits for its reply and eight are queued.
    wait_for_count(&view, "dropped", 110).await;
    queue.enqueue(fast.incarnation.name.clone(), requests(5_000));
    let mut received = 0;
    while received < 5_000 {
        let batch = fast.handle.next().await.unwrap();
        assert_eq!(batch.requests[0], requests(1)[0]);
        received += batch.requests.len();
        let served = ServeResult {
            served: batch.requests.len() as u64 - 1,
            unserved: 1,
        };
        batch.reply.send(served).unwrap();
    }
    wait_for_count(&view, "unserved", 2).await;
    wait_for_count(&view, "served", 4_998).await;
}

//! Key statistics with a driver and nodes as processes.

use leasehold_daemon::server::api::NodeWindows;
use leasehold_test_util::eventually;
use serde_json::{Value, json};

use crate::support::processes::{Instance, Node};

fn get(url: &str) -> Option<Value> {
    ureq::get(url).call().ok()?.body_mut().read_json().ok()
}

#[test]
fn driver_shows_the_key_statistics_of_a_node() {
    let instance = Instance::start(&[]);
    let nodes = ["node1", "node2", "node3"].map(|name| Node::start(&instance, name, &[]));
    instance.until_held();
    let peers = get(&format!("{}/v1/peers", instance.url)).unwrap();
    let lease = get(&format!("{}/v1/leases/table/1/0", instance.url)).unwrap();
    let holder = lease["lease"]["holder_name"].as_str().unwrap();
    let mut peers = peers["peers"].as_array().unwrap().iter();
    let peer = peers.find(|peer| peer["name"] == holder).unwrap();
    let address = peer["address"].as_str().unwrap();

    let mut requests: Vec<_> = (0..100)
        .map(|key| json!({"group": "table/1/0", "key": format!("user{key}"), "cost": 3}))
        .collect();
    requests.push(json!({"group": "zone/1/0", "key": "é"}));
    let response = ureq::post(format!("http://{address}/v1/requests")).send_json(requests);
    let served: Value = response.unwrap().body_mut().read_json().unwrap();
    assert_eq!(
        served,
        json!({"served": 100, "unserved": 1, "refused": [100]})
    );

    let url = format!("{}/v1/nodes/{holder}/key-statistics", instance.url);
    let statistics = eventually("the driver has the statistics", || {
        let windows = get(&url).and_then(|body| serde_json::from_value::<NodeWindows>(body).ok());
        let served = windows.filter(|windows| {
            windows
                .windows
                .windows
                .iter()
                .any(|window| window.cost == 300)
        });
        served.ok_or_else(|| nodes[0].lines().join("\n"))
    });
    let window = &statistics.windows.windows[0];
    let snapshot = get(&format!("{url}/{}", window.window)).unwrap();
    assert!(snapshot.to_string().contains("table/1"), "{snapshot}");
}

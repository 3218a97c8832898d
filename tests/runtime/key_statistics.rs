//! Key statistics with a driver and nodes as processes.

use leasehold_daemon::server::api::NodeWindows;
use leasehold_test_util::eventually;
use serde_json::{Value, json};

use crate::support::processes::{Instance, Node};

fn get(url: &str) -> Option<Value> {
    ureq::get(url).call().ok()?.body_mut().read_json().ok()
}

/// Reports 100 requests to the holder of their partition, and one for a group that does not exist.
/// Returns the holder's name. Fails if the node does not serve the partition yet.
fn report_requests(instance: &Instance) -> Result<String, String> {
    let lease = get(&format!("{}/v1/leases/table/1/0", instance.url)).ok_or("no lease")?;
    let holder = lease["lease"]["holder_name"].as_str().ok_or("no holder")?;
    let peers = instance.get("/v1/peers");
    let mut peers = peers["peers"].as_array().unwrap().iter();
    let peer = peers.find(|peer| peer["name"] == holder).unwrap();
    let address = peer["address"].as_str().unwrap();

    let mut requests: Vec<_> = (0..100)
        .map(|key| json!({"group": "table/1/0", "key": format!("user{key}"), "cost": 3}))
        .collect();
    requests.push(json!({"group": "zone/1/0", "key": "é"}));
    let response = ureq::post(format!("http://{address}/v1/requests")).send_json(requests);
    let served: Value = response.unwrap().body_mut().read_json().unwrap();
    if served == json!({"served": 100, "unserved": 1, "refused": [100]}) {
        Ok(holder.to_owned())
    } else {
        Err(served.to_string())
    }
}

#[test]
fn driver_shows_the_key_statistics_of_a_node() {
    // A stall of the machine ends none of these leases, and disconnects no node.
    let instance = Instance::start(&["--lease-interval", "60s", "--detection", "60s"]);
    let nodes = ["node1", "node2", "node3"].map(|name| Node::start(&instance, name, &[]));
    instance.until_held();
    let holder = eventually("the holder serves", || report_requests(&instance));

    let url = format!("{}/v1/nodes/{holder}/key-statistics", instance.url);
    let window = eventually("the driver has the statistics", || {
        let node = get(&url).and_then(|body| serde_json::from_value::<NodeWindows>(body).ok());
        let mut windows = node.into_iter().flat_map(|node| node.windows.windows);
        let served = windows.find(|window| window.cost == 300);
        served.ok_or_else(|| nodes[0].lines().join("\n"))
    });
    let snapshot = get(&format!("{url}/{}", window.window)).unwrap();
    assert!(snapshot.to_string().contains("table/1"), "{snapshot}");
}

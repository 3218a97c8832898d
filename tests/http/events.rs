//! `GET /v1/events`: the event stream.

use std::io::{BufRead, BufReader, Read};
use std::net::TcpStream;
use std::time::Duration;

use leasehold_daemon::live_event::{LeaseInfo, LiveEvent};
use leasehold_format::model::ids::{GroupId, NodeId};
use serde_json::Value;

use crate::client::open;
use crate::support::server::serve_simulation;

fn open_events(url: &str) -> BufReader<TcpStream> {
    let (head, stream) = open(url, "/v1/events", "localhost");
    assert!(head.contains("text/event-stream"), "{head}");
    // The stream has released its connection slot.
    assert!(head.contains("connection: close"), "{head}");
    stream
}

/// The next value of a field.
fn next_field(stream: &mut impl BufRead, name: &str) -> String {
    loop {
        let mut line = String::new();
        assert_ne!(stream.read_line(&mut line).unwrap(), 0, "no `{name}`");
        if let Some(value) = line.strip_prefix(&format!("{name}: ")) {
            return value.trim_end().to_owned();
        }
    }
}

#[test]
fn events_are_streamed_until_the_server_shuts_down() {
    let mut server = serve_simulation(180);
    let mut stream = open_events(&server.url);
    let group: GroupId = "table/7/3".parse().unwrap();
    let update = server.view.leases().unwrap();
    let lease = update.batch.lease(update.batch.get(group).unwrap());
    server.view.publish(LiveEvent::Elected(LeaseInfo {
        revision: 7,
        time: 1_774_000_000_000,
        lease,
    }));
    server.view.publish(LiveEvent::NodeUp {
        time: 1_774_000_000_001,
        name: "node9".into(),
        id: NodeId::from_halves(1, 2),
    });
    assert_eq!(next_field(&mut stream, "event"), "elected");
    let data: Value = serde_json::from_str(&next_field(&mut stream, "data")).unwrap();
    assert_eq!(data["event"], "elected");
    assert_eq!(data["lease"]["group"]["object_id"], 7);
    assert_eq!(next_field(&mut stream, "id"), "1");
    assert_eq!(next_field(&mut stream, "event"), "node-up");
    assert_eq!(next_field(&mut stream, "id"), "2");

    // The server would wait 3 s for a stream that does not end.
    server.stop_within(Duration::from_secs(2));
    stream.read_to_string(&mut String::new()).unwrap();
}

#[test]
fn slow_client_gets_the_number_of_missed_events() {
    let server = serve_simulation(60);
    let mut stream = open_events(&server.url);
    // More events than the server queues. They are published faster than it can send them.
    let published = 400_000;
    for time in 0..published {
        server.view.publish(LiveEvent::NodeDown {
            time,
            name: "node1".into(),
        });
    }
    let (mut lost, mut id) = (0, 0);
    while id < published {
        let event = next_field(&mut stream, "event");
        let data: Value = serde_json::from_str(&next_field(&mut stream, "data")).unwrap();
        id = next_field(&mut stream, "id").parse().unwrap();
        match &*event {
            "lagged" => lost += data["lost"].as_u64().unwrap(),
            _ => assert_eq!(data["time"], id - 1, "ids count missed events too"),
        }
    }
    assert!(lost > 0);
}

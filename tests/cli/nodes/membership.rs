//! `leasehold nodes`: lists, drains, resumes, adds and removes node processes.

use crate::queries::{failure, json, run, text};
use crate::support::processes::{Instance, Node};

#[test]
fn nodes_are_drained_resumed_removed_and_added_again() {
    let instance =
        Instance::start_stall_tolerant(&["--nodes", "2", "--replicas", "2", "--detection", "1m"]);
    let nodes =
        |arguments: &[&str]| run(&[&["nodes"], arguments, &["--url", &instance.url]].concat());
    assert!(text(&nodes(&[])).starts_with("No node has connected yet"));
    let _a = Node::start(&instance, "a", &[]);
    let mut b = Node::start(&instance, "b/1", &[]);
    instance.until("the shares are even", |status| {
        status.nodes.len() == 2 && status.nodes.iter().all(|node| node.leases == 20)
    });
    assert!(text(&nodes(&[])).contains("b/1   up     member          20   1.00"));

    assert_eq!(
        text(&nodes(&["drain", "b/1"])),
        "b/1 is drained: it holds no lease\n"
    );
    let kept = failure(&nodes(&["drain", "a"]), 1);
    assert!(
        kept.contains("keeps 40 leases") && kept.contains("table/1/0, "),
        "{kept}"
    );
    let refused = failure(&nodes(&["remove", "a"]), 1);
    assert!(
        refused.contains("40 partitions would have no replica"),
        "{refused}"
    );
    assert!(failure(&nodes(&["drain", "c"]), 1).contains("there is no node `c`"));
    text(&nodes(&["resume", "a"]));
    assert_eq!(
        json(&nodes(&["resume", "b/1", "--json"]))["nodes"][1]["leases"],
        20
    );

    assert_eq!(text(&nodes(&["remove", "b/1"])), "b/1 is removed\n");
    let (code, log) = b.wait();
    assert!(
        code == Some(0) && log.contains("was removed from the cluster"),
        "{log}"
    );
    let (code, log) = Node::start(&instance, "b/1", &[]).wait();
    assert!(
        code == Some(1) && log.contains("`leasehold nodes add b/1`"),
        "{log}"
    );
    assert!(failure(&nodes(&["remove", "a"]), 1).contains("a is the last node"));
    let waiting = failure(&nodes(&["add", "b/1", "--timeout", "300ms"]), 1);
    assert!(waiting.contains("not complete after 300ms"), "{waiting}");
    let _b = Node::start(&instance, "b/1", &[]);
    assert!(text(&nodes(&["add", "b/1"])).starts_with("b/1 is a member, and holds"));
    // A removal is no failure, after which it would wait for a minute.
    instance.until("it has its share again", |status| {
        status.nodes.iter().all(|node| node.leases == 20)
    });
}

#[test]
fn node_that_has_crashed_is_listed_with_the_time_until_it_gets_leases() {
    let instance = Instance::start_stall_tolerant(&["--nodes", "2", "--replicas", "2"]);
    let nodes = |arguments: &[&str]| run(&[&["nodes", "--url", &instance.url], arguments].concat());
    let _a = Node::start(&instance, "a", &[]);
    let b = Node::start(&instance, "b", &[]);
    instance.until("the shares are even", |status| {
        status.nodes.len() == 2 && status.nodes.iter().all(|node| node.leases == 20)
    });
    drop(b);
    instance.until("a has all leases", |status| status.nodes[0].leases == 40);
    let _b = Node::start(&instance, "b", &[]);
    instance.until("b is back", |status| {
        status.nodes[1].trusted_in_ms.is_some()
    });
    for arguments in [&[][..], &["resume", "b"]] {
        let output = text(&nodes(arguments));
        assert!(
            output.contains("b was unavailable recently: leases move to it in "),
            "{output}"
        );
    }
    assert!(failure(&nodes(&["drain", "a", "--data", "other"]), 2).contains("only one of them"));
}

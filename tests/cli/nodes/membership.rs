//! `leasehold nodes`: lists, drains, resumes, adds and removes node processes.

use crate::support::command::leasehold;
use crate::support::processes::{Instance, Node};

/// Starts a driver for two nodes, which keep their leases if the machine stalls for 5 s. With
/// longer leases, the tests would wait too long for each move.
fn start_driver(detection: &str) -> Instance {
    let flags = format!("--nodes 2 --replicas 2 --lease-interval 12s --detection {detection}");
    Instance::start(&flags.split(' ').collect::<Vec<_>>())
}

#[test]
fn nodes_are_drained_resumed_removed_and_added_again() {
    let instance = start_driver("1m");
    let nodes = |arguments: &[&str]| {
        leasehold(
            ".",
            &[&["nodes"], arguments, &["--url", &instance.url]].concat(),
        )
    };
    assert!(
        nodes(&[])
            .quiet_stdout()
            .starts_with("No node has connected yet")
    );
    let _a = Node::start(&instance, "a", &[]);
    let mut b = Node::start(&instance, "b/1", &[]);
    instance.until("the shares are even", |status| {
        status.nodes.len() == 2 && status.nodes.iter().all(|node| node.leases == 20)
    });
    assert!(
        nodes(&[])
            .quiet_stdout()
            .contains("b/1   up     member          20   1.00")
    );

    assert_eq!(
        nodes(&["drain", "b/1"]).quiet_stdout(),
        "b/1 is drained: it holds no lease\n"
    );
    let kept = nodes(&["drain", "a"]).expect_code(1).stderr;
    assert!(
        kept.contains("keeps 40 leases") && kept.contains("table/1/0, "),
        "{kept}"
    );
    let refused = nodes(&["remove", "a"]).expect_code(1).stderr;
    assert!(
        refused.contains("no other node could take the leases of a"),
        "{refused}"
    );
    assert!(
        nodes(&["drain", "c"])
            .expect_code(1)
            .stderr
            .contains("there is no node `c`")
    );
    nodes(&["resume", "a"]).quiet_stdout();
    assert_eq!(
        nodes(&["resume", "b/1", "--json"]).quiet_json()["nodes"][1]["leases"],
        20
    );

    assert_eq!(nodes(&["remove", "b/1"]).quiet_stdout(), "b/1 is removed\n");
    let (code, log) = b.wait();
    assert!(
        code == 0 && log.contains("was removed from the cluster"),
        "{log}"
    );
    let (code, log) = Node::start(&instance, "b/1", &[]).wait();
    assert!(
        code == 1 && log.contains("`leasehold nodes add b/1`"),
        "{log}"
    );
    assert!(
        nodes(&["remove", "a"])
            .expect_code(1)
            .stderr
            .contains("a is the last node")
    );
    let waiting = nodes(&["add", "b/1", "--timeout", "300ms"])
        .expect_code(1)
        .stderr;
    assert!(waiting.contains("not complete after 300ms"), "{waiting}");
    let _b = Node::start(&instance, "b/1", &[]);
    assert!(
        nodes(&["add", "b/1"])
            .quiet_stdout()
            .starts_with("b/1 is a member, and holds")
    );
    // A removal is no failure, after which it would wait for a minute.
    instance.until("it has its share again", |status| {
        status.nodes.iter().all(|node| node.leases == 20)
    });
}

#[test]
fn node_that_has_crashed_is_listed_with_the_time_until_it_gets_leases() {
    let instance = start_driver("10s");
    let nodes = |arguments: &[&str]| {
        leasehold(
            ".",
            &[&["nodes", "--url", &instance.url], arguments].concat(),
        )
    };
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
        let output = nodes(arguments).quiet_stdout();
        assert!(
            output.contains("b was unavailable recently: leases move to it in "),
            "{output}"
        );
    }
    assert!(
        nodes(&["drain", "a", "--data", "other"])
            .expect_code(2)
            .stderr
            .contains("only one of them")
    );
}

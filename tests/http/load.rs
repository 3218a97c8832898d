//! `/v1/hot`, and the metrics of the load.

use serde_json::{Value, json};

use crate::client::{assert_errors, call, get};
use crate::schema::Description;
use crate::support::load;
use crate::support::server::serve_simulation;

#[test]
fn response_is_empty_without_requests() {
    let server = serve_simulation(60);
    let response = get(&server.url, "/v1/hot");
    assert_eq!(response["window"], Value::Null);
    assert_eq!(response["tables"], json!([]));
    let metrics = call(&server.url, "GET", "/metrics", "").body;
    assert!(!metrics.contains("leasehold_node_load"), "{metrics}");
    assert!(metrics.contains("\nleasehold_requests_unserved_total 0\n"));
}

#[test]
fn nodes_and_tables_have_their_cost() {
    let server = serve_simulation(180);
    load::show(&server.view);
    let response = get(&server.url, "/v1/hot");
    let window = &response["window"];
    let duration = window["end"].as_u64().unwrap() - window["begin"].as_u64().unwrap();
    assert_eq!(duration, 10_000);
    assert_eq!(response["cost"], load::COST);
    let [busy, idle, silent] = &response["nodes"].as_array().unwrap()[..] else {
        panic!("{response}");
    };
    assert_eq!(
        (&busy["cost"], &busy["age_ms"]),
        (&json!(700), &json!(4_000))
    );
    assert_eq!(busy["times_average"], 700.0 / 450.0);
    assert_eq!((&idle["cost"], &idle["error"]), (&json!(200), &Value::Null));
    // The last report of this node is outdated.
    assert_eq!(
        (&silent["cost"], &silent["age_ms"]),
        (&Value::Null, &json!(90_000))
    );
    assert!(silent["error"].is_string());

    let tables = response["tables"].as_array().unwrap();
    let names: Vec<_> = tables.iter().map(|table| &table["table"]).collect();
    assert_eq!(names, ["table/7", "zone/1"]);
    let partitions = &tables[0]["partitions"];
    assert_eq!(partitions[0]["partition"], 3);
    assert_eq!(partitions[0]["exceeds_node"], true, "600 of 450");
    assert_eq!(partitions[1]["exceeds_node"], false);
    assert!(partitions[0]["holder"].is_string());
    let keys = &tables[0]["keys"];
    assert_eq!(keys["hot"][0]["key"], "hot\\x00000");
    assert_eq!(keys["unsplittable"], json!([keys["hot"][0]]));

    let limited = get(&server.url, "/v1/hot?top=1&parts=2");
    assert_eq!(limited["tables"].as_array().unwrap().len(), 1);
    let description = Description(get(&server.url, "/openapi.json"));
    let schema = json!({"$ref": "#/components/schemas/HotTables"});
    assert_eq!(description.check(&schema, &response), Ok(()));
}

#[test]
fn table_is_split_around_its_hottest_key() {
    let server = serve_simulation(60);
    load::show(&server.view);
    let response = get(&server.url, "/v1/hot/table/7?parts=4");
    let keys = &response["table"]["keys"];
    let boundaries = keys["boundaries"].as_array().unwrap().iter();
    let boundaries: Vec<_> = boundaries.map(|boundary| &boundary["key"]).collect();
    // One part before the hottest key, one for the key, and two after it.
    assert_eq!(boundaries, ["hot\\x00000", "hot\\x00000\\x00", "k075"]);
    let evenness = keys["evenness"].as_f64().unwrap();
    assert!((evenness - 4.0 * 600.0 / 850.0).abs() < 1e-9, "{evenness}");
    assert_eq!(get(&server.url, "/v1/hot/zone/1")["table"]["cost"], 50);
}

#[test]
fn invalid_parameters_are_errors() {
    let server = serve_simulation(60);
    assert_errors(
        &server.url,
        &[
            ("/v1/hot?top=0", 400, "top: "),
            ("/v1/hot?parts=many", 400, "parts: "),
            ("/v1/hot?last=3", 400, "unknown field `last`"),
            ("/v1/hot/table/7?top=3", 400, "unknown field `top`"),
            ("/v1/hot/index/7", 400, "`index/7`"),
            ("/v1/hot/table/x", 400, "`table/x`"),
            ("/v1/hot/table/99", 404, "table/99 does not exist"),
        ],
    );
}

#[test]
fn metrics_contain_the_load_of_each_node() {
    let server = serve_simulation(60);
    load::show(&server.view);
    let metrics = call(&server.url, "GET", "/metrics", "").body;
    for line in [
        r#"leasehold_node_load{node="node1"} 700.0"#,
        r#"leasehold_node_load_to_average{node="node1"} 1.5555555555555556"#,
        r#"leasehold_node_load_age_seconds{node="node3"} 90.0"#,
    ] {
        let line = format!("\n{line}\n");
        assert!(metrics.contains(&line), "{line} in {metrics}");
    }
    assert!(!metrics.contains(r#"leasehold_node_load{node="node3"}"#));
}

#[test]
fn average_load_counts_only_the_nodes_that_can_take_leases() {
    let server = serve_simulation(60);
    load::show(&server.view);
    server
        .view
        .update_status(|status| status.nodes[1].can_take_leases = false);
    let metrics = call(&server.url, "GET", "/metrics", "").body;
    // node1 has 700 of the 900, and would have to take it all.
    let line = r#"leasehold_node_load_to_average{node="node1"} 0.77"#;
    assert!(metrics.contains(line), "{metrics}");
}

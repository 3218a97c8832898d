//! Compares `/openapi.json` with the routes and their real responses.

use std::collections::BTreeSet;
use std::io::BufRead;

use leasehold_scenario::Action;
use leasehold_test_util::{eventually, wait_until};
use serde_json::{Value, json};

use crate::client::{Response, call, get, open};
use crate::schema::Description;
use crate::support::live::Live;
use crate::support::processes::{Instance, Node};

const METHODS: [&str; 5] = ["get", "post", "put", "patch", "delete"];

/// A path with a value for each parameter.
fn fill_parameters(path: &str) -> String {
    let values = [
        ("{file}", "index.html"),
        ("{revision}", "latest"),
        ("{kind}", "table"),
        ("{object}", "1"),
        ("{partition}", "0"),
        ("{id}", "3"),
        ("{number}", "1"),
        ("{node}", "node1"),
        ("{window}", "latest"),
    ];
    values.iter().fold(path.to_owned(), |path, (name, value)| {
        path.replace(name, value)
    })
}

#[test]
fn exactly_the_existing_methods_are_described() {
    let live = Live::start("[cluster]\ntables = 3\npartitions = 4");
    let document = get(&live.server.url, "/openapi.json");
    assert_eq!(document["info"]["version"], env!("CARGO_PKG_VERSION"));
    for (path, methods) in document["paths"].as_object().unwrap() {
        for method in METHODS {
            // This response does not end.
            if path == "/v1/events" && method == "get" {
                continue;
            }
            // The body is invalid, so that nothing changes.
            let response = call(&live.server.url, method, &fill_parameters(path), "{");
            let is_described = methods.get(method).is_some();
            assert_eq!(
                response.status != 405,
                is_described,
                "{method} {path}: {response:?}"
            );
        }
    }
}

#[test]
fn all_actions_that_the_server_accepts_are_described() {
    let document = include_str!("../../src/daemon/src/server/openapi.json");
    let document: Value = serde_json::from_str(document).unwrap();
    let body = &document["components"]["requestBodies"]["Operation"]["content"];
    let action = &body["application/json"]["schema"]["properties"]["do"];
    let described = action["enum"].as_array().unwrap().iter();
    let described: BTreeSet<_> = described.map(|name| name.as_str().unwrap()).collect();
    let accepted = Action::ALL
        .iter()
        .filter(|action| !action.needs_simulated_store());
    assert_eq!(described, accepted.map(|action| action.name()).collect());
}

#[test]
fn responses_match_their_schemas() {
    let live = Live::start(
        "[cluster]\ntables = 3\npartitions = 4\n[load]\nrequests = 100\n\
         [[operation]]\nat = '2s'\ndo = 'stall-store'\nfor = '6s'",
    );
    live.until(
        "an outage has ended, and all nodes have reported their load",
        |view| {
            view.status().outages > 0
                && view.status().elapsed_ms > 20_000
                && view.loads().len() == 3
        },
    );
    let url = &live.server.url;
    let description = Description(get(url, "/openapi.json"));
    let bodies = [
        (
            "/v1/operations",
            json!({"do": "slow-node", "node": "node1", "delay": "1ms", "for": "1s"}),
        ),
        (
            "/v1/store",
            json!({"format": "compact-v2", "layout": "full"}),
        ),
        (
            "/v1/leases/{kind}/{object}/{partition}/stop",
            json!({"candidate": "node2"}),
        ),
    ];
    let mut checked = 0;
    for (path, methods) in description.0["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            // The event stream does not end. The other route is for other processes.
            if ["/v1/events", "/v1/exchange/connect"].contains(&&**path) {
                continue;
            }
            let body = bodies.iter().find(|(known, _)| known == path);
            if let Some((_, body)) = body {
                let request = description.resolve(&operation["requestBody"]);
                let content = &request["content"]["application/json"];
                description.check(&content["schema"], body).unwrap();
            }
            let body = body.map_or(String::new(), |(_, body)| body.to_string());
            let target = match (&**method, &**path) {
                ("put", "/v1/nodes/{node}") => "/v1/nodes/node4".to_owned(),
                ("delete", "/v1/nodes/{node}") => "/v1/nodes/node3".to_owned(),
                // The lease may be moving.
                _ if path.starts_with("/v1/primary") => fill_parameters(path) + "?wait=30s",
                _ => fill_parameters(path),
            };
            let response = call(url, method, &target, &body);
            let described = operation["responses"].get(response.status.to_string());
            let described = described.unwrap_or_else(|| panic!("{method} {path}: {response:?}"));
            let contents = &description.resolve(described)["content"];
            let media_type = response.content_type.split(';').next().unwrap();
            let content = contents.get(media_type).or(contents.get("*/*"));
            let content = content.unwrap_or_else(|| panic!("{method} {path}: {media_type}"));
            let values = match media_type {
                "application/json" => vec![response.body.as_str()],
                "application/x-ndjson" => response.body.lines().collect(),
                _ => continue,
            };
            for value in values {
                let value: Value = serde_json::from_str(value).unwrap();
                let result = description.check(&content["schema"], &value);
                assert_eq!(result, Ok(()), "{method} {path}");
                checked += 1;
            }
        }
    }
    assert!(checked > 20, "{checked}");
    // The check itself can fail.
    let schema = json!({"$ref": "#/components/schemas/Status"});
    let mut status = get(url, "/v1/status");
    assert_eq!(description.check(&schema, &status), Ok(()));
    status["pid"] = json!("x");
    assert!(description.check(&schema, &status).is_err());
}

/// Minimum and maximum of an integer.
fn limits(schema: &Value) -> Option<[i128; 2]> {
    let limit = |name: &str| {
        let limit = &schema[name];
        let number = limit.as_i64().map(i128::from);
        number.or(limit.as_u64().map(i128::from))
    };
    let is_integer = schema["type"] == "integer";
    is_integer.then(|| ["minimum", "maximum"].map(|name| limit(name).unwrap()))
}

#[test]
fn integer_parameters_have_exactly_the_described_limits() {
    let live = Live::start("[cluster]\ntables = 3\npartitions = 4");
    let description = Description(get(&live.server.url, "/openapi.json"));
    let mut checked = 0;
    for (path, methods) in description.0["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            for parameter in operation["parameters"].as_array().into_iter().flatten() {
                let parameter = description.resolve(parameter);
                let Some([min, max]) = limits(&parameter["schema"]) else {
                    continue;
                };
                let name = parameter["name"].as_str().unwrap();
                for number in [min - 1, min, max, max + 1] {
                    let path = match parameter["in"].as_str().unwrap() {
                        "path" => {
                            let path = path.replace(&format!("{{{name}}}"), &number.to_string());
                            fill_parameters(&path)
                        }
                        _ => format!("{}?{name}={number}", fill_parameters(path)),
                    };
                    let response = call(&live.server.url, method, &path, "");
                    let is_valid = (min..=max).contains(&number);
                    assert_eq!(
                        response.status != 400,
                        is_valid,
                        "{method} {path}: {response:?}"
                    );
                    checked += 1;
                }
            }
        }
    }
    assert!(checked > 60, "{checked}");
}

/// Sends a request to a node, and repeats it if the node's own request to the driver has timed out.
/// That takes a stall of only 1 s.
fn call_until_available(url: &str, path: &str) -> Response {
    eventually("the driver answers in time", || {
        let response = call(url, "GET", path, "");
        if response.status == 503 && response.body.contains("no answer within") {
            Err(response.body)
        } else {
            Ok(response)
        }
    })
}

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn a_node_describes_its_routes_and_gives_tokens_routes_and_events() {
    // The token must stay the same, so the lease must outlast any stall of the machine.
    let flags = "--tables 1 --partitions 1 --nodes 1 --lease-interval 60s --detection 60s";
    let driver = Instance::start(&flags.split(' ').collect::<Vec<_>>());
    let node = Node::start(&driver, "a", &["--advertise", "a:80"]);
    let url = &node.url();
    wait_until("the node serves", || {
        call(url, "GET", "/v1/leases/table/1/0", "").status == 200
    });
    let description = Description(get(url, "/openapi.json"));
    for reference in description.0.to_string().split("\"$ref\":\"").skip(1) {
        description.resolve(&json!({"$ref": reference.split('"').next()}));
    }
    let checked = |path: &str| {
        let response = &description.0["paths"][path]["get"]["responses"]["200"];
        let answer = call_until_available(url, &fill_parameters(path));
        assert_eq!(
            (answer.status, &*answer.content_type),
            (200, "application/json"),
            "{answer:?}"
        );
        let value: Value = serde_json::from_str(&answer.body).unwrap();
        assert_eq!(
            description.check(&response["content"]["application/json"]["schema"], &value),
            Ok(())
        );
        value
    };
    let start = &checked("/v1/leases")["leases"][0]["start"];
    let token = (start["physical"].as_u64().unwrap() << 16 | start["logical"].as_u64().unwrap())
        .to_string();
    let lease = checked("/v1/leases/{kind}/{object}/{partition}");
    assert_eq!(lease["token"], token);
    assert!(lease["remaining_ms"].as_u64().unwrap() <= 60_000);
    assert_eq!(
        checked("/v1/route/{kind}/{object}/{partition}"),
        json!({"node": "a", "address": "a:80"})
    );
    for path in ["/v1/leases/table/2/0", "/v1/route/table/2/0"] {
        assert_eq!(call_until_available(url, path).status, 404);
    }

    let lines = open(url, "/v1/events", "localhost").1.lines();
    let mut events = lines.filter_map(|line| {
        serde_json::from_str::<Value>(line.unwrap().strip_prefix("data: ")?).ok()
    });
    let event =
        |name| Some(json!({"event": name, "leases": [{"group": "table/1/0", "token": token}]}));
    assert_eq!(events.next(), event("acquired"));
    node.signal("TERM");
    assert_eq!(events.next(), event("ending"));
}

/// Adds each part of a document that has a default value or examples to `found`.
fn find_schemas_with_values<'a>(part: &'a Value, found: &mut Vec<&'a Value>) {
    if part.get("default").is_some() || part["examples"].is_array() {
        found.push(part);
    }
    let fields = part
        .as_object()
        .into_iter()
        .flat_map(|fields| fields.values());
    for inner in fields.chain(part.as_array().into_iter().flatten()) {
        find_schemas_with_values(inner, found);
    }
}

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn defaults_and_examples_match_their_schemas() {
    let driver = Instance::start(&[]);
    let node = Node::start(&driver, "a", &[]);
    for url in [&driver.url, &node.url()] {
        let description = Description(get(url, "/openapi.json"));
        // Without a relative server, a client would leave out the path of a proxy.
        assert_eq!(description.0["servers"][0]["url"], ".");
        let mut schemas = Vec::new();
        find_schemas_with_values(&description.0, &mut schemas);
        assert!(!schemas.is_empty());
        for schema in schemas {
            let examples = schema["examples"].as_array().into_iter().flatten();
            for value in examples.chain(schema.get("default")) {
                assert_eq!(description.check(schema, value), Ok(()), "{schema}");
            }
        }
    }
}

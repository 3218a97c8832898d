//! The routes, parameters, bodies and schemas in the `/openapi.json` of a driver and of a node.

use serde_json::{Map, Value};

use super::names::Names;
use crate::support::processes::{Instance, Node};

/// The names in one OpenAPI document.
fn names_in(document: &Value) -> Names {
    let mut names = Names::default();
    for (path, methods) in entries(&document["paths"]) {
        for (method, operation) in entries(methods) {
            let route = format!("{} {path}", method.to_uppercase());
            add_operation(&mut names, document, &route, operation);
        }
    }
    for (name, schema) in entries(&document["components"]["schemas"]) {
        add_schema(&mut names, &format!("schema {name}"), schema);
    }
    names
}

fn add_operation(names: &mut Names, document: &Value, route: &str, operation: &Value) {
    names.add(route);
    for parameter in items(&operation["parameters"]) {
        let parameter = resolve(document, parameter);
        let name = format!(
            "{route} {} {}",
            parameter["in"].as_str().unwrap(),
            parameter["name"].as_str().unwrap()
        );
        add_schema(names, &name, &parameter["schema"]);
        if parameter["required"] != true {
            names.add_typed(&name, "absent");
        }
    }
    let request = resolve(document, &operation["requestBody"]);
    add_message(names, &format!("{route} request"), request);
    for (status, response) in entries(&operation["responses"]) {
        let response = resolve(document, response);
        names.add(&format!("{route} {status}"));
        add_message(names, &format!("{route} {status}"), response);
    }
}

/// Adds the headers and the bodies of a request or a response.
fn add_message(names: &mut Names, name: &str, message: &Value) {
    for (header, value) in entries(&message["headers"]) {
        add_schema(names, &format!("{name} header {header}"), &value["schema"]);
    }
    for (media_type, body) in entries(&message["content"]) {
        add_schema(names, &format!("{name} ({media_type})"), &body["schema"]);
    }
}

/// Adds the types of a schema, its enumerated values and its fields. The type of a reference is the
/// name of the schema that it refers to.
fn add_schema(names: &mut Names, name: &str, schema: &Value) {
    names.add(name);
    if let Some(reference) = schema["$ref"].as_str() {
        names.add_typed(name, reference.rsplit('/').next().unwrap());
    }
    let types = items(&schema["type"]).chain([&schema["type"]]);
    for type_name in types.filter_map(Value::as_str) {
        names.add_typed(name, type_name);
    }
    for value in items(&schema["enum"]).chain(schema.get("const")) {
        names.add(&format!("{name} = {value}"));
    }
    for (key, field) in entries(&schema["properties"]) {
        let field_name = format!("{name}.{key}");
        add_schema(names, &field_name, field);
        if !items(&schema["required"]).any(|required| required == key) {
            names.add_typed(&field_name, "absent");
        }
    }
    for (keyword, suffix) in [("items", "[]"), ("additionalProperties", ".*")] {
        if schema[keyword].is_object() {
            add_schema(names, &format!("{name}{suffix}"), &schema[keyword]);
        }
    }
    for keyword in ["oneOf", "anyOf", "allOf"] {
        for variant in items(&schema[keyword]) {
            // The variants of an event have fields of their own, and a constant field as their tag.
            let mut fields = entries(&variant["properties"]);
            match fields.find_map(|(_, field)| field["const"].as_str()) {
                Some(tag) => add_schema(names, &format!("{name}({tag})"), variant),
                None => add_schema(names, name, variant),
            }
        }
    }
}

/// The object that `value` refers to, or `value` itself if it is not a reference.
fn resolve<'a>(document: &'a Value, value: &'a Value) -> &'a Value {
    match value["$ref"].as_str() {
        Some(reference) => document.pointer(&reference[1..]).unwrap(),
        None => value,
    }
}

/// The fields of an object. A missing object has none.
fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flat_map(Map::iter)
}

/// The items of an array. A missing array has none.
fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

#[test]
fn http_api_of_a_driver_is_kept() {
    let document = Instance::start(&[]).get("/openapi.json");
    names_in(&document).assert_keeps_snapshot("http-driver.txt");
}

#[test]
fn http_api_of_a_node_is_kept() {
    let driver = Instance::start(&[]);
    let node = Node::start(&driver, "node1", &[]);
    let response = ureq::get(format!("{}/openapi.json", node.url())).call();
    let document = response.unwrap().body_mut().read_json().unwrap();
    names_in(&document).assert_keeps_snapshot("http-node.txt");
}

//! Turns a JSON document into the paths and types of its fields.

use serde_json::{Value, json};

use super::names::Names;

/// Fields that are null or not, depending on the number of samples or on the load of the machine.
/// Each entry has the start of the path, its end, and the type that a null counts as.
const NULL_BY_CHANCE: &[(&str, &str, &str)] = &[
    ("check ", ".p99", "integer"),
    ("compare ", ".p99", "number"),
    ("compare ", ".machine_was_busy", "boolean"),
];

/// The fields of `nodes` that exist only for a while. The snapshot of the HTTP API has them.
const ABSENT_BY_CHANCE: &[&str] = &["kept", "lease_wait", "trusted_in_ms"];

/// Adds the fields of a document that `command` has printed, such as `sizes --json .rows[].time`.
/// A null adds only the name of its field, because it does not show the type.
pub fn add_fields(names: &mut Names, command: &str, document: &Value) {
    add_value(names, &format!("{command} "), document);
}

fn add_value(names: &mut Names, path: &str, value: &Value) {
    let name = path.trim_end();
    match value {
        Value::Null => match type_of_chance_null(name) {
            Some(type_name) => names.add_typed(name, type_name),
            None => names.add(name),
        },
        Value::Bool(_) => names.add_typed(name, "boolean"),
        Value::Number(number) if number.is_f64() => names.add_typed(name, "number"),
        Value::Number(_) => names.add_typed(name, "integer"),
        Value::String(_) => names.add_typed(name, "string"),
        Value::Array(items) => {
            names.add_typed(name, "array");
            for item in items {
                add_value(names, &format!("{path}[]"), item);
            }
        }
        Value::Object(fields) => {
            names.add_typed(name, "object");
            for (key, field) in fields {
                if !(path.starts_with("nodes ") && ABSENT_BY_CHANCE.contains(&key.as_str())) {
                    add_value(names, &format!("{path}.{key}"), field);
                }
            }
        }
    }
}

fn type_of_chance_null(path: &str) -> Option<&'static str> {
    let mut fields = NULL_BY_CHANCE.iter();
    let field = fields.find(|(start, end, _)| path.starts_with(start) && path.ends_with(end));
    field.map(|(_, _, type_name)| *type_name)
}

#[test]
fn fields_of_all_items_are_merged() {
    let document = json!({"rows": [{"a": null, "b": null, "p99": null}, {"a": 1, "c": 1.0}]});
    let mut names = Names::default();
    add_fields(&mut names, "compare", &document);
    assert_eq!(
        names.to_string(),
        "compare: object\n\
         compare .rows: array\n\
         compare .rows[]: object\n\
         compare .rows[].a: integer\n\
         compare .rows[].b\n\
         compare .rows[].c: number\n\
         compare .rows[].p99: number\n"
    );
}

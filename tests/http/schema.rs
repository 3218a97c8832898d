//! Validates values against the schemas of `openapi.json`.

use jsonschema::Draft;
use serde_json::{Value, json};

/// An OpenAPI document.
pub struct Description(pub Value);

impl Description {
    /// The target of a `$ref`, or the value itself.
    pub fn resolve<'a>(&'a self, value: &'a Value) -> &'a Value {
        match value["$ref"].as_str() {
            Some(path) => {
                let target = self.0.pointer(path.trim_start_matches('#'));
                target.unwrap_or_else(|| panic!("no {path}"))
            }
            None => value,
        }
    }

    /// Checks a value against a schema, which may refer to the components of the document.
    pub fn check(&self, schema: &Value, value: &Value) -> Result<(), String> {
        let components = &self.0["components"];
        check_vocabulary(schema)?;
        for component in components["schemas"].as_object().unwrap().values() {
            check_vocabulary(component)?;
        }
        let validator = jsonschema::options()
            .with_draft(Draft::Draft202012)
            .should_validate_formats(true)
            .build(&json!({"allOf": [schema], "components": components}))
            .map_err(|error| format!("invalid schema: {error}"))?;
        validator
            .validate(value)
            .map_err(|error| format!("{}: {error}", error.instance_path()))?;
        // JSON Schema counts `1.0` as an integer, but a client with typed fields can't read it as
        // one.
        validator
            .validate(&with_fractions(value))
            .map_err(|error| format!("{}: an integer has a decimal point", error.instance_path()))
    }
}

/// Replaces each number that has a decimal point by 0.5.
fn with_fractions(value: &Value) -> Value {
    match value {
        Value::Number(number) if number.is_f64() => json!(0.5),
        Value::Array(items) => items.iter().map(with_fractions).collect(),
        Value::Object(fields) => fields
            .iter()
            .map(|(name, field)| (name, with_fractions(field)))
            .collect(),
        other => other.clone(),
    }
}

/// Refuses unknown keywords and formats. JSON Schema ignores them, so a misspelled one would check
/// nothing.
fn check_vocabulary(schema: &Value) -> Result<(), String> {
    if schema.is_boolean() {
        return Ok(());
    }
    for keyword in schema.as_object().ok_or("a schema is an object")?.keys() {
        let is_annotation = ["title", "description", "examples", "default"].contains(&&**keyword);
        if !is_annotation && !Draft::Draft202012.is_known_keyword(keyword) {
            return Err(format!("unknown keyword {keyword}"));
        }
    }
    if let Some(format) = schema["format"].as_str() {
        let is_integer = format.starts_with("int") || format.starts_with("uint");
        if !is_integer && !["uuid", "binary", "double"].contains(&format) {
            return Err(format!("unknown format {format}"));
        }
    }
    Draft::Draft202012
        .subresources_of(schema)
        .try_for_each(check_vocabulary)
}

#[test]
fn invalid_values_and_misspelled_schemas_are_refused() {
    let node = json!({
        "properties": {"name": {"pattern": "^node"}, "id": {"format": "uuid"}},
        "additionalProperties": false,
    });
    let description = Description(json!({"components": {"schemas": {"Node": node}}}));
    let node = json!({"$ref": "#/components/schemas/Node"});
    assert_eq!(description.check(&node, &json!({"name": "node1"})), Ok(()));
    for value in [json!({"name": "a"}), json!({"id": "1"}), json!({"age": 1})] {
        assert!(description.check(&node, &value).is_err(), "{value}");
    }
    assert!(
        description
            .check(&json!({"type": "integer"}), &json!(1.0))
            .is_err()
    );
    for schema in [
        json!({"oneOf": [{"minimum": 0}, {"maximum": 2}]}),
        json!({"items": {"minimun": 0}}),
        json!({"format": "uid"}),
        Value::Null,
    ] {
        assert!(description.check(&schema, &json!(1)).is_err(), "{schema}");
    }
}

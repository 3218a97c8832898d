//! The types of `/openapi.json`, the description of a server in OpenAPI 3.1.
//!
//! It comes from the routes, and from the types of parameters, bodies and responses with their
//! documentation. `openapi.json` contains the rest: general information, path parameters, errors,
//! and operations of scenarios. `tests/http/openapi.rs` checks the complete document.

use std::collections::BTreeMap;

use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::server::api::Problem;

/// The whole description. A `Value` in it is copied from `openapi.json`.
#[derive(Serialize, Deserialize)]
pub(crate) struct Document {
    pub components: Components,
    pub info: Info,
    openapi: String,
    /// The operations by path and method.
    #[serde(skip_deserializing)]
    pub paths: BTreeMap<&'static str, BTreeMap<String, Operation>>,
    servers: Value,
    pub tags: Vec<Value>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Info {
    pub description: String,
    license: Value,
    pub title: String,
    #[serde(skip_deserializing)]
    version: &'static str,
}

/// The parts to which operations refer by name.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Components {
    pub parameters: Map<String, Value>,
    pub request_bodies: Map<String, Value>,
    pub responses: Map<String, Value>,
    #[serde(skip_deserializing)]
    schemas: Map<String, Value>,
    security_schemes: Value,
}

/// The description of one method of a route.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Operation {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<&'static str>,
    pub operation_id: &'static str,
    pub parameters: Vec<Parameter>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_body: Option<Body>,
    /// The responses by status, such as `200` or `4XX`.
    pub responses: BTreeMap<String, Body>,
    /// The ways to get access, of which a client needs one. Empty if it needs none.
    pub security: Vec<Security>,
    pub summary: &'static str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<&'static str>,
    /// Functions that add the schemas of the JSON responses to the document.
    #[serde(skip)]
    pub schemas: Vec<fn(&mut SchemaGenerator) -> Schema>,
}

/// A credential, with the name of the role that it must give.
#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Security {
    Token([&'static str; 1]),
    Certificate([&'static str; 1]),
}

#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum Parameter {
    Shared(Reference),
    Inline {
        description: Option<Value>,
        #[serde(rename = "in")]
        location: &'static str,
        name: String,
        schema: Value,
    },
}

/// The description of a request body or of a response.
#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum Body {
    Shared(Reference),
    Inline {
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        content: BTreeMap<&'static str, MediaType>,
        #[serde(skip_serializing_if = "Option::is_none")]
        description: Option<&'static str>,
    },
}

#[derive(Serialize)]
pub(crate) struct MediaType {
    #[serde(skip_serializing_if = "Option::is_none")]
    schema: Option<Value>,
}

/// A reference to one of the [`Components`].
#[derive(Serialize)]
pub(crate) struct Reference {
    #[serde(rename = "$ref")]
    pub target: String,
}

impl Reference {
    pub(crate) fn to(kind: &str, name: &str) -> Self {
        let target = format!("#/components/{kind}/{name}");
        Self { target }
    }
}

impl Body {
    /// A body that has the same schema in each of these media types.
    pub(crate) fn new(
        description: Option<&'static str>,
        types: &[&'static str],
        schema: Option<Schema>,
    ) -> Self {
        let content = types.iter().map(|name| {
            let schema = schema.clone().map(Schema::to_value);
            (*name, MediaType { schema })
        });
        Self::Inline {
            content: content.collect(),
            description,
        }
    }

    /// A body that `openapi.json` describes.
    pub(crate) fn shared(kind: &str, name: &str) -> Self {
        Self::Shared(Reference::to(kind, name))
    }
}

impl Document {
    pub(crate) fn new(paths: BTreeMap<&'static str, BTreeMap<String, Operation>>) -> Self {
        #[expect(clippy::expect_used, reason = "the text is part of the program")]
        let mut document: Self =
            serde_json::from_str(include_str!("openapi.json")).expect("openapi.json is valid");
        let mut generator = generator(SchemaSettings::draft2020_12().for_serialize());
        // No route names `Problem`, but the error responses in `openapi.json` refer to its schema.
        generator.subschema_for::<Problem>();
        for operation in paths.values().flat_map(BTreeMap::values) {
            for generate in &operation.schemas {
                generate(&mut generator);
            }
        }
        document.components.schemas = generator.take_definitions(true);
        document.info.version = env!("CARGO_PKG_VERSION");
        document.paths = paths;
        document
    }

    #[expect(clippy::expect_used, reason = "all keys are strings")]
    pub(crate) fn to_json(&self) -> String {
        serde_json::to_string(self).expect("the document is JSON")
    }
}

/// A query parameter for each field of `T`.
pub(crate) fn query_parameters<T: JsonSchema>() -> Vec<Parameter> {
    let mut parameters = Vec::new();
    let mut schema = request_schema::<T>().to_value();
    let fields = schema["properties"].as_object_mut().map(std::mem::take);
    for (name, mut schema) in fields.unwrap_or_default() {
        // schemars gives an `Option` two types, the second of which is null. A query parameter
        // can only be absent, so keep just the first type.
        if let Some(kind) = schema["type"].get(0).cloned() {
            schema["type"] = kind;
        }
        let fields = schema.as_object_mut();
        let description = fields.and_then(|fields| fields.remove("description"));
        parameters.push(Parameter::Inline {
            description,
            location: "query",
            name,
            schema,
        });
    }
    parameters
}

/// The schema of query parameters or of a body, without references.
pub(crate) fn request_schema<T: JsonSchema>() -> Schema {
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.inline_subschemas = true;
        settings.meta_schema = None;
    });
    generator(settings).into_root_schema_for::<T>()
}

fn generator(settings: SchemaSettings) -> SchemaGenerator {
    let settings =
        settings.with(|settings| settings.definitions_path = "/components/schemas".into());
    settings
        .with_transform(RecursiveTransform(complete))
        .into_generator()
}

/// Adds the limits that schemars omits: objects have no other fields, and 64-bit numbers have a
/// maximum. Removes the default null of absent values, and all but the first paragraph of the
/// documentation.
fn complete(schema: &mut Schema) {
    if let Some(Value::String(text)) = schema.get_mut("description") {
        let paragraph = text.split("\n\n").next().unwrap_or_default();
        *text = paragraph.replace('\n', " ");
    }
    if schema.get("properties").is_some() {
        schema.insert("additionalProperties".to_owned(), false.into());
    }
    if schema.get("default").is_some_and(Value::is_null) {
        schema.remove("default");
    }
    let format = schema.get("format").and_then(Value::as_str);
    if matches!(format, Some("uint" | "uint64")) && schema.get("maximum").is_none() {
        schema.insert("maximum".to_owned(), u64::MAX.into());
    }
}

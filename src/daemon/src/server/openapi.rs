//! `/openapi.json`: the description of all routes.
//!
//! It comes from the route table, and from the types of parameters, bodies and responses with their
//! documentation. `openapi.json` contains the rest: general information, path parameters, errors,
//! and operations of scenarios.

use axum::handler::Handler;
use axum::routing::{self, MethodRouter};
use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Value, json};

use crate::server::api::Problem;
use crate::server::app::App;
use crate::server::roles::AccessRole;

/// The parts of the document that belong to no single route. `tests/http/openapi.rs` checks the
/// complete document.
const BASE: &str = include_str!("openapi.json");

/// One method of a route: its handler and its description.
pub(crate) struct RouteMethod<S = App> {
    pub path: &'static str,
    pub handler: MethodRouter<S>,
    method: &'static str,
    description: Value,
    parameters: Vec<Value>,
    /// Functions that add the schemas of this method's JSON responses to the document.
    schemas: Vec<fn(&mut SchemaGenerator) -> Schema>,
}

impl<S: Clone + Send + Sync + 'static> RouteMethod<S> {
    pub(crate) fn get<T: 'static>(path: &'static str, handler: impl Handler<T, S>) -> Self {
        Self::new("get", path, routing::get(handler))
    }

    /// Begins the description of `method` on `path`. `handler` must accept only that HTTP method.
    pub(crate) fn new(method: &'static str, path: &'static str, handler: MethodRouter<S>) -> Self {
        let segments = path.split('/');
        let names = segments.filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
        let responses = json!({
            "4XX": reference("responses", "Problem"),
            "503": reference("responses", "Unavailable"),
        });
        Self {
            path,
            handler,
            method,
            description: json!({"responses": responses}),
            parameters: names.map(|name| reference("parameters", name)).collect(),
            schemas: Vec::new(),
        }
    }

    fn with(mut self, field: &str, value: Value) -> Self {
        self.description[field] = value;
        self
    }

    /// Sets the OpenAPI tag, which is the heading under which the method is listed.
    pub(crate) fn tag(self, tag: &str) -> Self {
        self.with("tags", json!([tag]))
    }

    /// Sets the method's `operationId` and its summary of one line.
    pub(crate) fn summary(self, id: &str, summary: &str) -> Self {
        self.with("operationId", id.into())
            .with("summary", summary.into())
    }

    /// Sets a longer description, which is shown in addition to the summary.
    pub(crate) fn details(self, details: &str) -> Self {
        self.with("description", details.into())
    }

    /// Describes each field of `T` as a query parameter.
    pub(crate) fn query<T: JsonSchema>(mut self) -> Self {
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
            self.parameters.push(json!({
                "name": name, "in": "query", "description": description, "schema": schema,
            }));
        }
        self
    }

    /// Describes the request body as optional JSON with the schema of `T`.
    pub(crate) fn body<T: JsonSchema>(self) -> Self {
        let content = json!({"application/json": {"schema": request_schema::<T>()}});
        self.request(json!({"content": content}))
    }

    /// Sets the description of the request body to a literal OpenAPI object.
    pub(crate) fn request(self, body: Value) -> Self {
        self.with("requestBody", body)
    }

    /// Describes the usual response: status 200, and JSON with the schema of `T`.
    pub(crate) fn returns<T: JsonSchema>(self) -> Self {
        self.json::<T>(200, "Success")
    }

    /// Describes a response with this status, and JSON with the schema of `T`.
    pub(crate) fn json<T: JsonSchema>(mut self, status: u16, description: &str) -> Self {
        self.schemas.push(SchemaGenerator::subschema_for::<T>);
        let schema = reference("schemas", &T::schema_name());
        let content = json!({"application/json": {"schema": schema}});
        self.response(
            status,
            json!({"description": description, "content": content}),
        )
    }

    /// Describes a response with status 200 in one of these media types, without a schema.
    pub(crate) fn media(self, description: &str, types: &[&str]) -> Self {
        let content: Value = types
            .iter()
            .map(|media_type| (*media_type, json!({"schema": {}})))
            .collect();
        self.response(200, json!({"description": description, "content": content}))
    }

    /// Sets the description of the response with this status to a literal OpenAPI object.
    pub(crate) fn response(mut self, status: u16, response: Value) -> Self {
        self.description["responses"][status.to_string()] = response;
        self
    }
}

/// A reference to a component of the document.
pub(crate) fn reference(kind: &str, name: &str) -> Value {
    json!({"$ref": format!("#/components/{kind}/{name}")})
}

/// The description of these methods in OpenAPI 3.1.
pub(crate) fn document<S>(methods: Vec<RouteMethod<S>>) -> Value {
    #[expect(clippy::expect_used, reason = "the text is part of the program")]
    let mut document: Value = serde_json::from_str(BASE).expect("openapi.json is valid JSON");
    document["info"]["version"] = env!("CARGO_PKG_VERSION").into();
    let mut generator = generator(SchemaSettings::draft2020_12().for_serialize());
    // No route names `Problem`, but the error responses in `BASE` refer to its schema.
    generator.subschema_for::<Problem>();
    for mut route in methods {
        for generate in route.schemas {
            generate(&mut generator);
        }
        if let Some(role) = AccessRole::required_for(&route.method.to_uppercase(), route.path) {
            route.description["security"] = match role {
                AccessRole::Anonymous => json!([]),
                role => json!([{"token": [role.name()]}, {"certificate": [role.name()]}]),
            };
        }
        route.description["parameters"] = route.parameters.into();
        document["paths"][route.path][route.method] = route.description;
    }
    for (name, schema) in generator.take_definitions(true) {
        document["components"]["schemas"][name] = schema;
    }
    document
}

/// The schema of query parameters or of a body, without references.
fn request_schema<T: JsonSchema>() -> Schema {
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

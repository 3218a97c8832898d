//! The declaration of a route. The router of a server, the roles that it checks and its
//! `/openapi.json` all come from one list of [`RouteMethod`]s.

use std::collections::BTreeMap;

use axum::Router;
use axum::handler::Handler;
use axum::http::Method;
use axum::routing::{self, MethodRouter};
use schemars::{JsonSchema, Schema, SchemaGenerator};

use crate::server::openapi::{self, Body, Document, Operation, Parameter, Reference, Security};
use crate::server::roles::{AccessRole, RouteRoles};

const JSON: &[&str] = &["application/json"];

/// One method of a route of a server with the state `S`.
pub(crate) struct RouteMethod<S> {
    method: Method,
    path: &'static str,
    /// The lowest role that may call it.
    role: AccessRole,
    handler: MethodRouter<S>,
    operation: Operation,
}

impl<S: Clone + Send + Sync + 'static> RouteMethod<S> {
    pub(crate) fn get<T: 'static>(
        path: &'static str,
        role: AccessRole,
        handler: impl Handler<T, S>,
    ) -> Self {
        Self::new(Method::GET, path, role, routing::get(handler))
    }

    pub(crate) fn post<T: 'static>(
        path: &'static str,
        role: AccessRole,
        handler: impl Handler<T, S>,
    ) -> Self {
        Self::new(Method::POST, path, role, routing::post(handler))
    }

    pub(crate) fn put<T: 'static>(
        path: &'static str,
        role: AccessRole,
        handler: impl Handler<T, S>,
    ) -> Self {
        Self::new(Method::PUT, path, role, routing::put(handler))
    }

    pub(crate) fn patch<T: 'static>(
        path: &'static str,
        role: AccessRole,
        handler: impl Handler<T, S>,
    ) -> Self {
        Self::new(Method::PATCH, path, role, routing::patch(handler))
    }

    pub(crate) fn delete<T: 'static>(
        path: &'static str,
        role: AccessRole,
        handler: impl Handler<T, S>,
    ) -> Self {
        Self::new(Method::DELETE, path, role, routing::delete(handler))
    }

    fn new(method: Method, path: &'static str, role: AccessRole, handler: MethodRouter<S>) -> Self {
        let segments = path.split('/');
        let names = segments.filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
        let parameters = names.map(|name| Parameter::Shared(Reference::to("parameters", name)));
        let operation = Operation {
            parameters: parameters.collect(),
            responses: BTreeMap::from([
                ("4XX".to_owned(), Body::shared("responses", "Problem")),
                ("503".to_owned(), Body::shared("responses", "Unavailable")),
            ]),
            security: match role {
                AccessRole::Anonymous => Vec::new(),
                _ => vec![
                    Security::Token([role.name()]),
                    Security::Certificate([role.name()]),
                ],
            },
            ..Operation::default()
        };
        Self {
            method,
            path,
            role,
            handler,
            operation,
        }
    }

    /// Sets the OpenAPI tag, which is the heading under which the method is listed.
    pub(crate) fn tag(mut self, tag: &'static str) -> Self {
        self.operation.tags = vec![tag];
        self
    }

    /// Sets the method's `operationId` and its summary of one line.
    pub(crate) fn summary(mut self, id: &'static str, summary: &'static str) -> Self {
        self.operation.operation_id = id;
        self.operation.summary = summary;
        self
    }

    /// Sets a longer description, which is shown in addition to the summary.
    pub(crate) fn details(mut self, details: &'static str) -> Self {
        self.operation.description = Some(details);
        self
    }

    /// Describes each field of `T` as a query parameter.
    pub(crate) fn query<T: JsonSchema>(mut self) -> Self {
        let parameters = openapi::query_parameters::<T>();
        self.operation.parameters.extend(parameters);
        self
    }

    /// Describes the request body as optional JSON with the schema of `T`.
    pub(crate) fn body<T: JsonSchema>(self) -> Self {
        self.request(Body::new(None, JSON, Some(openapi::request_schema::<T>())))
    }

    /// Describes the request body.
    pub(crate) fn request(mut self, body: Body) -> Self {
        self.operation.request_body = Some(body);
        self
    }

    /// Describes the usual response: status 200, and JSON with the schema of `T`.
    pub(crate) fn returns<T: JsonSchema>(self) -> Self {
        self.json::<T>(200, "Success")
    }

    /// Describes a response with this status, and JSON with the schema of `T`.
    pub(crate) fn json<T: JsonSchema>(mut self, status: u16, description: &'static str) -> Self {
        let generate = SchemaGenerator::subschema_for::<T>;
        self.operation.schemas.push(generate);
        let schema = Schema::new_ref(Reference::to("schemas", &T::schema_name()).target);
        self.response(status, Body::new(Some(description), JSON, Some(schema)))
    }

    /// Describes a response with status 200 in one of these media types, with any content.
    pub(crate) fn media(self, description: &'static str, types: &[&'static str]) -> Self {
        let any = Schema::default();
        self.response(200, Body::new(Some(description), types, Some(any)))
    }

    /// Describes the response with this status.
    pub(crate) fn response(mut self, status: u16, body: Body) -> Self {
        self.operation.responses.insert(status.to_string(), body);
        self
    }
}

/// The router of these methods, and the roles that the layers around it must check.
pub(crate) fn assemble<S: Clone + Send + Sync + 'static>(
    methods: Vec<RouteMethod<S>>,
) -> (Router<S>, RouteRoles) {
    let mut router = Router::new();
    let mut roles = RouteRoles::default();
    for route in methods {
        router = router.route(route.path, route.handler);
        roles.insert(route.method, route.path, route.role);
    }
    (router, roles)
}

/// The description of these methods for `/openapi.json`.
pub(crate) fn describe<S>(methods: Vec<RouteMethod<S>>) -> Document {
    let mut paths = BTreeMap::<_, BTreeMap<_, _>>::new();
    for route in methods {
        let operations = paths.entry(route.path).or_default();
        operations.insert(route.method.as_str().to_lowercase(), route.operation);
    }
    Document::new(paths)
}

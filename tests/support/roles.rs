//! Checks which routes a client may call.

use leasehold_embed::http_client::{BlockingHttpClient, HttpError};
use serde_json::{Value, json};

pub const ROLES: [&str; 4] = ["anonymous", "reader", "node", "admin"];

/// The status of a response, with 200 for each success and 0 for no response.
pub fn status(client: &BlockingHttpClient, method: &str, url: &str, path: &str) -> u16 {
    match client.request(
        method.to_uppercase().parse().unwrap(),
        &url.parse().unwrap(),
        path,
    ) {
        Ok(_) => 200,
        Err(HttpError::Refused(status, _) | HttpError::Status(status)) => status.as_u16(),
        Err(_) => 0,
    }
}

/// The policy, written independently of the server's table.
fn expected_role(method: &str, path: &str) -> &'static str {
    match (method, path) {
        ("get", "/" | "/page/{file}" | "/openapi.json" | "/healthz" | "/livez" | "/readyz") => {
            "anonymous"
        }
        (_, "/v1/exchange/connect" | "/v1/requests") => "node",
        ("get", path) if path != "/v1/backup" => "reader",
        _ => "admin",
    }
}

/// Calls each route of a server with a client that has this role.
pub fn assert_role_on_every_route(client: &BlockingHttpClient, role: &str, url: &str) {
    let document = client.get(&url.parse().unwrap(), "/openapi.json").unwrap();
    let document: Value = serde_json::from_reader(document).unwrap();
    let paths = document["paths"].as_object().unwrap();
    assert!(paths.contains_key("/metrics"));
    let rank = |role: &str| ROLES.iter().position(|other| *other == role).unwrap();
    for (path, methods) in paths {
        for (method, description) in methods.as_object().unwrap() {
            let required = expected_role(method, path);
            let security = match required {
                "anonymous" => json!([]),
                role => json!([{"token": [role]}, {"certificate": [role]}]),
            };
            assert_eq!(
                description["security"], security,
                "{method} {path}: see the declaration of the route"
            );
            let refusal = (rank(role) < rank(required)).then_some(if role == "anonymous" {
                401
            } else {
                403
            });
            for method in [method.as_str()]
                .into_iter()
                .chain((method == "get").then_some("head"))
            {
                let status = status(client, method, url, &path.replace(['{', '}'], ""));
                let refused = [0, 401, 403, 405].contains(&status).then_some(status);
                assert_eq!(refused, refusal, "{method} {path} as {role}");
            }
        }
    }
}

//! What the headers of a request say about where it comes from: a web page, a proxy or this
//! machine. [`auth`](super::auth) decides what follows from that.
//!
//! A proxy need not show any sign. By default, nginx adds no header, and it uses HTTP/1.0 only
//! before version 1.29.7. A request through a later nginx therefore looks like a direct one from
//! the user who runs nginx, so a server behind a proxy needs token files.

use std::net::IpAddr;

use axum::extract::Request;
use axum::http::header::{HOST, ORIGIN};
use axum::http::{HeaderMap, HeaderValue, Version};

/// The host that the client has asked a proxy for.
const FORWARDED_HOST: &str = "x-forwarded-host";

/// The headers that reverse proxies add to a request.
const PROXY_HEADERS: [&str; 6] = [
    "forwarded",
    "via",
    "x-forwarded-for",
    FORWARDED_HOST,
    "x-forwarded-proto",
    "x-real-ip",
];

/// The dashboard sends this header with each request.
const PAGE_HEADER: &str = "leasehold-page";

/// Whether a request shows signs of a reverse proxy: one of the [`PROXY_HEADERS`], or HTTP/1.0,
/// which today's direct clients don't use.
pub(super) fn is_forwarded(request: &Request) -> bool {
    let headers = request.headers();
    request.version() < Version::HTTP_11
        || PROXY_HEADERS.iter().any(|name| headers.contains_key(*name))
}

/// Whether a request comes from a page of this server, or not from a web page.
///
/// Set `may_have_any_name` only if the server is safe from DNS rebinding. A page then counts as our
/// own even if a proxy has replaced the host that the browser has sent.
pub(super) fn is_same_origin(headers: &HeaderMap, may_have_any_name: bool) -> bool {
    // A proxy does not change this header, and a page can't set it.
    if let Some(site) = headers.get("sec-fetch-site") {
        return site == "same-origin" || site == "none";
    }
    // Over plain HTTP, a browser sends `Sec-Fetch-Site` only to this machine. It still sends
    // `Origin` with each request that can change something. Other clients send neither header.
    let Some(origin) = headers.get(ORIGIN) else {
        return true;
    };
    let origin = origin.as_bytes();
    let Some(origin) = origin
        .strip_prefix(b"http://")
        .or_else(|| origin.strip_prefix(b"https://"))
    else {
        return false;
    };
    let is_origin = |host: &HeaderValue| host == origin;
    if headers.get(HOST).is_some_and(is_origin) {
        return true;
    }
    // A page of another origin can't send these two headers. Its browser would first ask for
    // permission with a CORS preflight request, which this server never grants.
    may_have_any_name
        && (headers.get(FORWARDED_HOST).is_some_and(is_origin) || headers.contains_key(PAGE_HEADER))
}

/// Whether the value of `Host` is `localhost` or an IP address, which DNS can't redirect.
pub(super) fn is_local(host: &HeaderValue) -> bool {
    let Ok(host) = host.to_str() else {
        return false;
    };
    if let Some(rest) = host.strip_prefix('[') {
        let address = rest.split_once(']').map(|(address, _)| address.parse());
        return matches!(address, Some(Ok(IpAddr::V6(_))));
    }
    let name = host.split_once(':').map_or(host, |(name, _)| name);
    name.parse::<IpAddr>().is_ok()
        || name.eq_ignore_ascii_case("localhost")
        || name.to_ascii_lowercase().ends_with(".localhost")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_localhost_and_ip_addresses_are_local() {
        for (host, local) in [
            ("localhost", true),
            ("LocalHost:7117", true),
            ("a.localhost:1", true),
            ("127.0.0.1:7117", true),
            ("[::1]:7117", true),
            ("example.org", false),
            ("localhost.example.org:80", false),
            ("127.0.0.1.example.org", false),
            ("[evil]", false),
            ("[::1", false),
            ("", false),
        ] {
            assert_eq!(is_local(&HeaderValue::from_static(host)), local, "{host}");
        }
    }
}

//! Serves the dashboard: `/`, and its scripts and styles under `/page/`. The files are in the
//! folder `page`, and are compiled into the program.

use axum::Extension;
use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use axum::response::IntoResponse;

use crate::server::extract::{ApiError, Path};
use crate::server::memory::Accounted;

/// Permits only files of this server, no inline scripts or styles, and no embedding in other pages.
const SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
                      connect-src 'self'; img-src 'self'; base-uri 'none'; form-action 'none'; \
                      frame-ancestors 'none'";

/// Names and contents of files in folders below `page`.
macro_rules! include_files {
    ($($folder:literal [$($name:literal)*])*) => {
        &[$($(($name, include_str!(concat!("page/", $folder, $name))),)*)*]
    };
}

const FILES: &[(&str, &str)] = include_files![
    "" [
        "address.js"
        "api.js"
        "bucket-charts.js"
        "chart-pointer.js"
        "chart-start.js"
        "chart.js"
        "cluster.js"
        "colours.js"
        "commands.js"
        "dom.js"
        "events.js"
        "exchange.js"
        "format.js"
        "formats.js"
        "headline.js"
        "history.js"
        "holder-chart.js"
        "holders.js"
        "icon.svg"
        "index.html"
        "load.js"
        "main.js"
        "map-layout.js"
        "map.js"
        "margin-chart.js"
        "margin-verdict.js"
        "node-series.js"
        "nodes.js"
        "outages.js"
        "panels.css"
        "partitions.js"
        "peak-dialog.js"
        "peak-marks.js"
        "peaks.js"
        "range.js"
        "recent-outages.js"
        "redraw.js"
        "selection.js"
        "settings.js"
        "staleness.js"
        "status.js"
        "store-form.js"
        "stream.js"
        "style.css"
        "terms.js"
        "theme.js"
        "time-series.js"
        "timeline.js"
        "token.js"
    ]
    "vendor/" ["uPlot.iife.min.js" "uPlot.min.css" "uPlot.LICENSE"]
];

/// The content of a file of the dashboard. The page of `check --html` includes the chart library
/// from here.
pub fn content_of(name: &str) -> Option<&'static str> {
    let (_, content) = FILES.iter().find(|(known, _)| *known == name)?;
    Some(content)
}

/// `GET /`
pub(crate) async fn index() -> Result<impl IntoResponse, ApiError> {
    file("index.html")
}

/// `GET /page/{file}`
pub(crate) async fn asset(Path(name): Path<String>) -> Result<impl IntoResponse, ApiError> {
    file(&name)
}

fn file(name: &str) -> Result<impl IntoResponse + use<>, ApiError> {
    let content =
        content_of(name).ok_or_else(|| ApiError::not_found("the page has no such file"))?;
    let content_type = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    let headers = [
        (CONTENT_TYPE, content_type),
        (CONTENT_SECURITY_POLICY, SECURITY_POLICY),
        // The browser must not reuse cached files, because another release has other files under
        // the same names.
        (CACHE_CONTROL, "no-cache"),
    ];
    Ok((Extension(Accounted), headers, content))
}

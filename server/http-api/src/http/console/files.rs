//! The files of `server/console/web`, which are part of the program.

use bytes::Bytes;
use http::{Method, StatusCode};

use crate::http::{Body, PLAIN, Reply, error, typed};

macro_rules! files {
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_bytes!(concat!("../../../../console/web/", $name)))),*]
    };
}

const FILES: &[(&str, &[u8])] = files![
    "index.html",
    "icon.svg",
    "style.css",
    "main.js",
    "api.js",
    "dom.js",
    "format.js",
    "widgets.js",
    "pages/cluster.js",
    "pages/charts.js",
    "pages/keys.js",
    "pages/treemap.js",
    "pages/watch.js",
    "pages/key.js",
    "pages/text.js",
    "pages/load.js",
    "freshness.js",
    "pages/health.js",
    "pages/users.js",
    "vendor/uPlot.iife.min.js",
    "vendor/uPlot.min.css",
    "vendor/d3-hierarchy.min.js",
    "vendor/diff.min.js",
    "vendor/LICENSES.txt"
];

/// Answers the request for a file, by its path below `/ui/`.
pub(super) fn answer(name: &str, method: &Method) -> Reply {
    let name = if name.is_empty() { "index.html" } else { name };
    let kind = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => PLAIN,
    };
    match FILES.iter().find(|(known, _)| *known == name) {
        None => error(StatusCode::NOT_FOUND, "404 page not found"),
        Some((_, content)) if [Method::GET, Method::HEAD].contains(method) => {
            typed(StatusCode::OK, kind, String::new())
                .map(|_| Body::whole(Bytes::from_static(content)))
        }
        Some(_) => error(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed"),
    }
}

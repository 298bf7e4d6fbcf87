//! The files of the web page. They load nothing from other origins, and insert all data as text:
//! Trusted Types without a policy make the browser reject any attempt to parse a string as markup.

pub const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; connect-src \
                          'self'; img-src data:; base-uri 'none'; form-action 'none'; \
                          frame-ancestors 'none'; require-trusted-types-for 'script'; \
                          trusted-types 'none'";

pub const HTML: &str = include_str!("page/index.html");

macro_rules! files {
    ($($name:literal,)*) => {
        &[$((concat!("/page/", $name), include_str!(concat!("page/", $name))),)*]
    };
}

const FILES: &[(&str, &str)] = files![
    "api.js",
    "controls.js",
    "dom.js",
    "format.js",
    "main.js",
    "place.js",
    "search.js",
    "status.js",
    "typed.js",
    "parts/certificates.js",
    "parts/changes.js",
    "parts/charts.js",
    "parts/common.js",
    "parts/explain.js",
    "parts/handshakes.js",
    "parts/hosts.js",
    "parts/ports.js",
    "parts/problems.js",
    "parts/routes.js",
    "styles/base.css",
    "styles/charts.css",
    "styles/details.css",
    "styles/lists.css",
    "views/gateway.js",
    "views/home.js",
    "views/host.js",
    "views/lists.js",
];

/// Returns the content type and text of a script or style sheet.
pub fn file(path: &str) -> Option<(&'static str, &'static str)> {
    let (_, text) = FILES.iter().find(|(known, _)| *known == path)?;
    let content_type = if path.ends_with(".css") {
        "text/css; charset=utf-8"
    } else {
        "text/javascript; charset=utf-8"
    };
    Some((content_type, text))
}

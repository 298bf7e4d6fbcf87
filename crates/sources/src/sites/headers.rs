//! The options `request-headers` and `response-headers`. Their text has one `Name: value` per line.
//!
//! They become directives of the site's snippet, so that the rules for headers have one home: which
//! variables exist, and which headers a client cannot send.

use portcullis_base::diagnostics::quoted;
use portcullis_snippets::{BlockContext, Snippet, SnippetOrigin};

const REQUEST: &str = "request-headers";
pub const OPTIONS: [&str; 2] = [REQUEST, "response-headers"];
/// The statuses that a header can make cacheable. A 404 during a deployment, or the redirect to a
/// login, must not stay in a cache for a year.
const CACHEABLE: &str = "200 204 206 301 304 308";

/// Fails with a message if a line is no header that `option` can set.
pub fn validate(option: &str, lines: &str) -> Result<(), String> {
    for line in lines.lines().filter(|line| !line.trim().is_empty()) {
        let name = line.split_once(':').map(|(name, _)| name.trim());
        let Some(name) = name.filter(|name| name.parse::<http::HeaderName>().is_ok()) else {
            return Err(
                "expected a map from header names to values, such as { X-Robots-Tag: noindex }"
                    .into(),
            );
        };

        if name.starts_with(['-', '+', '?']) {
            return Err("write the header's name alone; an empty value removes it".into());
        }

        // The value can be a secret, so the message does not quote it.
        let origin = SnippetOrigin::Annotation {
            namespace: "default",
            variables: &[],
        };
        if Snippet::parse(
            &directives(option, line, false),
            BlockContext::Route,
            origin,
        )
        .is_err()
        {
            return Err(format!(
                "cannot set {}: the gateway writes this header itself, or a $ in its value starts no \
                 known variable",
                quoted(name)
            ));
        }
    }
    Ok(())
}

/// Returns the directives for the lines of `option`. Of several lines for one header, the last counts.
pub fn directives(option: &str, lines: &str, is_grpc: bool) -> String {
    let mut headers = Vec::<(&str, &str)>::new();
    for (name, value) in lines.lines().filter_map(|line| line.split_once(':')) {
        headers.retain(|(earlier, _)| !earlier.eq_ignore_ascii_case(name.trim()));
        headers.push((name.trim(), value.trim()));
    }

    let escaped = |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"");
    let mut text = String::new();
    for (name, value) in headers {
        let value = escaped(value);
        text += &match option {
            REQUEST if is_grpc => format!("grpc_set_header \"{name}\" \"{value}\";\n"),
            REQUEST => format!("proxy_set_header \"{name}\" \"{value}\";\n"),
            _ if permits_caching(name, &value) => {
                format!("more_set_headers -s \"{CACHEABLE}\" \"{name}: {value}\";\n")
            }
            _ => format!("more_set_headers \"{name}: {value}\";\n"),
        };
    }
    text
}

fn permits_caching(name: &str, value: &str) -> bool {
    let forbids = value.is_empty() || value.contains("no-store") || value.contains("no-cache");
    !forbids
        && ["cache-control", "expires"]
            .iter()
            .any(|it| name.eq_ignore_ascii_case(it))
}

//! Finds an object's identity headers in the text of its annotations. A misspelled key or an
//! invalid value closes the object's own routes, but must not release its headers on the other
//! routes of the host.

use std::collections::BTreeMap;

use http::HeaderName;
use portcullis_snapshot::access::oidc::USER_FIELDS;
use portcullis_snippets::identity::filled_fields;

use super::{KNOWN, snippets, spelling};
use crate::near_misses::words::nearest;
use crate::routes::effects::{API_KEY_NAME, IdentityHeaders};

/// The annotations whose misspellings are read too.
const NAMES: [&str; 11] = [
    "api-key-name-header",
    "api-key-secret",
    "auth-response-headers",
    "auth-secret",
    "auth-url",
    "configuration-snippet",
    "jwt-claim-headers",
    "jwt-issuer",
    "oidc-access-token-header",
    "oidc-issuer",
    "server-snippet",
];

/// Reads the annotations under `prefix`, the own prefix, and misspellings of either. `shared` lists
/// the variables that snippets outside the object assign for it.
pub(crate) fn read(
    annotations: &BTreeMap<String, String>,
    prefix: &str,
    shared: &[Box<str>],
) -> IdentityHeaders {
    let mut found = IdentityHeaders::default();
    for (key, text) in annotations {
        let (given_prefix, mut name) = spelling::split(key, prefix);
        if given_prefix != prefix && !spelling::is_meant_as_prefix(given_prefix, prefix) {
            continue;
        }
        if !KNOWN.contains_key(name) {
            name = nearest(name, NAMES).unwrap_or(name);
        }

        // Any option of a method shows the intent, even if its main annotation is missing.
        match name.split('-').next() {
            Some("api") => found.listed.push(API_KEY_NAME),
            Some("oidc") => found.listed.extend_from_slice(&USER_FIELDS),
            Some("auth" | "jwt") => {}
            _ if name == "configuration-snippet" || name == "server-snippet" => {
                let own = [shared, &snippets::assigned_variables(name, text)].concat();
                found.filled.extend(filled_fields(text, &own));
                continue;
            }
            _ => continue,
        }
        found.authenticates = true;

        match name {
            "api-key-name-header" | "auth-response-headers" | "oidc-access-token-header" => {
                found.listed.extend(header_names(text));
            }
            // Each entry is `HEADER: CLAIM`, but the colon or the comma may be missing.
            "jwt-claim-headers" => {
                for entry in text.split([',', '\n']) {
                    found.listed.extend(header_names(entry).take(1));
                }
                for word in text.split_whitespace().filter(|word| word.ends_with(':')) {
                    found.listed.extend(header_names(word).last());
                }
            }
            _ => {}
        }
    }
    found
}

/// Returns the words of `text`, whatever separates them.
fn header_names(text: &str) -> impl Iterator<Item = HeaderName> {
    let words = text.split(|char: char| !char.is_ascii_alphanumeric() && !"-_.".contains(char));
    words.filter_map(|word| word.parse().ok())
}

//! Finds the request headers in which a snippet can name a user to the backend
//! (`docs/adr/0059-reserved-fields.md`).
//!
//! This reads the text and not the parsed snippet, because a typo must not release a header.

use http::HeaderName;

use crate::facts::{ConnectionFact, ResponseFact};
use crate::request_text::variable_names;
use crate::syntax::lenient_directives;
use crate::variables::NginxVariable;

const SETS_SEVERAL: &str = "more_set_input_headers";
const SETTERS: [&str; 3] = ["proxy_set_header", "grpc_set_header", SETS_SEVERAL];

/// The number of edits within which a word counts as one of [`SETTERS`].
const MAX_EDITS: usize = 2;

/// Returns the request headers that `text` fills from a variable that may name a user. `own` lists
/// the variables that snippets assign.
pub fn filled_fields(text: &str, own: &[Box<str>]) -> Vec<HeaderName> {
    let mut fields = Vec::new();
    let directives = lenient_directives(text);
    for words in &directives {
        let mut setter = None;
        let mut field = None;

        // After a missing semicolon, a directive starts in the middle of the words.
        for word in words {
            if let Some(next) = setter_like(word) {
                setter = Some(next);
                field = None;
                continue;
            }
            let Some(setter) = setter else { continue };

            // The first argument names the header. One directive takes several `NAME: VALUE` pairs.
            if field.is_none() || setter == SETS_SEVERAL && word.contains([':', ' ', '\t']) {
                let name = word.trim().split([':', ' ', '\t', '$']).next();
                field = name.and_then(|name| name.parse::<HeaderName>().ok());
            }
            if let Some(field) = &field
                && variable_names(word).any(|variable| may_name_user(variable, field, own))
            {
                fields.push(field.clone());
            }
        }
    }

    // The gateway writes these itself, and accepts a value only from a trusted proxy.
    fields.retain(|field| {
        let forwarded = field.as_str().strip_prefix("x-forwarded-");
        field != "x-real-ip" && !matches!(forwarded, Some("for" | "host" | "port" | "proto"))
    });

    // WebDAV's `Destination` names no user, and is often corrected by a map.
    fields.retain(|field| field != "destination" && !is_from_own_copy(field, &directives, own));
    fields
}

/// Whether the snippet reads the client's copy of `field`, and no other built-in variable that may
/// name a user. It can then only be correcting that copy.
fn is_from_own_copy(field: &HeaderName, directives: &[Vec<String>], own: &[Box<str>]) -> bool {
    let mut reads_copy = false;
    for name in directives
        .iter()
        .flatten()
        .flat_map(|word| variable_names(word))
    {
        match NginxVariable::find(name, &[]) {
            Some(NginxVariable::Field(source)) if source == field => reads_copy = true,
            Some(_) if may_name_user(name, field, own) => return false,
            _ => {}
        }
    }
    reads_copy
}

fn setter_like(word: &str) -> Option<&'static str> {
    SETTERS.into_iter().find(|setter| {
        setter.len().abs_diff(word.len()) <= MAX_EDITS
            && strsim::osa_distance(setter, &word.to_ascii_lowercase().replace('-', "_"))
                <= MAX_EDITS
    })
}

/// Returns whether a backend could take `variable` for an identity if it arrives in `field`.
fn may_name_user(variable: &str, field: &HeaderName, own: &[Box<str>]) -> bool {
    use ConnectionFact::{Client, ClientVerify};
    use ResponseFact::{UpstreamCookie, UpstreamField};

    match NginxVariable::find(variable, own) {
        // The author passes the client's own header on.
        Some(NginxVariable::Field(source)) if source == field => false,
        Some(NginxVariable::Connection(Client(_) | ClientVerify)) => true,
        Some(NginxVariable::Response(UpstreamField(_) | UpstreamCookie(_))) => true,
        // A snippet can assign any value to a variable such as `$service_name`.
        Some(NginxVariable::Route(_)) => own.iter().any(|it| it.eq_ignore_ascii_case(variable)),
        Some(known) => known.identifies_client(),
        // A capture group, or a variable that is misspelled or assigned elsewhere.
        None => true,
    }
}

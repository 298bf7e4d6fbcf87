//! `application/x-www-form-urlencoded`, in queries and bodies (RFC 6749, appendix B).

use http::HeaderValue;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use url::form_urlencoded;

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Escapes a part of Basic credentials. A form would also escape `~`, which is common in client
/// secrets, and some providers do not decode credentials.
pub fn escaped(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

pub fn encode(parameters: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new())
        .extend_pairs(parameters)
        .finish()
}

/// Appends `parameters` to `endpoint`, which keeps its own query (RFC 6749, section 3.1).
pub fn url(endpoint: &str, parameters: &[(&str, &str)]) -> Option<HeaderValue> {
    let separator = if endpoint.contains('?') { '&' } else { '?' };
    HeaderValue::from_bytes(format!("{endpoint}{separator}{}", encode(parameters)).as_bytes()).ok()
}

/// Returns a parameter's value. A repeated parameter is empty, which no check accepts.
pub fn parameter(query: &str, name: &str) -> Option<String> {
    let mut pairs = form_urlencoded::parse(query.as_bytes()).filter(|(key, _)| key == name);
    let (_, value) = pairs.next()?;
    if pairs.next().is_some() {
        return Some(String::new());
    }
    Some(value.into_owned())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn ambiguous_parameters_are_empty() {
        let value = |name| parameter("a=1&ab=x+y%2B&%61=1", name);
        assert_eq!(
            ["a", "ab", "b"].map(value),
            [Some(""), Some("x y+"), None].map(|it| it.map(String::from))
        );
    }

    proptest! {
        #[test]
        fn values_survive_a_url(code: String, state: String) {
            let url = url("https://id.test/auth?realm=a", &[("code", &code), ("state", &state)]).unwrap();
            let (_, query) = url.to_str().unwrap().split_once('?').unwrap();
            let values = ["realm", "code", "state"].map(|name| parameter(query, name).unwrap());
            prop_assert_eq!(values, ["a".into(), code, state]);
        }
    }
}

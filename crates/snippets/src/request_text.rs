//! Text templates with nginx variables, such as `$http_authorization` in a cache key.
//!
//! Filling a template is charged to the [`work`] allowance, and skips parts once that is exhausted.

use std::net::IpAddr;

use percent_encoding::{AsciiSet, CONTROLS, percent_encode};
use portcullis_base::work;

use super::facts::ResponseValues;
pub use super::variables::{Assigned, RequestValues};
use super::variables::{KEPT_BYTE_COST, NginxVariable};

/// A text with variables, which is parsed once and filled for each request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestText(Box<[TemplatePart]>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum TemplatePart {
    Text(Box<str>),
    Variable(NginxVariable),
}

impl TemplatePart {
    /// Returns the length of a literal text, or 0 for a variable.
    #[inline]
    fn text_length(&self) -> usize {
        match self {
            Self::Text(text) => text.len(),
            Self::Variable(_) => 0,
        }
    }
}

/// The error for a variable that is neither built in nor assigned by a snippet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnknownVariable;

/// Characters that a query cannot contain.
pub(super) const NOT_IN_QUERY: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'#')
    .add(b'<')
    .add(b'>')
    .add(b'\\')
    .add(b'^')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}');
const NOT_IN_PATH: &AsciiSet = &NOT_IN_QUERY.add(b'?');

/// The cost of filling one part of a template, in work units.
const PIECE_COST: usize = 40;

impl RequestText {
    /// Parses a template, in which variables are written as `$name` or `${name}`.
    pub fn parse(text: &str) -> Result<Self, UnknownVariable> {
        Self::parse_with_own(text, &[])
    }

    /// Like `parse`, but also accepts the variables that snippets assign.
    pub fn parse_with_own(text: &str, own: &[Box<str>]) -> Result<Self, UnknownVariable> {
        Self::parse_with(text, |name| NginxVariable::find(name, own))
    }

    /// Like `parse_with_own`, but also accepts capture groups.
    pub fn parse_in_snippet(text: &str, own: &[Box<str>]) -> Result<Self, UnknownVariable> {
        Self::parse_with(text, |name| in_snippet(name, own))
    }

    fn parse_with(
        text: &str,
        find: impl Fn(&str) -> Option<NginxVariable>,
    ) -> Result<Self, UnknownVariable> {
        let mut parts = text.split('$');
        let start = parts.next().unwrap_or_default();
        let mut pieces = vec![TemplatePart::Text(start.into())];
        for (name, rest) in parts.map(split_name) {
            pieces.push(TemplatePart::Variable(find(name).ok_or(UnknownVariable)?));
            pieces.push(TemplatePart::Text(rest.into()));
        }

        pieces.retain(|piece| !matches!(piece, TemplatePart::Text(text) if text.is_empty()));
        Ok(Self(pieces.into()))
    }

    /// Creates a template without variables, even if `text` contains `$`.
    pub fn literal(text: &str) -> Self {
        Self([TemplatePart::Text(text.into())].into())
    }

    pub fn without_variables(&self) -> String {
        self.fill_groups(&[])
    }

    /// Fills in the variables. Bytes that are not valid UTF-8 become U+FFFD.
    pub fn fill(&self, request: &RequestValues<'_>) -> String {
        lossy(self.fill_bytes(request))
    }

    pub fn fill_bytes(&self, request: &RequestValues<'_>) -> Vec<u8> {
        self.fill_with(|variable, out| variable.write(out, request))
    }

    /// Returns the bytes that nginx would hash, with `$binary_remote_addr` in binary form.
    pub fn fill_for_hash(&self, request: &RequestValues<'_>) -> Vec<u8> {
        self.fill_with(|variable, out| match (variable, request.client) {
            (NginxVariable::BinaryAddress, IpAddr::V4(address)) => out.extend(address.octets()),
            (NginxVariable::BinaryAddress, IpAddr::V6(address)) => out.extend(address.octets()),
            _ => variable.write(out, request),
        })
    }

    fn fill_with(&self, write: impl Fn(&NginxVariable, &mut Vec<u8>)) -> Vec<u8> {
        let mut filled = Vec::new();
        for piece in &self.0 {
            match piece {
                TemplatePart::Text(text) if work::spend(PIECE_COST + text.len()) => {
                    filled.extend_from_slice(text.as_bytes())
                }
                TemplatePart::Text(_) => break,
                TemplatePart::Variable(variable) => write(variable, &mut filled),
            }
        }
        filled
    }

    /// Like `fill_bytes`, but returns nothing if the text has variables and all of them are empty.
    pub fn fill_unless_empty(&self, request: &RequestValues<'_>) -> Vec<u8> {
        let has_variable = self
            .0
            .iter()
            .any(|piece| matches!(piece, TemplatePart::Variable(_)));
        let filled = self.fill_bytes(request);
        if has_variable
            && filled.len() == self.0.iter().map(TemplatePart::text_length).sum::<usize>()
        {
            Vec::new()
        } else {
            filled
        }
    }

    /// Like `fill`, but escapes characters that would end the path of a URL.
    pub fn fill_for_path(&self, request: &RequestValues<'_>) -> String {
        percent_encode(&self.fill_bytes(request), NOT_IN_PATH).to_string()
    }

    /// Like `fill`, but escapes characters that would end the query of a URL.
    pub fn fill_for_query(&self, request: &RequestValues<'_>) -> String {
        percent_encode(&self.fill_bytes(request), NOT_IN_QUERY).to_string()
    }

    /// Like `fill`, but escapes non-ASCII characters and the characters in `set` within `$1` to
    /// `$9`.
    pub(super) fn fill_escaping_groups(
        &self,
        request: &RequestValues<'_>,
        set: &'static AsciiSet,
    ) -> String {
        lossy(self.fill_with(|variable, out| {
            if let NginxVariable::Group(_) = variable {
                out.extend(percent_encode(&variable.value(request), set).flat_map(str::bytes));
            } else {
                variable.write(out, request);
            }
        }))
    }

    /// Returns each variable's value, and whether it can carry credentials.
    pub fn values<'a>(
        &'a self,
        request: &'a RequestValues<'_>,
    ) -> impl Iterator<Item = (Vec<u8>, bool)> {
        self.0.iter().filter_map(|piece| match piece {
            TemplatePart::Text(_) => None,
            TemplatePart::Variable(variable) => {
                Some((variable.value(request), variable.identifies_client()))
            }
        })
    }

    /// Replaces all variables except `$1` to `$9`.
    #[must_use]
    pub fn with_variables(&self, request: &RequestValues<'_>) -> Self {
        self.resolve(request, |variable| {
            matches!(variable, NginxVariable::Group(_))
        })
    }

    /// Replaces all variables except `$1` to `$9` and response variables.
    #[must_use]
    pub(super) fn with_request(&self, request: &RequestValues<'_>) -> Self {
        self.resolve(request, |variable| {
            matches!(
                variable,
                NginxVariable::Group(_) | NginxVariable::Response(_)
            )
        })
    }

    /// Replaces the response variables.
    pub(super) fn set_response(&mut self, response: &ResponseValues<'_>) {
        for piece in &mut self.0 {
            if let TemplatePart::Variable(NginxVariable::Response(fact)) = piece {
                let mut value = Vec::new();
                fact.write(&mut value, response);
                let is_affordable = work::spend(PIECE_COST + KEPT_BYTE_COST * value.len());
                *piece = TemplatePart::Text(if is_affordable {
                    lossy(value).into()
                } else {
                    "".into()
                });
            }
        }
    }

    /// Replaces all variables except response variables. Returns `None` if the text has no response
    /// variables.
    pub fn until_response(&self, request: &RequestValues<'_>) -> Option<Self> {
        self.reads_response().then(|| {
            self.resolve(request, |variable| {
                matches!(variable, NginxVariable::Response(_))
            })
        })
    }

    /// Completes a result of [`Self::until_response`].
    pub fn fill_response(&self, response: &ResponseValues<'_>) -> Vec<u8> {
        let mut filled = Vec::new();
        for piece in self.0.iter().take_while(|_| work::spend(PIECE_COST)) {
            match piece {
                TemplatePart::Text(text) => filled.extend_from_slice(text.as_bytes()),
                TemplatePart::Variable(NginxVariable::Response(fact)) => {
                    fact.write(&mut filled, response)
                }
                TemplatePart::Variable(_) => {}
            }
        }
        filled
    }

    /// Replaces each variable with its value, unless it `is_kept` for a later phase.
    fn resolve(
        &self,
        request: &RequestValues<'_>,
        is_kept: impl Fn(&NginxVariable) -> bool,
    ) -> Self {
        let resolve = |piece: &TemplatePart| match piece {
            TemplatePart::Variable(variable) if !is_kept(variable) => {
                TemplatePart::Text(lossy(variable.value(request)).into())
            }
            _ => piece.clone(),
        };
        let is_affordable =
            |piece: &TemplatePart| work::spend(PIECE_COST + KEPT_BYTE_COST * piece.text_length());
        let pieces = self.0.iter().map(resolve).take_while(is_affordable);
        Self(pieces.collect())
    }

    /// Completes a result of [`Self::with_variables`]. The first of `groups` is the whole match.
    pub fn fill_groups(&self, groups: &[String]) -> String {
        let texts = self.0.iter().map(|piece| match piece {
            TemplatePart::Text(text) => text,
            TemplatePart::Variable(NginxVariable::Group(group)) => {
                groups.get(*group).map_or("", String::as_str)
            }
            TemplatePart::Variable(_) => "",
        });
        texts
            .take_while(|text| work::spend(PIECE_COST + KEPT_BYTE_COST * text.len()))
            .collect()
    }

    /// Returns whether the text has a response variable.
    pub fn reads_response(&self) -> bool {
        self.0
            .iter()
            .any(|piece| matches!(piece, TemplatePart::Variable(NginxVariable::Response(_))))
    }

    /// Returns whether the text has a variable that is not built in.
    pub fn has_own_variables(&self) -> bool {
        self.0
            .iter()
            .any(|piece| matches!(piece, TemplatePart::Variable(NginxVariable::Own(_))))
    }

    pub fn has_groups(&self) -> bool {
        self.0
            .iter()
            .any(|piece| matches!(piece, TemplatePart::Variable(NginxVariable::Group(_))))
    }

    /// Returns whether the text is exactly `$uri`.
    pub fn is_path(&self) -> bool {
        matches!(&*self.0, [TemplatePart::Variable(NginxVariable::Path)])
    }

    /// Returns whether the text is a single variable whose value does not come from a `set`, a
    /// `map` or a capture group.
    pub(super) fn is_request_variable(&self) -> bool {
        let [TemplatePart::Variable(variable)] = &*self.0 else {
            return false;
        };
        !matches!(
            variable,
            NginxVariable::Own(_) | NginxVariable::Route(_) | NginxVariable::Group(_)
        )
    }

    pub(super) fn is_literal(&self) -> bool {
        matches!(&*self.0, [] | [TemplatePart::Text(_)])
    }

    /// Returns whether the text is exactly `$request_uri`.
    pub fn is_target(&self) -> bool {
        matches!(&*self.0, [TemplatePart::Variable(NginxVariable::Target)])
    }

    /// Returns whether the template is exactly `text`, without variables.
    pub fn is(&self, text: &str) -> bool {
        matches!(&*self.0, [TemplatePart::Text(own)] if **own == *text)
            || (self.0.is_empty() && text.is_empty())
    }
}

/// Splits the text after a `$` into the variable name and the rest.
pub fn split_name(text: &str) -> (&str, &str) {
    let braced = text.strip_prefix('{').and_then(|text| text.split_once('}'));
    // A capture group has a single digit, so `$12` is `$1` followed by `2`.
    let end = if text.starts_with(|char: char| char.is_ascii_digit()) {
        Some(1)
    } else {
        text.find(|char: char| !char.is_ascii_alphanumeric() && char != '_')
    };
    braced.unwrap_or_else(|| text.split_at(end.unwrap_or(text.len())))
}

fn in_snippet(name: &str, own: &[Box<str>]) -> Option<NginxVariable> {
    match name.parse() {
        Ok(group @ 1..=9) => Some(NginxVariable::Group(group)),
        _ => NginxVariable::find(name, own),
    }
}

/// Returns the names that [`RequestText::parse_in_snippet`] rejects.
pub fn unknown_variables<'a>(text: &'a str, own: &'a [Box<str>]) -> impl Iterator<Item = &'a str> {
    variable_names(text).filter(|name| in_snippet(name, own).is_none())
}

/// Returns the names of the variables in `text`, without `$`.
pub fn variable_names(text: &str) -> impl Iterator<Item = &str> {
    text.split('$')
        .skip(1)
        .map(|part| split_name(part).0)
        .filter(|name| !name.is_empty())
}

/// Replaces each variable for which `value` returns a replacement. Other variables stay as written.
pub fn replace_variables(text: &str, value: impl Fn(&str) -> Option<String>) -> String {
    /// Limits the expansion, because variables can repeat a value any number of times.
    const MAX_LENGTH: usize = 8192;

    let mut parts = text.split('$');
    let mut replaced = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (name, rest) = split_name(part);
        if replaced.len() < MAX_LENGTH
            && let Some(value) = value(name)
            && value.len() < MAX_LENGTH
        {
            replaced.push_str(&value);
            replaced.push_str(rest);
        } else {
            replaced.push('$');
            replaced.push_str(part);
        }
    }
    replaced
}

fn lossy(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes)
        .unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned())
}

#[cfg(test)]
mod tests {
    use http::{HeaderName, HeaderValue, Method};
    use portcullis_base::fields::Fields;
    use proptest::prelude::*;

    use super::*;

    fn filled_for(text: &str, target: &str, fields: &[(&str, &[u8])]) -> Option<Vec<u8>> {
        let field = |(name, value): &(&str, &[u8])| {
            (
                name.parse::<HeaderName>().unwrap(),
                HeaderValue::from_bytes(value).unwrap(),
            )
        };
        let values = RequestValues {
            https: true,
            host: "shop.test",
            http_host: "Shop.test:8443",
            method: &Method::PUT,
            target,
            path: target.split('?').next().unwrap(),
            client: [192, 0, 2, 7].into(),
            headers: &fields.iter().map(field).collect::<Fields>(),
            has_underscores: text.contains("both"),
            assigned: None,
            of_owner: None,
            definitions: None,
            lacks_data: None,
            connection: None,
            route: None,
            response: None,
            inherited: None,
            is_rewrite_phase: false,
            reading: None,
        };
        Some(RequestText::parse(text).ok()?.fill_bytes(&values))
    }

    fn filled(text: &str) -> Option<String> {
        let fields: [(_, &[u8]); 3] = [
            ("cookie", b"a=1; session=x y"),
            ("authorization", b"Basic YW5uOnNlY3JldA=="),
            ("x-tenant", b"blue"),
        ];
        filled_for(text, "/a b?c=d&e=f", &fields).map(lossy)
    }

    #[test]
    fn variables_are_filled_in() {
        for (text, expected) in [
            ("", ""),
            ("plain", "plain"),
            (
                "$scheme://$host$request_uri",
                "https://shop.test/a b?c=d&e=f",
            ),
            (
                "$http_host|$uri|$args|$request_method",
                "Shop.test:8443|/a b|c=d&e=f|PUT",
            ),
            ("${remote_addr}x$remote_user", "192.0.2.7xann"),
            (
                "$http_x_tenant-$cookie_session-$arg_e-$cookie_none-$http_none-$arg_none",
                "blue-x y-f---",
            ),
            ("$escaped_request_uri", "%2Fa%20b%3Fc%3Dd%26e%3Df"),
            ("$HOST $Http_X_Tenant", "shop.test blue"),
        ] {
            assert_eq!(filled(text).as_deref(), Some(expected), "{text}");
        }
        for text in ["$", "$nothing", "${host", "a$ b", "$http_"] {
            assert_eq!(filled(text), None, "{text}");
        }
    }

    #[test]
    fn variables_read_the_whole_request() {
        let fields: [(_, &[u8]); 7] = [
            ("cookie", b"lang=en"),
            ("cookie", b"xid=0; ID = 1; id=2"),
            ("x-a", b""),
            ("x-a", b"\xff"),
            ("x_a", b"dropped"),
            ("x-both", b"1"),
            ("x_both", b"2"),
        ];
        for (text, target, expected) in [
            ("$http_cookie", "/", &b"lang=en; xid=0; ID = 1; id=2"[..]),
            ("$cookie_id", "/", b"1"),
            ("$http_x_a", "/", b", \xff"),
            ("$http_x_both", "/", b"1, 2"),
            ("$arg_id", "/?xid=0&id&ID=%31&id=2", b"%31"),
            ("$uri", "/%2Fa%2Fb%20%C3%A4", "/a/b \u{e4}".as_bytes()),
            (
                "$uri",
                "/%2561%3F%23%0D%0A%5C%FF",
                b"/%2561%3F%23%0D%0A%5C%FF",
            ),
        ] {
            assert_eq!(
                filled_for(text, target, &fields).unwrap(),
                expected,
                "{text} {target}"
            );
        }
    }

    proptest! {
        #[test]
        fn no_text_panics(text in "([$a-z_{}]|\\$(host|args|http_x|cookie_a)|\\PC){0,20}") {
            filled(&text);
        }
    }
}

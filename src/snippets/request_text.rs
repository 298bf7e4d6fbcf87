//! Text template with nginx variables, such as `$http_authorization` in a cache key.

use super::variables::Variable;
pub use super::variables::{Assigned, RequestValues};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestText(Box<[Piece]>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Piece {
    Text(Box<str>),
    Variable(Variable),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnknownVariable;

impl RequestText {
    /// Variables are written as `$name` or `${name}`.
    pub fn parse(text: &str) -> Result<Self, UnknownVariable> {
        Self::parse_with(text, |_| None)
    }

    /// Like `parse`, but also accepts capture groups and the snippet's `own` variables.
    pub fn parse_in_snippet(text: &str, own: &[Box<str>]) -> Result<Self, UnknownVariable> {
        Self::parse_with(text, |name| match name.parse() {
            Ok(group @ 1..=9) => Some(Variable::Group(group)),
            _ => own.iter().find(|own| own.eq_ignore_ascii_case(name)).cloned().map(Variable::Own),
        })
    }

    fn parse_with(text: &str, more: impl Fn(&str) -> Option<Variable>) -> Result<Self, UnknownVariable> {
        let mut parts = text.split('$');
        let mut pieces: Vec<_> = parts.next().into_iter().map(|text| Piece::Text(text.into())).collect();
        for part in parts {
            let braced = part.strip_prefix('{').and_then(|part| part.split_once('}'));
            // A group has one digit.
            let end = if part.starts_with(|char: char| char.is_ascii_digit()) {
                Some(1)
            } else {
                part.find(|char: char| !char.is_ascii_alphanumeric() && char != '_')
            };
            let (name, rest) = braced.unwrap_or_else(|| part.split_at(end.unwrap_or(part.len())));
            let variable = Variable::of(name).or_else(|| more(name));
            pieces.push(Piece::Variable(variable.ok_or(UnknownVariable)?));
            pieces.push(Piece::Text(rest.into()));
        }
        pieces.retain(|piece| !matches!(piece, Piece::Text(text) if text.is_empty()));
        Ok(Self(pieces.into()))
    }

    /// Text without variables, whatever it contains.
    pub fn literal(text: &str) -> Self {
        Self([Piece::Text(text.into())].into())
    }

    /// Bytes that are not UTF-8 become U+FFFD.
    pub fn fill(&self, request: &RequestValues<'_>) -> String {
        lossy(self.fill_bytes(request))
    }

    pub fn fill_bytes(&self, request: &RequestValues<'_>) -> Vec<u8> {
        let mut filled = Vec::new();
        for piece in &self.0 {
            match piece {
                Piece::Text(text) => filled.extend_from_slice(text.as_bytes()),
                Piece::Variable(variable) => variable.write(&mut filled, request),
            }
        }
        filled
    }

    /// The value of each variable, with whether it can carry credentials.
    pub fn values<'a>(&'a self, request: &'a RequestValues<'_>) -> impl Iterator<Item = (Vec<u8>, bool)> {
        self.0.iter().filter_map(|piece| match piece {
            Piece::Text(_) => None,
            Piece::Variable(variable) => Some((variable.value(request), variable.identifies_client())),
        })
    }

    /// Replaces all variables except `$1` to `$9`.
    #[must_use]
    pub fn with_variables(&self, request: &RequestValues<'_>) -> Self {
        let resolve = |piece: &Piece| match piece {
            Piece::Text(_) | Piece::Variable(Variable::Group(_)) => piece.clone(),
            Piece::Variable(variable) => Piece::Text(lossy(variable.value(request)).into()),
        };
        Self(self.0.iter().map(resolve).collect())
    }

    /// Completes a result of [`Self::with_variables`]. The first of `groups` is the whole match.
    pub fn fill_groups(&self, groups: &[String]) -> String {
        let texts = self.0.iter().map(|piece| match piece {
            Piece::Text(text) => text,
            Piece::Variable(Variable::Group(group)) => groups.get(*group).map_or("", String::as_str),
            Piece::Variable(_) => "",
        });
        texts.collect()
    }

    /// Whether it is `$uri` alone.
    pub fn is_path(&self) -> bool {
        matches!(&*self.0, [Piece::Variable(Variable::Path)])
    }

    /// Whether it is this text, without variables.
    pub fn is(&self, text: &str) -> bool {
        matches!(&*self.0, [Piece::Text(own)] if **own == *text) || (self.0.is_empty() && text.is_empty())
    }
}

/// Whether there is a variable with this name for every request.
pub fn is_variable(name: &str) -> bool {
    Variable::of(name).is_some()
}

fn lossy(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes).unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned())
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, HeaderName, HeaderValue, Method};
    use proptest::prelude::*;

    use super::*;

    fn filled_for(text: &str, target: &str, fields: &[(&str, &[u8])]) -> Option<Vec<u8>> {
        let field = |(name, value): &(&str, &[u8])| {
            (name.parse::<HeaderName>().unwrap(), HeaderValue::from_bytes(value).unwrap())
        };
        let values = RequestValues {
            https: true,
            host: "shop.test",
            http_host: "Shop.test:8443",
            method: &Method::PUT,
            target,
            path: target.split('?').next().unwrap(),
            client: [192, 0, 2, 7].into(),
            headers: &fields.iter().map(field).collect::<HeaderMap>(),
            has_underscores: text.contains("both"),
            assigned: None,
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
            ("$scheme://$host$request_uri", "https://shop.test/a b?c=d&e=f"),
            ("$http_host|$uri|$args|$request_method", "Shop.test:8443|/a b|c=d&e=f|PUT"),
            ("${remote_addr}x$remote_user", "192.0.2.7xann"),
            ("$http_x_tenant-$cookie_session-$arg_e-$cookie_none-$http_none-$arg_none", "blue-x y-f---"),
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
            ("$uri", "/%2561%3F%23%0D%0A%5C%FF", b"/%2561%3F%23%0D%0A%5C%FF"),
        ] {
            assert_eq!(filled_for(text, target, &fields).unwrap(), expected, "{text} {target}");
        }
    }

    proptest! {
        #[test]
        fn no_text_panics(text in "([$a-z_{}]|\\$(host|args|http_x|cookie_a)|\\PC){0,20}") {
            filled(&text);
        }
    }
}

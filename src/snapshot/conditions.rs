//! Conditions on method, header fields and query parameters, by which a route applies to some of the requests for its
//! path.

use std::borrow::Cow;
use std::cmp::Reverse;

use http::{HeaderMap, HeaderName, Method, Request};
use percent_encoding::percent_decode_str;

use crate::search::SearchPattern;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Conditions {
    pub method: Option<Method>,
    pub headers: Box<[(HeaderName, ValueMatch)]>,
    /// By decoded name.
    pub query: Box<[(Box<str>, ValueMatch)]>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ValueMatch {
    Exact(Box<str>),
    /// Anchored at both ends.
    Pattern(SearchPattern),
}

/// The parts of a request that conditions read.
#[derive(Clone, Copy)]
pub struct Head<'a> {
    pub method: &'a Method,
    pub query: Option<&'a str>,
    pub headers: &'a HeaderMap,
}

impl<'a, B> From<&'a Request<B>> for Head<'a> {
    fn from(request: &'a Request<B>) -> Self {
        Self { method: request.method(), query: request.uri().query(), headers: request.headers() }
    }
}

impl Conditions {
    pub fn is_empty(&self) -> bool {
        self.method.is_none() && self.headers.is_empty() && self.query.is_empty()
    }

    /// Sort key: more specific conditions first.
    pub fn order(&self) -> impl Ord + use<> {
        Reverse((self.method.is_some(), self.headers.len(), self.query.len()))
    }

    pub fn hold<'a>(&self, request: impl Into<Head<'a>>) -> bool {
        let request = request.into();
        self.method.as_ref().is_none_or(|method| method == request.method)
            && self.headers.iter().all(|(name, wanted)| has_field(request.headers, name, wanted))
            && (self.query.is_empty() || self.holds_for_query(request.query.unwrap_or_default()))
    }

    fn holds_for_query(&self, query: &str) -> bool {
        self.query.iter().all(|(name, wanted)| {
            let pairs = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
            // The first value of a repeated parameter is used.
            let mut values = pairs.filter(|(known, _)| decoded(known) == **name).map(|(_, value)| value);
            values.next().is_some_and(|value| wanted.is_met(decoded(value).as_bytes()))
        })
    }
}

/// A repeated field also has the value of its lines joined by commas (RFC 9110, section 5.3).
fn has_field(headers: &HeaderMap, name: &HeaderName, wanted: &ValueMatch) -> bool {
    let mut values = headers.get_all(name).iter().map(|value| value.as_bytes());
    match (values.next(), values.next()) {
        (None, _) => false,
        (Some(value), None) => wanted.is_met(value),
        (Some(_), Some(_)) => {
            let lines: Vec<_> = headers.get_all(name).iter().map(|value| value.as_bytes()).collect();
            lines.iter().any(|line| wanted.is_met(line)) || wanted.is_met(&lines.join(&b","[..]))
        }
    }
}

fn decoded(text: &str) -> Cow<'_, str> {
    if !text.contains(['%', '+']) {
        return Cow::Borrowed(text);
    }
    Cow::Owned(percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned())
}

impl ValueMatch {
    fn is_met(&self, value: &[u8]) -> bool {
        match self {
            Self::Exact(wanted) => wanted.as_bytes() == value,
            Self::Pattern(pattern) => pattern.is_match(value),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exact(text: &str) -> ValueMatch {
        ValueMatch::Exact(text.into())
    }

    fn holds(conditions: &Conditions, method: Method, target: &str, fields: &[(&str, &str)]) -> bool {
        let mut request = Request::builder().method(method).uri(target);
        for (name, value) in fields {
            request = request.header(*name, *value);
        }
        conditions.hold(&request.body(()).unwrap())
    }

    #[test]
    fn all_conditions_must_hold() {
        let conditions = Conditions {
            method: Some(Method::GET),
            headers: [(HeaderName::from_static("version"), exact("two"))].into(),
            query: [("a b".into(), exact("c&d"))].into(),
        };
        let (target, fields) = ("/?x=1&a%20b=c%26d&a+b=e", &[("Version", "two")][..]);
        assert!(holds(&conditions, Method::GET, target, fields));
        assert!(!holds(&conditions, Method::HEAD, target, fields));
        assert!(!holds(&conditions, Method::GET, target, &[("version", "Two")]));
        assert!(!holds(&conditions, Method::GET, "/?a+b=e&a+b=c%26d", fields));
        assert!(!holds(&conditions, Method::GET, "/", fields));
    }

    #[test]
    fn a_repeated_field_has_each_value_and_the_list_of_them() {
        let wants = |text| Conditions {
            headers: [(HeaderName::from_static("color"), exact(text))].into(),
            ..Conditions::default()
        };
        let fields = &[("color", "blue"), ("color", "green")][..];
        for (text, expected) in [("blue", true), ("green", true), ("blue,green", true), ("red", false)] {
            assert_eq!(holds(&wants(text), Method::GET, "/", fields), expected, "{text}");
        }
    }
}

//! Conditions on the method, header fields and query parameters, which restrict a route to some of
//! the requests for its path. They are charged to the [`work`] allowance.

use std::borrow::Cow;

use http::{HeaderName, Method};
use percent_encoding::percent_decode_str;
use portcullis_base::fields::Fields;
use portcullis_base::grpc::{GrpcDialect, is_web_preflight};
use portcullis_base::message::Request;
use portcullis_base::regex::BoundedRegex;
use portcullis_base::work;
use portcullis_snippets::readings::{Occurrence, PossibleValues};

/// Work units to load a route, a condition or a header line.
const STEP_COST: usize = 60;

/// The requirements, besides the path, for a request to match a route. All of them must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Conditions {
    pub method: Option<Method>,
    pub headers: Box<[(HeaderName, ValueMatch)]>,
    /// Query parameters by decoded name.
    pub query: Box<[(Box<str>, ValueMatch)]>,
}

/// The expected value of a header field or query parameter.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ValueMatch {
    Exact(Box<str>),
    /// A regular expression, anchored at both ends.
    Pattern(BoundedRegex),
    /// Matches any value. It replaces a pattern that is invalid or belongs to a refused object.
    Any,
}

/// How many readings of a request meet a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Agreement {
    None,
    Some,
    All,
}

/// The parts of a request that conditions read.
#[derive(Clone, Copy)]
pub struct RoutingHead<'a> {
    pub method: &'a Method,
    pub query: Option<&'a str>,
    pub headers: &'a Fields,
}

impl<'a, B> From<&'a Request<B>> for RoutingHead<'a> {
    fn from(request: &'a Request<B>) -> Self {
        Self {
            method: request.method(),
            query: request.uri().query(),
            headers: request.headers(),
        }
    }
}

impl RoutingHead<'_> {
    /// Returns whether this is a call in gRPC or gRPC-Web, or the preflight request for one.
    pub fn is_grpc(&self) -> bool {
        GrpcDialect::of(self.headers).is_some()
            || (self.method == Method::OPTIONS && is_web_preflight(self.headers))
    }
}

impl Conditions {
    pub fn is_empty(&self) -> bool {
        self.method.is_none() && self.headers.is_empty() && self.query.is_empty()
    }

    pub fn hold<'a>(&self, request: impl Into<RoutingHead<'a>>) -> bool {
        let request = request.into();
        work::spend(STEP_COST)
            && self
                .method
                .as_ref()
                .is_none_or(|method| method == request.method)
            && self
                .headers
                .iter()
                .all(|(name, wanted)| has_field(request.headers, name, wanted))
            && (self.query.is_empty() || self.holds_for_query(request.query.unwrap_or_default()))
    }

    /// Like [`Self::hold`], but considers every way in which a backend may read the request. The
    /// condition that the fewest readings meet determines the result.
    pub fn agreement(&self, request: RoutingHead<'_>, keeps_underscores: bool) -> Agreement {
        work::spend(STEP_COST);
        let mut least = match &self.method {
            None => Agreement::All,
            Some(method) if method == request.method => Agreement::All,
            // Web frameworks run the GET handler for a HEAD request.
            Some(method) if method == Method::GET && request.method == Method::HEAD => {
                Agreement::Some
            }
            Some(_) => return Agreement::None,
        };

        let query = request.query.unwrap_or_default();
        let fields = self.headers.iter().map(|(name, wanted)| {
            field_agreement(request.headers, name, wanted, keeps_underscores)
        });
        let parameters = self
            .query
            .iter()
            .map(|(name, wanted)| parameter_agreement(query, name, wanted));
        for agreement in fields.chain(parameters) {
            least = least.min(agreement);
            if least == Agreement::None {
                break;
            }
        }
        least
    }

    fn holds_for_query(&self, query: &str) -> bool {
        self.query.iter().all(|(name, wanted)| {
            first_parameter(query, name)
                .is_some_and(|value| wanted.is_met(decoded(value).as_bytes()))
        })
    }
}

/// Returns how many readings of a header field have the wanted value.
fn field_agreement(
    headers: &Fields,
    name: &HeaderName,
    wanted: &ValueMatch,
    keeps_underscores: bool,
) -> Agreement {
    work::spend(STEP_COST + name.as_str().len() + headers.lookup_cost(name));
    let values = PossibleValues::of_field(headers, name, keeps_underscores);
    let is_met = |line: &Occurrence<'_>| wanted.is_met(&line.sent);

    if !values.all().any(|value| wanted.is_met(value)) {
        Agreement::None
    } else if has_field(headers, name, wanted) && values.occurrences.iter().all(is_met) {
        Agreement::All
    } else {
        Agreement::Some
    }
}

/// Returns how many readings of a query parameter have the wanted value.
fn parameter_agreement(query: &str, name: &str, wanted: &ValueMatch) -> Agreement {
    let values = PossibleValues::of_parameter(query, name);
    // All backends decode escapes, so the undecoded form of a value does not count.
    let is_met = |found: &Occurrence<'_>| {
        wanted.is_met(decoded(&String::from_utf8_lossy(&found.sent)).as_bytes())
    };
    let may_be_met = |found: &Occurrence<'_>| {
        is_met(found) || found.forms().skip(1).any(|value| wanted.is_met(value))
    };
    if !values.occurrences.iter().any(may_be_met) {
        return Agreement::None;
    }

    let is_present = !values.may_be_absent && first_parameter(query, name).is_some();
    if is_present && values.occurrences.iter().all(is_met) {
        Agreement::All
    } else {
        Agreement::Some
    }
}

/// Returns the first value of the query parameter whose decoded name is `wanted`.
#[inline]
fn first_parameter<'q>(query: &'q str, wanted: &str) -> Option<&'q str> {
    const PARAMETER_COST: usize = 30;

    for pair in query.split('&') {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        if !work::spend(PARAMETER_COST + (name.len() + value.len()) / 4) {
            break;
        }
        if decoded(name) == *wanted {
            return Some(value);
        }
    }
    None
}

/// Returns whether the field has the wanted value. A repeated field matches by any one line, or by
/// all lines joined by commas (RFC 9110, section 5.3).
fn has_field(headers: &Fields, name: &HeaderName, wanted: &ValueMatch) -> bool {
    work::spend(STEP_COST + name.as_str().len() + headers.lookup_cost(name));
    let mut values = headers.get_all(name).map(|value| value.as_bytes());
    match (values.next(), values.next()) {
        (None, _) => false,
        (Some(value), None) => wanted.is_met(value),
        (Some(_), Some(_)) => {
            let lines: Vec<_> = headers
                .get_all(name)
                .map(|value| value.as_bytes())
                .collect();
            if lines.iter().any(|line| wanted.is_met(line)) {
                return true;
            }

            let join_cost = lines.iter().map(|line| line.len() / 4).sum();
            work::spend(join_cost) && wanted.is_met(&lines.join(&b","[..]))
        }
    }
}

fn decoded(text: &str) -> Cow<'_, str> {
    if !work::spend(2 * text.len()) || !text.contains(['%', '+']) {
        return Cow::Borrowed(text);
    }
    work::spend(3 * STEP_COST + 12 * text.len());
    Cow::Owned(
        percent_decode_str(&text.replace('+', " "))
            .decode_utf8_lossy()
            .into_owned(),
    )
}

impl ValueMatch {
    fn is_met(&self, value: &[u8]) -> bool {
        match self {
            Self::Exact(wanted) => {
                work::spend(STEP_COST + wanted.len() / 8) && wanted.as_bytes() == value
            }
            Self::Pattern(pattern) => pattern.is_match(value),
            Self::Any => work::spend(STEP_COST),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exact(text: &str) -> ValueMatch {
        ValueMatch::Exact(text.into())
    }

    fn holds(
        conditions: &Conditions,
        method: Method,
        target: &str,
        fields: &[(&str, &str)],
    ) -> bool {
        let mut request = http::Request::builder().method(method).uri(target);
        for (name, value) in fields {
            request = request.header(*name, *value);
        }
        conditions.hold(&request.body(()).unwrap().into())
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
        assert!(!holds(
            &conditions,
            Method::GET,
            target,
            &[("version", "Two")]
        ));
        assert!(!holds(
            &conditions,
            Method::GET,
            "/?a+b=e&a+b=c%26d",
            fields
        ));
        assert!(!holds(&conditions, Method::GET, "/", fields));
    }

    #[test]
    fn many_conditions_fit_allowance_unless_request_is_large() {
        let conditions = Conditions {
            headers: [(HeaderName::from_static("a"), exact("b"))].into(),
            ..Default::default()
        };
        let by_query = Conditions {
            query: [("a".into(), exact("b"))].into(),
            ..Default::default()
        };
        let is_affordable = |conditions: &Conditions, count, query: &str, lines| {
            let headers = (0..lines)
                .map(|_| {
                    (
                        HeaderName::from_static("a"),
                        http::HeaderValue::from_static("c"),
                    )
                })
                .collect();
            let head = RoutingHead {
                method: &Method::GET,
                query: Some(query),
                headers: &headers,
            };
            work::bounded(|| (0..count).any(|_| conditions.hold(head))).is_some()
        };
        assert!(is_affordable(&conditions, 32_000, "", 1));
        assert!(!is_affordable(&conditions, 8_000, "", 100));
        assert!(is_affordable(&by_query, 32_000, "page=1&a=c", 0));
        assert!(!is_affordable(&by_query, 100, &"%41&".repeat(8_000), 0));
    }

    #[test]
    fn repeated_field_matches_by_line_or_joined() {
        let wants = |text| Conditions {
            headers: [(HeaderName::from_static("color"), exact(text))].into(),
            ..Conditions::default()
        };
        let fields = &[("color", "blue"), ("color", "green")][..];
        for (text, expected) in [
            ("blue", true),
            ("green", true),
            ("blue,green", true),
            ("red", false),
        ] {
            assert_eq!(
                holds(&wants(text), Method::GET, "/", fields),
                expected,
                "{text}"
            );
        }
    }
}

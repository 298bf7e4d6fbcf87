//! Header fields that a route sets or removes in requests to its backend and in responses to
//! clients.

use std::sync::Arc;
use std::time::Duration;

use http::header::CONTENT_TYPE;
use http::{HeaderName, HeaderValue, StatusCode};
use portcullis_base::fields::Fields;

use super::body_rules::BodyRules;
use super::cookie_flags::CookieFlags;
use super::replacements::{self, ResponseReplacement};
use super::request_text::RequestText;

/// A block's header rules. The rules in each list apply in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeaderRules {
    /// Changes to the client's request, applied before access control.
    pub input: Vec<InputRule>,
    /// `auth_request_set`: variables that are computed from the `auth-url` response.
    pub login_variables: Vec<(Box<str>, RequestText)>,
    /// Headers that only the backend gets. An empty value removes the header.
    pub request: Vec<(HeaderName, RequestText)>,
    /// Headers that are appended to the request.
    pub added: Vec<(HeaderName, HeaderValue)>,
    pub response: Vec<ResponseRule>,
    /// `proxy_hide_header`: headers that are removed from the backend's response, unless they are
    /// in `passed_accel`.
    pub hidden: Vec<HeaderName>,
    /// Replacements that apply only to backend responses, before the other rules.
    pub replacements: Vec<ResponseReplacement>,
    /// `None` inherits the flags of the enclosing block.
    pub cookie_flags: Option<Arc<Vec<CookieFlags>>>,
    pub body: BodyRules,
    /// `proxy_ignore_headers X-Accel-Redirect`. It restricts backends, so no inner block lifts it.
    pub ignores_accel_redirect: bool,
    /// `proxy_ignore_headers X-Accel-Buffering`.
    pub ignores_accel_buffering: bool,
    /// `proxy_pass_header`: the `X-Accel-*` fields that the client gets.
    pub passed_accel: Vec<HeaderName>,
}

/// A change to the client's request, from `more_*_input_headers`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InputRule {
    /// An empty value removes the field.
    Set(HeaderName, RequestText),
    /// Removes all fields whose names start with this prefix.
    RemovePrefix(Box<str>),
}

/// A change to the fields of a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResponseRule {
    /// Replaces the backend's value.
    Set(HeaderName, RequestText),
    /// Adds a value and keeps the backend's.
    Append(HeaderName, RequestText),
    /// `add_header`: appends after all other rules. Without `always`, it applies only to redirects
    /// and to the statuses 200, 201, 204 and 206.
    Add {
        name: HeaderName,
        value: RequestText,
        always: bool,
    },
    Remove(HeaderName),
    /// Removes all fields whose names start with this prefix.
    RemovePrefix(Box<str>),
    /// `expires`. Only the last one applies, and only to the same statuses as `Add`.
    Expires(ExpiresRule),
    /// A `Set` or a removal that applies only to responses that match the filter.
    Only(Arc<ResponseFilter>, Arc<Self>),
}

/// The `-s` and `-t` options of `more_set_headers`. An empty list matches all responses.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ResponseFilter {
    pub statuses: Vec<StatusCode>,
    pub media_types: Vec<Box<str>>,
}

impl ResponseFilter {
    pub fn matches(&self, status: StatusCode, headers: &Fields) -> bool {
        let content_type = headers
            .get(CONTENT_TYPE)
            .and_then(|value| value.to_str().ok());
        let has_type = |media_type: &str| {
            content_type
                .and_then(|value| value.strip_prefix(media_type))
                .is_some_and(|rest| rest.is_empty() || rest.starts_with(';'))
        };

        (self.statuses.is_empty() || self.statuses.contains(&status))
            && (self.media_types.is_empty() || self.media_types.iter().any(|own| has_type(own)))
    }
}

/// `expires`: sets `Expires` and `Cache-Control`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpiresRule {
    Off,
    Epoch,
    Max,
    After(Duration),
    Past(Duration),
}

impl HeaderRules {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Appends the rules of `other`, which apply after the existing ones.
    pub fn extend(&mut self, other: &Self) {
        self.input.extend_from_slice(&other.input);
        self.login_variables
            .extend_from_slice(&other.login_variables);
        self.request.extend_from_slice(&other.request);
        self.added.extend_from_slice(&other.added);

        self.response.extend_from_slice(&other.response);
        self.hidden.extend_from_slice(&other.hidden);
        replacements::nest(&mut self.replacements, &other.replacements);
        if let Some(flags) = &other.cookie_flags {
            self.add_cookie_flags(flags.iter().cloned());
        }
        self.body.extend(&other.body);

        self.ignores_accel_redirect |= other.ignores_accel_redirect;
        self.ignores_accel_buffering |= other.ignores_accel_buffering;
        for name in &other.passed_accel {
            self.pass_accel(name);
        }
    }

    pub(super) fn pass_accel(&mut self, name: &HeaderName) {
        if !self.passed_accel.contains(name) {
            self.passed_accel.push(name.clone());
        }
    }

    pub(super) fn add_cookie_flags(&mut self, flags: impl IntoIterator<Item = CookieFlags>) {
        Arc::make_mut(self.cookie_flags.get_or_insert_default()).extend(flags);
    }
}

impl ResponseRule {
    /// Returns the underlying change, without any response filter.
    pub fn change(&self) -> &Self {
        match self {
            Self::Only(_, rule) => rule,
            _ => self,
        }
    }

    /// Returns whether the rule comes from `add_header`.
    pub fn is_added(&self) -> bool {
        matches!(self, Self::Add { .. })
    }
}

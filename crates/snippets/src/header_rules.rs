//! Header fields that a route sets or removes in requests to its backend and in responses to
//! clients.

use std::sync::Arc;
use std::time::Duration;

use http::header::CONTENT_TYPE;
use http::{HeaderName, HeaderValue, StatusCode};
use portcullis_base::fields::Fields;

use super::body_rules::BodyRules;
use super::cookie_flags::CookieFlags;
use super::replacements::{self, Replacement};
use super::request_text::RequestText;

/// The rules of a block for header fields. Those of each list apply in their order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeaderRules {
    /// Changes to the request of the client, before access control.
    pub input: Vec<InputRule>,
    /// `auth_request_set`: variables whose values are computed from the response of `auth-url`.
    pub login_variables: Vec<(Box<str>, RequestText)>,
    /// For the backend only. An empty value removes the field.
    pub request: Vec<(HeaderName, RequestText)>,
    /// Appended to the fields of the request.
    pub added: Vec<(HeaderName, HeaderValue)>,
    pub response: Vec<ResponseRule>,
    /// `proxy_hide_header`: removed from the response of the backend, unless they are in
    /// `passed_accel`.
    pub hidden: Vec<HeaderName>,
    /// Only for responses of the backend, before the other rules.
    pub replacements: Vec<Replacement>,
    /// `None` inherits those of the enclosing block.
    pub cookie_flags: Option<Arc<Vec<CookieFlags>>>,
    pub body: BodyRules,
    /// `proxy_ignore_headers X-Accel-Redirect`. It restricts backends, so no inner block lifts it.
    pub ignores_accel_redirect: bool,
    /// `proxy_ignore_headers X-Accel-Buffering`.
    pub ignores_accel_buffering: bool,
    /// `proxy_pass_header`: the `X-Accel-*` fields that the client gets.
    pub passed_accel: Vec<HeaderName>,
}

/// A change to the request of the client, from `more_*_input_headers`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InputRule {
    /// An empty value removes the field.
    Set(HeaderName, RequestText),
    /// Removes all fields whose names start with this.
    RemovePrefix(Box<str>),
}

/// A change to the fields of a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResponseRule {
    /// Replaces the field of the backend.
    Set(HeaderName, RequestText),
    /// Keeps the field of the backend.
    Append(HeaderName, RequestText),
    /// `add_header`: appends after all other rules. Unless `always`, only for the statuses 200,
    /// 201, 204, 206 and redirects.
    Add {
        name: HeaderName,
        value: RequestText,
        always: bool,
    },
    Remove(HeaderName),
    /// Removes all fields whose names start with this.
    RemovePrefix(Box<str>),
    /// Only the last one applies, for the statuses of `Add`.
    Expires(Expiry),
    /// A `Set` or a removal that is only for some responses.
    Only(Arc<ResponseFilter>, Arc<Self>),
}

/// The options `-s` and `-t` of `more_set_headers`. An empty list matches all responses.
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
pub enum Expiry {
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

    /// Adds rules that apply after these.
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
    /// The change itself, whichever responses it is for.
    pub fn change(&self) -> &Self {
        match self {
            Self::Only(_, rule) => rule,
            _ => self,
        }
    }

    /// Whether it is an `add_header`.
    pub fn is_added(&self) -> bool {
        matches!(self, Self::Add { .. })
    }
}

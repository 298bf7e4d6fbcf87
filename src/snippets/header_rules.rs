//! Header fields that a route sets or removes in requests to its backend and in responses to clients.

use http::{HeaderName, HeaderValue};

use super::replacements::Replacement;
use super::request_text::RequestText;

/// Applied in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeaderRules {
    /// Changes to the request of the client, before access control.
    pub input: Vec<InputRule>,
    /// `auth_request_set`: variables that get a field of the response of `auth-url`.
    pub login_variables: Vec<(Box<str>, HeaderName)>,
    /// For the backend only. An empty value removes the field.
    pub request: Vec<(HeaderName, RequestText)>,
    /// Appended to the fields of the request.
    pub added: Vec<(HeaderName, HeaderValue)>,
    pub response: Vec<ResponseRule>,
    /// Only for responses of the backend, before the other rules.
    pub replacements: Vec<Replacement>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InputRule {
    /// An empty value removes the field.
    Set(HeaderName, RequestText),
    /// Removes all fields whose names start with this.
    RemovePrefix(Box<str>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResponseRule {
    /// Replaces the field of the backend.
    Set(HeaderName, RequestText),
    /// Keeps the field of the backend.
    Append(HeaderName, RequestText),
    /// `add_header`: appends after all other rules. Unless `always`, only for the statuses 200, 201, 204, 206 and
    /// redirects.
    Add {
        name: HeaderName,
        value: RequestText,
        always: bool,
    },
    Remove(HeaderName),
    /// Removes all fields whose names start with this.
    RemovePrefix(Box<str>),
}

impl HeaderRules {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Adds rules that apply after these.
    pub fn extend(&mut self, other: &Self) {
        self.input.extend_from_slice(&other.input);
        self.login_variables.extend_from_slice(&other.login_variables);
        self.request.extend_from_slice(&other.request);
        self.added.extend_from_slice(&other.added);
        self.response.extend_from_slice(&other.response);
        // As in nginx, inner replacements override the outer ones of their kind.
        self.replacements.retain(|outer| other.replacements.iter().all(|inner| inner.part != outer.part));
        self.replacements.extend_from_slice(&other.replacements);
    }
}

impl ResponseRule {
    /// Whether it is an `add_header`.
    pub fn is_added(&self) -> bool {
        matches!(self, Self::Add { .. })
    }
}

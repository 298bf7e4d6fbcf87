//! The table row that defines an annotation: its documentation, parser, effect and handling of
//! invalid values.

use portcullis_base::diagnostics::{
    Effect, Finding, NginxPart, Reason, Repair, has_leading_zeros, quoted,
};
use portcullis_base::names::object::ObjectName;
use portcullis_base::regex::RegexError;
use portcullis_snapshot::routing::fail_closed::FailClosedCause;
use portcullis_snippets::error::SnippetCauses;
use portcullis_snippets::places::VariableContext;
use portcullis_snippets::request_text::{UnknownVariable, replace_variables};
use portcullis_snippets::{SnippetError, places};

use super::stated::Stated;
use crate::routes::Reference;
use crate::routes::guards::GuardClass;
use crate::routes::references::Namespaces;

/// An annotation that has an effect.
pub struct Annotation {
    /// The name without the prefix.
    pub name: &'static str,
    /// The documentation, in Markdown.
    pub doc: &'static str,
    /// The valid values, worded to follow "must be".
    pub expects: &'static str,
    /// The behavior if the annotation is not set.
    pub default: &'static str,
    pub example: &'static str,
    pub on_invalid: OnInvalid,
    /// `None` if the annotation plays no role in access control, or if its absence could not go
    /// unnoticed.
    pub access: Option<AccessRole>,
    /// Applies a value. Changes nothing if it returns an error.
    pub apply: fn(&mut AnnotationValue<'_>, &mut Stated) -> Result<(), InvalidValue>,
}

/// Defines rows. The syntax is a doc comment followed by `"name": READER => effect, on_invalid,
/// default, example;`. An access control row ends with its [`AccessRole`].
macro_rules! annotations {
    ($(
        $(#[doc = $doc:literal])+
        $name:literal: $reader:expr => $effect:expr,
        $on_invalid:expr, $default:literal, $example:expr $(, $access:expr)?;
    )+) => {
        &[$($crate::annotations::row::Annotation {
            name: $name,
            doc: concat!($($doc),+).trim_ascii_start(),
            expects: $reader.expects,
            default: $default,
            example: $example,
            on_invalid: $on_invalid,
            access: [$($access)?].first().copied(),
            apply: |value, stated| $reader.apply(value, stated, $effect),
        },)+]
    };
}
pub(super) use annotations;

/// An annotation's role in access control, which determines which mistakes are reported.
#[derive(Clone, Copy)]
pub enum AccessRole {
    /// Without the annotation, more requests reach the backend.
    Guard(GuardClass),
    /// Without the annotation, the gateway accepts other certificates from the backend.
    VerifiesBackend,
    /// The annotation has no effect unless one of these is set.
    OptionOf(&'static [&'static str]),
}

/// How an invalid value is handled.
#[derive(Clone, Copy)]
pub enum OnInvalid {
    /// The default applies.
    Ignored,
    /// The annotation restricts access, so the routes of the object respond with 503.
    Closes,
    /// Like `Closes`, but calls a function that records additional state.
    ClosesWith(fn(&mut Stated)),
    /// `apply` sets a restrictive value.
    Narrows {
        apply: fn(&mut Stated),
        consequence: &'static str,
    },
}

/// The reason why an annotation value cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidValue {
    #[error("invalid")]
    Value,
    /// An invalid list entry. The message quotes the entry, because it only has room for the start
    /// of a long list.
    #[error("invalid")]
    Entry(Box<str>),
    #[error("not supported")]
    Unsupported,
    /// No default can replace the value, so the routes respond with 503. The text says what to do
    /// instead.
    #[error("not supported: {0}")]
    Refused(&'static str),
    #[error("invalid: {0}")]
    Regex(#[from] RegexError),
    #[error(transparent)]
    Snippet(#[from] SnippetError),
}

impl From<UnknownVariable> for InvalidValue {
    fn from(_: UnknownVariable) -> Self {
        Self::Unsupported
    }
}

/// An annotation value and its context. A reader also records references and warnings here.
pub struct AnnotationValue<'a> {
    /// The value, trimmed.
    pub text: &'a str,
    pub owner: &'a ObjectName,
    /// The value may name an object outside the namespace of `owner`.
    pub allows_other_namespaces: bool,
    /// The annotation has Portcullis's own prefix, so no manifest for ingress-nginx depends on it.
    pub is_own: bool,
    /// The objects that the value refers to.
    pub references: Vec<Reference>,
    /// Messages about parts of the value that have no effect.
    pub without_effect: Vec<String>,
    /// The directives and variables among those parts.
    pub ignored_parts: Vec<NginxPart>,
    /// The variables that snippets assign for the object.
    pub variables: &'a [Box<str>],
}

impl<'a> AnnotationValue<'a> {
    pub fn new(text: &'a str, owner: &'a ObjectName) -> Self {
        Self {
            text,
            owner,
            allows_other_namespaces: false,
            is_own: false,
            references: Vec::new(),
            without_effect: Vec::new(),
            ignored_parts: Vec::new(),
            variables: &[],
        }
    }

    /// Records variables that have no value where they are used.
    pub(super) fn report_unset_variables(&mut self, gaps: &SnippetCauses) {
        self.without_effect.extend(gaps.sentences());
        self.ignored_parts.extend(gaps.parts());
    }

    pub fn namespaces(&self) -> Namespaces {
        if self.allows_other_namespaces {
            Namespaces::Any
        } else {
            Namespaces::Own
        }
    }

    /// Returns the text with `$namespace` and `$ingress_name` expanded, so that they can be part of
    /// a host name.
    pub fn with_own_names(&self) -> String {
        replace_variables(self.text, |name| {
            let value = match name {
                "namespace" => &self.owner.namespace,
                "ingress_name" => &self.owner.name,
                _ => return None,
            };
            let is_fixed = !value.is_empty() && self.variables.iter().all(|own| **own != *name);
            is_fixed.then(|| value.to_string())
        })
    }
}

/// A parser for one kind of value, with its description for messages and the documentation.
pub struct ValueReader<T: 'static> {
    /// The valid values, worded to follow "must be".
    pub expects: &'static str,
    pub read: fn(&mut AnnotationValue<'_>) -> Result<T, InvalidValue>,
}

impl<T> ValueReader<T> {
    /// Parses `value` and passes the result to `effect`.
    pub fn apply(
        &self,
        value: &mut AnnotationValue<'_>,
        stated: &mut Stated,
        effect: fn(&mut Stated, T),
    ) -> Result<(), InvalidValue> {
        effect(stated, (self.read)(value)?);
        Ok(())
    }
}

impl Annotation {
    pub fn is_guard(&self) -> bool {
        self.guard_class().is_some()
    }

    /// Returns whether this is a guard, or an option without which a guard would be weaker.
    pub(super) fn restricts(&self) -> bool {
        self.is_guard() || self.access.is_some() && matches!(self.on_invalid, OnInvalid::Closes)
    }

    /// Returns whether this is a guard that keeps some clients from the backend.
    pub fn hides_backend(&self) -> bool {
        self.guard_class().is_some_and(GuardClass::hides_backend)
    }

    /// Returns the guards of which this is an option.
    pub fn option_of(&self) -> &'static [&'static str] {
        match self.access {
            Some(AccessRole::OptionOf(guards)) => guards,
            _ => &[],
        }
    }

    pub(crate) fn guard_class(&self) -> Option<GuardClass> {
        match self.access? {
            AccessRole::Guard(class) => Some(class),
            AccessRole::VerifiesBackend | AccessRole::OptionOf(_) => None,
        }
    }

    /// Returns whether `text` counts as a value. Whitespace alone counts if an invalid value
    /// restricts access.
    pub(super) fn is_set_by(&self, text: &str) -> bool {
        let text = if let OnInvalid::Ignored = self.on_invalid {
            text.trim()
        } else {
            text
        };
        !text.is_empty()
    }

    /// Returns the error for an invalid value, including its consequence.
    pub(super) fn invalid_value_error(
        &self,
        value: &AnnotationValue<'_>,
        invalid: &InvalidValue,
    ) -> Finding {
        let mut finding = self.describe(value, invalid);
        match self.handling(invalid) {
            OnInvalid::Ignored => {
                finding
                    .detail
                    .add_sentence(&format!("It is ignored. Default: {}.", self.default));
                finding.effect = Effect::Ignored;
            }
            OnInvalid::Closes | OnInvalid::ClosesWith(_) => finding.effect = Effect::UNAVAILABLE,
            OnInvalid::Narrows { consequence, .. } => {
                finding.detail.add_sentence(&format!("{consequence}."))
            }
        }
        finding
    }

    /// Describes what was expected and what is wrong with the value.
    fn describe(&self, value: &AnnotationValue<'_>, invalid: &InvalidValue) -> Finding {
        let name = self.name;
        let expected = format!("{name} must be {}", self.expects);

        // A snippet error names the rejected directives, so the value is not quoted.
        if let InvalidValue::Snippet(error) = invalid {
            let mut finding =
                Finding::error(Reason::SnippetRefused, format!("{expected}; {error}."));
            if let SnippetError::Unsupported(causes) = error {
                finding.repair = Repair::remove(causes.parts().collect());
            }
            return finding;
        }

        // For a list, only the invalid entry is quoted, so that the author can find it.
        let text = match invalid {
            InvalidValue::Entry(entry) => entry,
            _ => value.text,
        };
        let detail = format!("{expected}; {} is {invalid}.", quoted(text));
        let mut finding = Finding::error(Reason::InvalidAnnotation, detail);

        if has_leading_zeros(text) {
            finding.detail.add_sentence("Remove the leading zeros.");
        }

        // These errors already explain what is wrong.
        if matches!(invalid, InvalidValue::Refused(_) | InvalidValue::Regex(_)) {
            return finding;
        }

        // Only the start of the value is quoted, so the rejected variables are named too.
        // `Unsupported` means that the parser failed at a variable, so even a known variable may be
        // the cause.
        let is_unsupported = *invalid == InvalidValue::Unsupported;
        let place = VariableContext::of_annotation(name);
        let rejected = places::rejected(place, text, value.variables, is_unsupported);
        if let Some(variables) = rejected.sentences() {
            finding.detail.add_sentence(&variables);
        }
        finding.with_repair(Repair::remove(rejected.parts().collect()))
    }

    fn handling(&self, invalid: &InvalidValue) -> OnInvalid {
        if let InvalidValue::Refused(_) = invalid {
            OnInvalid::Closes
        } else {
            self.on_invalid
        }
    }

    /// Applies the consequence of an invalid value.
    pub(super) fn refuse(&self, invalid: &InvalidValue, stated: &mut Stated) {
        match self.handling(invalid) {
            OnInvalid::Ignored => {}
            OnInvalid::Closes => {
                stated.route.refusal = Some(FailClosedCause::Annotation(self.name))
            }
            OnInvalid::ClosesWith(apply) | OnInvalid::Narrows { apply, .. } => apply(stated),
        }
    }
}

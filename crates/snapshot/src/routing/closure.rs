//! Why a route serves no request.

use std::fmt;

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};

/// The kind of mistake that closes a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// The whole object is refused.
    Object,
    /// The path is invalid or has no backend.
    Path,
    /// It may restrict access, and is invalid or not supported. `jwt-*` stands for a misspelled one
    /// of that family.
    Annotation(&'static str),
    /// A valid guard of connections whose requests the gateway does not read.
    RequiresHttp(&'static str),
    Setting(&'static str),
    /// `strict-guards`: nothing enforces a guard that was meant for the route.
    Unenforced,
}

/// Why a route answers 503 in place of serving requests without a guard that was meant for them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Closure {
    pub cause: Cause,
    /// The object to correct: the route's own, its Gateway, or another object of its host.
    pub object: ObjectRef,
}

impl Cause {
    pub fn of(self, object: ObjectRef) -> Closure {
        Closure {
            cause: self,
            object,
        }
    }

    /// The name of the annotation or setting, or else `object`, `path` or `strict-guards`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Object => "object",
            Self::Path => "path",
            Self::Unenforced => "strict-guards",
            Self::Annotation(name) | Self::RequiresHttp(name) | Self::Setting(name) => name,
        }
    }

    /// Whether a diagnostic about the object has the details.
    pub fn is_explained_by(self, diagnostic: &Diagnostic) -> bool {
        if diagnostic.severity != Severity::Error {
            return false;
        }

        match (self, diagnostic.annotation()) {
            (Self::Object, _) => true,
            (Self::Unenforced, _) => matches!(
                diagnostic.reason,
                Reason::UnenforcedGuard
                    | Reason::UnenforcedPolicy
                    | Reason::MisplacedAnnotation
                    | Reason::UnknownAnnotation
                    | Reason::UnsupportedAnnotation
            ),
            (Self::Path, None) => diagnostic.field.starts_with("spec."),
            (Self::Annotation(name), Some(_)) if name.ends_with('*') => {
                diagnostic.reason == Reason::InvalidAnnotation
            }
            (Self::RequiresHttp(_), Some("ssl-passthrough")) => {
                diagnostic.reason == Reason::PassthroughRefused
            }
            (Self::Annotation(name) | Self::RequiresHttp(name), Some(other)) => name == other,
            _ => false,
        }
    }
}

/// What is wrong with an annotation that closes a route, as the words after its name.
pub fn fault_of_annotation(name: &str) -> &'static str {
    if name.ends_with("-secret") {
        "names a Secret that is missing or cannot be used here"
    } else {
        "is invalid or not supported"
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Object => f.write_str("the object is refused"),
            Self::Path => f.write_str("the path is invalid or has no backend"),
            Self::Annotation(name) => {
                write!(f, "the {name} annotation {}", fault_of_annotation(name))
            }
            Self::Unenforced => f.write_str("one of its guards is not enforced"),
            Self::RequiresHttp(name) => write!(f, "{name} requires HTTP"),
            Self::Setting(name) => write!(f, "the {name} setting is invalid or not supported"),
        }
    }
}

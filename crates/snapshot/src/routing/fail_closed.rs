//! Why a route fails closed.

use std::fmt;

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};

/// The kind of mistake that makes a route fail closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailClosedCause {
    /// The whole object is refused.
    Object,
    /// The path is invalid or has no backend.
    Path,
    /// An annotation that may restrict access is invalid or not supported. `jwt-*` stands for a
    /// misspelled annotation in that family.
    Annotation(&'static str),
    /// A guard is valid but needs HTTP, and the gateway relays these connections without reading
    /// their requests.
    RequiresHttp(&'static str),
    Setting(&'static str),
    /// `strict-guards`: nothing enforces a guard that was meant for the route.
    Unenforced,
}

/// Why a route answers 503 instead of serving requests without a guard that was meant for them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailClosed {
    pub cause: FailClosedCause,
    /// The object to correct: the route's own, its Gateway, or another object of its host.
    pub object: ObjectRef,
}

impl FailClosedCause {
    pub fn of(self, object: ObjectRef) -> FailClosed {
        FailClosed {
            cause: self,
            object,
        }
    }

    /// Returns the name of the annotation or setting, or else `object`, `path` or `strict-guards`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Object => "object",
            Self::Path => "path",
            Self::Unenforced => "strict-guards",
            Self::Annotation(name) | Self::RequiresHttp(name) | Self::Setting(name) => name,
        }
    }

    /// Returns whether `diagnostic`, which is about the same object, has the details of this cause.
    pub fn is_explained_by(self, diagnostic: &Diagnostic) -> bool {
        // Only an error makes a route fail closed.
        if diagnostic.severity != Severity::Error {
            return false;
        }

        match (self, diagnostic.annotation()) {
            // Any error can be the reason why the whole object was refused.
            (Self::Object, _) => true,
            (Self::Unenforced, _) => matches!(
                diagnostic.reason,
                Reason::EmptyAnnotation
                    | Reason::UnenforcedGuard
                    | Reason::UnenforcedPolicy
                    | Reason::MisplacedAnnotation
                    | Reason::UnknownAnnotation
                    | Reason::UnsupportedAnnotation
            ),
            (Self::Path, None) => diagnostic.field.starts_with("spec."),
            // A name such as `jwt-*` stands for a misspelled annotation, so it cannot be compared.
            (Self::Annotation(name), Some(_)) if name.ends_with('*') => {
                diagnostic.reason == Reason::InvalidAnnotation
            }
            // A guard that needs HTTP is reported on the annotation that turns HTTP off.
            (Self::RequiresHttp(_), Some("ssl-passthrough")) => {
                diagnostic.reason == Reason::PassthroughRefused
            }
            (Self::Annotation(name) | Self::RequiresHttp(name), Some(other)) => name == other,
            _ => false,
        }
    }
}

impl fmt::Display for FailClosed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let owner = self.object.noun();
        let noun = self.object.annotation_noun();
        let is_site = self.object.site().is_some();
        match self.cause {
            FailClosedCause::Object => write!(f, "its {owner} is refused"),
            FailClosedCause::Path => f.write_str("its path is invalid or has no backend"),
            // A name with a prefix stands for a misspelled one, but a site's options have none.
            FailClosedCause::Annotation(name) if is_site && name.contains('/') => {
                f.write_str("its site has an unknown option")
            }
            // A site may have written these as `target-ca` and the like.
            FailClosedCause::Annotation(name) if is_site && name.starts_with("proxy-ssl-") => {
                f.write_str("a TLS option for its site's target is invalid, or its file is missing")
            }
            FailClosedCause::Annotation(name) => {
                let fault = match (name.ends_with("-secret"), is_site) {
                    (true, true) => "names something that is missing or cannot be used",
                    (true, false) => "names a Secret that is missing or cannot be used here",
                    (false, _) => "is invalid or not supported",
                };
                write!(f, "the {name} {noun} of its {owner} {fault}")
            }
            FailClosedCause::Unenforced => f.write_str("one of its guards is not enforced"),
            FailClosedCause::RequiresHttp(name) => write!(f, "{name} requires HTTP"),
            FailClosedCause::Setting(name) => {
                write!(f, "the {name} setting is invalid or not supported")
            }
        }
    }
}

//! What becomes of a version that an API server would refuse (`docs/adr/0100-one-meaning-of-invalid.md`).

use portcullis_base::diagnostics::Diagnostic;

use super::{Coverage, Covered, Errors, Object};

/// An invalid version of an object.
pub struct Invalid {
    /// The parts that can be served if no better version runs. For a policy, that is a denial.
    pub sound: Option<Object>,
    /// What its author probably meant it to cover.
    pub covers: Option<Covered>,
    pub errors: Errors,
    /// Why it is refused, if it is.
    pub problems: Vec<Diagnostic>,
}

/// Which version of an object is in effect.
///
/// In both cases the store then closes that version if it lacks a guard of the newest one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effective {
    /// The sound parts of the newest version.
    Newest,
    Running,
}

/// An edit that adds an error is refused, as by an API server. One that the running version has too
/// does not block it, so an object with an old mistake can still be changed.
pub fn effective(running: Option<&Errors>, newest: &Errors) -> Effective {
    match running {
        Some(running) if !newest.are_among(running) => Effective::Running,
        _ => Effective::Newest,
    }
}

impl Invalid {
    /// For an object of which a part is in another document. The caller reports that.
    pub fn incomplete() -> Self {
        Self {
            sound: None,
            covers: None,
            errors: Errors::of_whole_document(),
            problems: Vec::new(),
        }
    }

    /// What must be closed if the sound parts lack one of its guards.
    pub fn guarded_coverage(self) -> Option<Coverage> {
        match self.covers? {
            Covered::Named(coverage) if coverage.has_guarded_routes() => Some(*coverage),
            _ => None,
        }
    }

    /// Refuses the version with these `sound` parts. Returns what it covers, and the reasons.
    pub fn refuse(self, sound: Object) -> (Option<Coverage>, Vec<Diagnostic>) {
        let coverage = match self.covers {
            Some(Covered::Named(coverage)) => Some(*coverage),
            Some(Covered::Unnamed(_)) => None,
            None => Coverage::of_routes(sound),
        };
        (coverage, self.problems)
    }
}

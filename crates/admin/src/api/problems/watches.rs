//! One fault of the API server fails all watches, but is one problem.

use std::borrow::Cow;
use std::collections::BTreeMap;

use portcullis_base::diagnostics::{Diagnostic, Reason, Repair, Severity};

use crate::monitor::problem::plural;

/// Of the watches that fail with the same error, keeps the first, which counts the others.
pub fn merge(diagnostics: Vec<&Diagnostic>) -> Vec<Cow<'_, Diagnostic>> {
    let mut counts = BTreeMap::<_, usize>::new();
    for fault in diagnostics.iter().copied().filter_map(fault_of_watch) {
        *counts.entry(fault).or_default() += 1;
    }

    let mut merged = Vec::new();
    for diagnostic in diagnostics {
        match fault_of_watch(diagnostic).map_or(Some(1), |fault| counts.remove(&fault)) {
            None => {}
            Some(1) => merged.push(Cow::Borrowed(diagnostic)),
            Some(count) => {
                let others = plural(count - 1, "more resource");
                let mut first = diagnostic.clone();
                first
                    .detail
                    .add_sentence(&format!("The same applies to {others}."));
                merged.push(Cow::Owned(first));
            }
        }
    }
    merged
}

/// The diagnostic without the name of its watch. `None` if it is about something else.
fn fault_of_watch(diagnostic: &Diagnostic) -> Option<(Severity, Reason, &str)> {
    let Repair::RestoreWatch(error) = &diagnostic.repair else {
        return None;
    };
    Some((diagnostic.severity, diagnostic.reason, error))
}

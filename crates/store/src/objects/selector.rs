//! `spec.selector` of policies.

use std::collections::BTreeMap;

use super::metadata::decode_map;
use super::{Diagnostics, Field};
use portcullis_base::diagnostics::{Effect, Reason};

/// Labels in `selector.matchLabels`; empty if the policy applies to all workloads. `None` if it is
/// invalid: then the workloads are unknown, and denying all connections in the namespace would be
/// too much.
pub(super) fn decode(
    spec: &Field<'_>,
    diagnostics: &mut Diagnostics,
) -> Option<BTreeMap<String, String>> {
    let start = diagnostics.mark();
    let is_readable = spec.is_null() || spec.is_mapping(diagnostics);
    let mut labels = BTreeMap::new();
    if let Some(selector) = spec.get("selector") {
        selector.only(&["matchLabels"], diagnostics);
        labels = decode_map(&selector, "matchLabels", diagnostics);
        if labels
            .iter()
            .any(|(key, value)| key.is_empty() || key.contains('*') || value.contains('*'))
        {
            let field = selector.member("matchLabels");
            let message = "labels must have a key, and wildcards are not allowed";
            diagnostics.error(&field, Reason::InvalidSelector, message);
        }
    }

    // This relies on strict mode, and on the selector being the first field that is decoded in it.
    if !is_readable || diagnostics.is_refused() {
        let message = "the selector is invalid, so the policy is ignored";
        diagnostics.error(&spec.member("selector"), Reason::LeftOut, message);
        // Without a last good version, the policy closes nothing.
        diagnostics.revise(start, Effect::Refused, Effect::Unstated);
        return None;
    }
    Some(labels)
}

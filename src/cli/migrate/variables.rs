//! Names the unsupported variables of an invalid annotation. Its diagnostic quotes only the start of the value.

use std::collections::BTreeSet;

use portcullis_base::diagnostics::{Diagnostic, quoted};
use portcullis_settings::snippets::Snippet;
use portcullis_settings::snippets::request_text::{RequestText, split_name};
use portcullis_store::objects::Ingress;

use super::served::{annotation, short};

/// Limit for the length of a message.
const MAX_NAMED: usize = 100;

pub(super) fn named_in(diagnostic: &Diagnostic, ingress: &Ingress) -> Diagnostic {
    let mut diagnostic = diagnostic.clone();
    let value = annotation(ingress, short(&diagnostic.field)).filter(|it| it.contains('$'));
    let Some(value) = value.filter(|_| diagnostic.reason == "InvalidAnnotation") else { return diagnostic };
    let snippets =
        ["server-snippet", "configuration-snippet"].into_iter().filter_map(|it| annotation(ingress, it));
    let own: Vec<_> = snippets.flat_map(Snippet::variables_in).collect();
    let names: BTreeSet<_> = value.split('$').skip(1).map(|part| split_name(part).0).collect();
    let is_unknown = |name: &&str| {
        !name.is_empty() && RequestText::parse_in_snippet(&format!("${{{name}}}"), &own).is_err()
    };
    for name in names.into_iter().filter(is_unknown).take(MAX_NAMED) {
        diagnostic.message += &format!(" The variable {} is not supported.", quoted(&format!("${name}")));
    }
    diagnostic
}

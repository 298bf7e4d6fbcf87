//! What the gate would do with changed Secrets, for the admission webhook and `portcullis diff`.

use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, Reason, Severity};
use portcullis_certs::gate::Flaw;
use portcullis_settings::Settings;
use portcullis_store::objects::Kind;
use portcullis_store::{Changes, Store};

use super::waits::FIRST_ANSWER;
use crate::{Compiled, compile};

/// Besides those of a [`Flaw`] or an unusable Secret. Their messages name no object except the Secret.
const REASONS: [Reason; 4] = [
    Reason::HostMismatch,
    Reason::InvalidCertificateRef,
    Reason::KeyPairMissing,
    Reason::SecretNotFound,
];

/// The new problems of certificates after `changes`, once the usual wait for a staple is over.
pub fn preview(
    store: &Store,
    changes: &Changes,
    settings: &Arc<Settings>,
    previous: &Compiled,
    now: i64,
) -> Vec<Diagnostic> {
    let mut next = compile(store, changes, settings, previous, now);
    if next.recheck_at().is_some_and(|at| at <= now + FIRST_ANSWER) {
        next = compile(
            store,
            &Changes::default(),
            settings,
            &next,
            now + FIRST_ANSWER,
        );
    }
    let secrets = changes.secrets.iter().filter_map(|name| store.secret(name));
    let errors: Vec<_> = secrets
        .filter_map(|it| Some(it.pair.as_ref()?.as_ref().err()?.reason()))
        .collect();
    let is_wanted = |it: &&Diagnostic| {
        let is_about_secret = it
            .object
            .as_ref()
            .is_some_and(|object| object.kind == Kind::Secret);
        let mut reasons = Flaw::ALL
            .iter()
            .map(|flaw| flaw.reason())
            .chain(REASONS)
            .chain(errors.iter().copied());
        it.severity > Severity::Info
            && it.reason != Reason::HostConflict
            && (is_about_secret || reasons.any(|reason| reason == it.reason))
    };
    let mut found: Vec<_> = next
        .report
        .new_since(&previous.report)
        .into_iter()
        .filter(is_wanted)
        .cloned()
        .collect();
    found.sort();
    found.dedup();
    found
}

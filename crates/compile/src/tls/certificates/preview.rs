//! Predicts what the gate would do with changed Secrets, for the admission webhook and
//! `portcullis diff`.

use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Diagnostic, Reason, Severity};
use portcullis_certs::gate::Flaw;
use portcullis_settings::Settings;
use portcullis_store::objects::Kind;
use portcullis_store::{Changes, Store};

use super::waits::CRL_DOWNLOAD;
use crate::{Compiled, compile};

/// The reasons to report in addition to those of a [`Flaw`] or an unusable Secret. Their messages
/// name no object except the Secret.
const REASONS: [Reason; 4] = [
    Reason::HostMismatch,
    Reason::InvalidCertificateRef,
    Reason::KeyPairMissing,
    Reason::SecretNotFound,
];

/// The result of a change that is not applied.
pub struct Preview {
    pub compiled: Compiled,
    /// The certificate problems that the change would introduce.
    pub problems: Vec<Diagnostic>,
}

/// Compiles `changes` without applying them, and returns the result once the usual waits for checks
/// are over.
pub fn preview(
    store: &Store,
    changes: &Changes,
    settings: &Arc<Settings>,
    previous: &Compiled,
    now: Timestamp,
) -> Preview {
    let mut next = compile(store, changes, settings, previous, now);

    // A renewal may be waiting for its checks. Skip ahead by the longest usual wait, which is for a
    // CRL.
    if next.recheck_at().is_some_and(|at| at <= now + CRL_DOWNLOAD) {
        let later = now + CRL_DOWNLOAD;
        next = Compiled {
            changed_hosts: next.changed_hosts.clone(),
            ..compile(store, &Changes::default(), settings, &next, later)
        };
    }

    // Only certificate problems are reported: invalid Secrets, the flaws that renewal checks find,
    // and a few fixed reasons.
    let secrets = changes.secrets.iter().filter_map(|name| store.secret(name));
    let mut reasons: Vec<_> = secrets
        .filter_map(|secret| Some(secret.pair.as_ref()?.as_ref().err()?.reason()))
        .collect();
    reasons.extend(Flaw::ALL.iter().map(|flaw| flaw.reason()));
    reasons.extend(REASONS);

    let mut found: Vec<_> = next
        .report
        .new_since(&previous.report)
        .into_iter()
        .filter(|diagnostic| is_certificate_problem(diagnostic, &reasons))
        .cloned()
        .collect();
    found.sort();
    found.dedup();
    Preview {
        compiled: next,
        problems: found,
    }
}

fn is_certificate_problem(diagnostic: &Diagnostic, reasons: &[Reason]) -> bool {
    let object = diagnostic.object.as_ref();
    let is_about_secret = object.is_some_and(|object| object.kind == Kind::Secret);
    diagnostic.severity > Severity::Info
        && diagnostic.reason != Reason::HostConflict
        && (is_about_secret || reasons.contains(&diagnostic.reason))
}

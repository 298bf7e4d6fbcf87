//! Session ticket keys that all replicas share, from a Secret. Invalid or missing keys keep the
//! last good ones in use.

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};
use portcullis_settings::Settings;
use portcullis_store::Store;
use portcullis_store::objects::{Kind, TICKET_KEYS_TYPE};
use portcullis_tls::tickets::SharedKeys;

use crate::phase::{Input, Output};
use crate::report::Subject;

pub(crate) fn compile(input: Input<'_>, keys: &mut Option<SharedKeys>, out: &mut Output<'_>) {
    if input.scope.ticket_keys {
        let (new, found) = read_keys(input.store, input.settings, keys.take());
        *keys = new;
        out.report.set(Subject::TicketKeys, found);
    }
}

/// Invalid keys in the Secret are reported when it is decoded.
fn read_keys(
    store: &Store,
    settings: &Settings,
    previous: Option<SharedKeys>,
) -> (Option<SharedKeys>, Vec<Diagnostic>) {
    let Some(name) = &settings.ssl_session_ticket_secret else {
        return (None, Vec::new());
    };

    let (field, reason, problem) = match store.secret(name) {
        Some(secret) => match &secret.ticket_keys {
            Some(keys) if !keys.is_empty() => return (Some(keys.clone()), Vec::new()),
            Some(_) => (
                "data",
                Reason::NoTicketKeys,
                "the Secret has no valid session ticket key".to_owned(),
            ),
            None => {
                let problem = format!(
                    "the Secret with session ticket keys must have the type {TICKET_KEYS_TYPE}"
                );
                ("type", Reason::WrongSecretType, problem)
            }
        },
        None => {
            let absence = store.absence_of(name);
            let problem = format!("Secret {name} with session ticket keys {absence}");
            ("", absence.reason(), problem)
        }
    };

    let meanwhile = match previous {
        Some(_) => "the last valid keys stay in use",
        None => "replicas cannot resume TLS sessions of each other",
    };
    let object = ObjectRef::new(Kind::Secret, name);
    let found = Diagnostic::new(
        Severity::Error,
        object,
        field,
        reason,
        format!("{problem}; {meanwhile}"),
    );
    (previous, vec![found])
}

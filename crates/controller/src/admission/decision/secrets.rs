//! Review of a TLS Secret: says what the gate will do with it, and never denies.

use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Severity};
use portcullis_compile::Compiled;
use portcullis_compile::tls::certificates::preview;
use portcullis_settings::Settings;
use portcullis_store::Store;
use portcullis_store::objects::{Decoded, Diagnostics, Element, Kind, Object, Secret};

use super::{is_watched, sentence};

/// `None` for Secrets without a certificate.
pub(super) fn decode(element: &Element<'_>) -> Option<Secret> {
    match Object::decode(
        "v1",
        Kind::Secret.as_str(),
        element,
        &mut Diagnostics::new(),
    ) {
        Decoded::Object(Object::Secret(secret)) => secret.pair.is_some().then_some(secret),
        _ => None,
    }
}

/// The warnings. `store` is unchanged afterwards.
pub(super) fn review(
    secret: Secret,
    store: &mut Store,
    compiled: &Compiled,
    settings: &Arc<Settings>,
    now: i64,
) -> Vec<String> {
    let name = secret.metadata.name.clone();
    if !is_watched(store, settings, &name.namespace) {
        return Vec::new();
    }
    let length = |secret: &Secret| {
        secret
            .key_pair()
            .map_or(0, |pair| pair.certified.cert.len())
    };
    let about = ObjectRef::new(Kind::Secret, &name);
    let written = length(&secret);
    let mut found = secret.diagnostics();
    let served = store.with_secret(secret, |store, changes| {
        found.extend(preview(store, changes, settings, compiled, now));
        store.secret(&name).map_or(0, |secret| length(secret))
    });
    // A Gateway of another namespace may refer to the Secret: its message is shown, but not its name.
    let mention = format!("Secret {name} ");
    found.retain(|it| {
        it.severity > Severity::Info
            && (it.object.as_ref() == Some(&about) || it.message.contains(&mention))
    });
    let anonymous = |it: Diagnostic| {
        let field = if it.object.as_ref() == Some(&about) {
            it.field
        } else {
            String::new()
        };
        sentence(
            &Diagnostic {
                object: None,
                field,
                ..it
            },
            &about,
        )
    };
    let mut warnings: Vec<_> = found.into_iter().map(anonymous).collect();
    warnings.sort();
    warnings.dedup();
    if served > written {
        warnings.push("tls.crt lacks an intermediate certificate, which the gateway adds from an earlier or another chain of the namespace. A new replica may lack it: append it.".into());
    }
    warnings
}

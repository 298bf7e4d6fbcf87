//! API keys: looks up the Secret in `api-key-secret`.

use std::sync::Arc;

use http::HeaderName;
use portcullis_base::diagnostics::Reason;
use portcullis_snapshot::access::api_keys::{ApiKeyAuth, MAX_LENGTH, MIN_LENGTH};
use portcullis_store::Store;
use portcullis_store::routes::effects::{API_KEY_NAME, StatedApiKey};

use crate::problem::{AnnotationProblem, required_secret};

pub(crate) const API_KEY_SECRET: &str = "api-key-secret";

/// Returns the requirements for a key, as part of a message.
pub(crate) fn rule() -> String {
    format!(
        "each needs {MIN_LENGTH} to {MAX_LENGTH} ASCII characters without spaces, and must differ \
         from the others"
    )
}

/// Reads a route's API keys from the Secret in `api-key-secret`. Any problem makes the route fail
/// closed.
pub(crate) fn resolve(
    stated: &StatedApiKey,
    store: &Store,
) -> Result<Arc<ApiKeyAuth>, AnnotationProblem> {
    let invalid = |why: String| {
        AnnotationProblem::fail_closed(API_KEY_SECRET, Reason::InvalidAnnotation, why)
    };
    let Some(name) = stated.secret.clone() else {
        return Err(invalid(format!(
            "The other api-key-* options require {API_KEY_SECRET}, the name of a Secret with \
             keys"
        )));
    };
    let name = name.map_err(|error| invalid(format!("The value of {API_KEY_SECRET} {error}")))?;

    // `users` holds all credentials that were parsed from the Secret, including API keys. It is
    // `None` for a Secret with a TLS key pair or ticket keys, whose values must never serve as API
    // keys.
    let lists = required_secret(store, API_KEY_SECRET, &name)?
        .users
        .as_ref();
    let Some(keys) = lists
        .map(|lists| lists.api_keys.clone())
        .filter(|keys| !keys.is_empty())
    else {
        let why = format!("Secret {name} has no usable API key: {}", rule());
        return Err(AnnotationProblem::fail_closed(
            API_KEY_SECRET,
            Reason::NoApiKeys,
            why,
        ));
    };

    let (field, name_field) = fields(stated);
    Ok(Arc::new(ApiKeyAuth {
        keys,
        secret: name,
        field,
        name_field,
    }))
}

/// Returns the request headers that carry the key and the key's name.
pub(crate) fn fields(stated: &StatedApiKey) -> (HeaderName, HeaderName) {
    let for_key = stated.field.clone();
    let for_name = stated.name_field.clone();
    (
        for_key.unwrap_or(HeaderName::from_static("x-api-key")),
        for_name.unwrap_or(API_KEY_NAME),
    )
}

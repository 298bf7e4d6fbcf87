//! TLS to backends (`proxy-ssl-*`): the gateway's client certificate, and the CAs that verify
//! backends.

use std::sync::Arc;

use portcullis_base::diagnostics::{ObjectRef, Reason, Repair};
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::keys::KeyPair;
use portcullis_settings::Settings;
use portcullis_snapshot::routing::hosts::{BackendProtocol, BackendTls};
use portcullis_store::Store;
use portcullis_store::objects::Secret;
use portcullis_store::routes::RouteSet;
use portcullis_store::routes::effects::{BackendEffects, Effects, StatedTls};
use portcullis_tls::client::{self, BackendTrust, ClientTls};

use crate::problem::AnnotationProblem;
use crate::tls::bundles::why_key_pair_is_no_ca;
use crate::tls::certificates::backends::BackendClientCertificates;

const PROXY_SSL_SECRET: &str = "proxy-ssl-secret";

/// Returns the warning for a client certificate that backends will reject. It is still presented,
/// because some backends do not check the key usage.
pub(crate) fn without_client_auth(secret: &ObjectName, pair: &KeyPair) -> Option<String> {
    pair.lacks_client_auth.then(|| {
        format!(
            "The extended key usage of the certificate in Secret {secret} lacks clientAuth, so \
             backends that verify client certificates reject it. Public CAs no longer include \
             clientAuth: use a certificate from a private CA."
        )
    })
}

/// Returns whether connections to a backend use these options.
pub(crate) fn applies(backend: &BackendEffects) -> bool {
    use BackendProtocol::{ClientScheme, Grpcs, Https};
    matches!(backend.protocol(), Https | Grpcs | ClientScheme) && !backend.mtls
}

/// Returns whether backend certificates are verified with a CA.
pub fn verifies(stated: &StatedTls, store: &Store) -> bool {
    // A CA without a client certificate has no purpose but verification. ingress-nginx ignores it.
    stated.verify.unwrap_or_else(|| {
        let name = stated.secret.iter().flatten().next();
        let secret = name.and_then(|name| store.ca_secret(name));
        stated.has_own_prefix
            && secret.is_some_and(|it| it.client_ca.is_some() && it.pair.is_none())
    })
}

/// Returns whether the gateway's own requests to the passthrough backend of `set` need TLS. If
/// passthrough is disabled, an explicit `backend-protocol` decides instead.
pub(crate) fn has_tls_backend(set: &RouteSet, settings: &Settings) -> bool {
    set.host_effects.passthrough.is_some()
        && settings.is_nginx()
        && (settings.enable_ssl_passthrough || set.effects.backend.protocol.is_none())
}

/// Returns a copy of `effects` for a backend that terminates TLS.
pub(crate) fn with_tls(effects: &Effects) -> Effects {
    let mut secured = effects.clone();
    secured.backend.protocol = Some(match effects.backend.protocol() {
        BackendProtocol::H2c | BackendProtocol::Grpcs => BackendProtocol::Grpcs,
        BackendProtocol::Http1 | BackendProtocol::Https | BackendProtocol::ClientScheme => {
            BackendProtocol::Https
        }
    });
    secured
}

/// Builds the TLS client from a route's `proxy-ssl-*` options.
pub(crate) fn resolve(
    stated: &StatedTls,
    store: &Store,
    certificates: &BackendClientCertificates,
) -> Result<Arc<BackendTls>, AnnotationProblem> {
    let name = stated.secret.as_ref().map(Result::as_ref).transpose();
    let name = name.map_err(|error| {
        let why = format!("The value of {PROXY_SSL_SECRET} {error}");
        AnnotationProblem::fail_closed(PROXY_SSL_SECRET, Reason::InvalidSecretName, why)
    })?;

    // A held certificate is the last good client certificate, which stays in use while its Secret
    // is deleted or its replacement fails the renewal checks.
    let held = name.and_then(|name| certificates.held(name));

    let secret = match name.map(|name| (name, store.ca_secret(name))) {
        None => None,
        Some((name, Some(secret))) => Some((name, &**secret)),
        // The Secret is deleted, but its client certificate is held for a grace period. Trust in
        // its CA ends immediately, so this only works without verification.
        Some((_, None)) if held.is_some() && stated.verify != Some(true) => None,
        Some((name, None)) => {
            let absence = store.missing_secret_reason(name);
            let problem = AnnotationProblem::fail_closed(
                PROXY_SSL_SECRET,
                absence.reason(),
                store.absence_of_ca(name),
            );
            return Err(problem.with_repair(absence.repair()));
        }
    };
    let own = match held {
        // While a new certificate is held back, because it has failed the renewal checks, the
        // previous one is presented.
        Some(held) => Some(&*held.kept.certificate.pair),
        None => secret.map(own_certificate).transpose()?.flatten(),
    };

    let tls = ClientTls::to_backends(&client::BackendTlsOptions {
        own,
        accepted: backend_trust(store, stated, secret)?,
        versions: &stated.versions,
        ciphers: &stated.ciphers,
        sends_name: !stated.hides_name,
    });
    let tls = tls.map_err(|error| {
        let why = format!("proxy-ssl-ciphers and proxy-ssl-protocols cannot be used: {error}");
        AnnotationProblem::fail_closed("proxy-ssl-ciphers", Reason::InvalidAnnotation, why)
    })?;

    Ok(Arc::new(BackendTls {
        tls,
        name: stated.name.clone(),
    }))
}

fn own_certificate<'a>(
    (name, secret): (&ObjectName, &'a Secret),
) -> Result<Option<&'a KeyPair>, AnnotationProblem> {
    match &secret.pair {
        None => Ok(None),
        Some(Ok(pair)) => Ok(Some(pair)),
        Some(Err(error)) => Err(unusable(
            name,
            error.reason(),
            &format!("has no usable client certificate: {error}"),
        )),
    }
}

/// Returns which backend certificates to accept. Pins take precedence, and verification without a
/// Secret uses the public roots.
fn backend_trust(
    store: &Store,
    stated: &StatedTls,
    secret: Option<(&ObjectName, &Secret)>,
) -> Result<BackendTrust, AnnotationProblem> {
    if !stated.pins.is_empty() {
        return Ok(BackendTrust::Pinned(stated.pins.clone()));
    }

    if !verifies(stated, store) {
        return Ok(BackendTrust::Any);
    }
    let Some((name, secret)) = secret else {
        return Ok(BackendTrust::Public);
    };

    let authorities = store.authorities_of(secret).ok_or_else(|| {
        // A certificate file with its private key is stored like a Secret, but is never trusted as
        // a CA, so it needs different advice.
        let why = if secret.is_file() {
            format!(
                "{}. To send it as a client certificate and also verify backends, write a Secret \
                 with tls.crt, tls.key and ca.crt",
                why_key_pair_is_no_ca(store, name)
            )
        } else {
            format!("Secret {name} has no ca.crt to verify backends with")
        };
        AnnotationProblem::fail_closed(PROXY_SSL_SECRET, Reason::BackendCaMissing, why)
    })?;
    let authorities = authorities.map_err(|error| {
        let why = format!("cannot be used to verify backends with: {error}");
        unusable(name, Reason::InvalidBackendCa, &why)
    })?;
    Ok(BackendTrust::IssuedBy(
        authorities,
        // As in nginx, the default verification depth is 1.
        stated.depth.unwrap_or(1),
    ))
}

fn unusable(secret: &ObjectName, reason: Reason, why: &str) -> AnnotationProblem {
    let repair = Repair::CorrectOther(ObjectRef::new(Kind::Secret, secret), "data".into());
    AnnotationProblem::fail_closed(PROXY_SSL_SECRET, reason, format!("Secret {secret} {why}"))
        .with_repair(repair)
}

//! Certificates that nothing provides for a name any more, and that stay because it would get none that covers it.

use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::map::{Binding, CertificateMap, Hold};
use portcullis_store::objects::{Kind, SecretOrigin};
use portcullis_store::routes::RouteSet;

use super::claims::Resolver;
use super::gate::{Gate, RECHECK, inherited, is_issued};
use super::validity::date;

/// `requester` names `host` without a Secret. `served` are the certificates of all names.
pub(super) fn keep(
    resolver: &mut Resolver<'_>,
    host: &HostPattern,
    requester: Option<&Arc<RouteSet>>,
    served: &CertificateMap,
) -> Vec<Binding> {
    let gate = resolver.gate;
    let covers = |it: &Binding| gate.is_good(it) && it.certificate.pair.covers(host);
    let mut kept = Vec::new();
    for binding in resolver
        .bindings()
        .filter(|it| gate.is_good(it) && it.missing_since.is_none())
    {
        let Some(secret) = binding.certificate.secret.as_ref() else {
            continue;
        };
        if inherited(served, host).iter().any(covers) {
            break;
        }
        let until = date(binding.certificate.pair.accepted_until);
        if let Some(ingress) = &binding.ingress {
            let is_moving = |set: &&Arc<RouteSet>| set.name().namespace == ingress.namespace;
            let Some(set) = requester
                .filter(is_moving)
                .filter(|_| gate.settings.issues_certificates())
            else {
                continue;
            };
            let message = format!(
                "{host} keeps its previous certificate until one is issued, at most until {until}"
            );
            resolver.diagnostics.push(Diagnostic::new(
                Severity::Info,
                set.object(),
                "spec.tls",
                Reason::AwaitingCertificate,
                message,
            ));
            kept.push(binding.clone().held(Hold::Moving));
        } else if let Some(source) =
            source_of(gate, secret).filter(|_| gate.is_needed(host, served))
        {
            let message = format!(
                "the certificate of Secret {source} does not cover {host}: the previous certificate stays in use for \
                 that name until {until}; {}",
                gate.advice(source)
            );
            let object = ObjectRef::new(Kind::Secret, source);
            resolver.diagnostics.push(Diagnostic::new(
                Severity::Error,
                object,
                "",
                Reason::HostMismatch,
                message,
            ));
            resolver.recheck(gate.now.saturating_add(RECHECK));
            kept.push(binding.clone().held(Hold::NameLost));
        }
    }
    kept
}

/// The file or default certificate that has replaced the one of `secret`. `None` after a withdrawal or an acceptance.
fn source_of<'a>(gate: &Gate<'a>, secret: &'a ObjectName) -> Option<&'a ObjectName> {
    let source = match gate
        .store
        .secret(secret)
        .filter(|_| !is_issued(secret))?
        .origin
    {
        SecretOrigin::PemPair => secret,
        SecretOrigin::Object => gate.settings.default_ssl_certificate.as_ref()?,
    };
    (!gate.accepts_current(source)).then_some(source)
}

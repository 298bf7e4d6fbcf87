//! Certificates that nothing provides for a name any more, and that stay because it would get none
//! that covers it.

use std::sync::Arc;

use portcullis_base::diagnostics::{Effect, Finding, ObjectRef, Reason};
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::map::{Binding, CertificateMap, Hold};
use portcullis_store::objects::{Kind, SecretOrigin};
use portcullis_store::routes::RouteSet;

use super::claims::ClaimResolver;
use super::gate::{RECHECK, RenewalGate, fallback_of, is_issued};
use super::validity::date;

/// Returns the previous certificates that `host` keeps.
///
/// `requester` names `host` without a Secret. `served` are the certificates of all names.
pub(super) fn keep(
    resolver: &mut ClaimResolver<'_>,
    host: &HostPattern,
    requester: Option<&Arc<RouteSet>>,
    served: &CertificateMap,
) -> Vec<Binding> {
    let gate = resolver.gate;
    let covers =
        |fallback: &Binding| gate.is_good(fallback) && fallback.certificate.pair.covers(host);

    let mut kept = Vec::new();
    for binding in resolver.bindings() {
        if !gate.is_good(binding) {
            continue;
        }
        if fallback_of(gate, served, host).iter().any(covers) {
            break;
        }

        kept.extend(match binding.ingress {
            Some(_) => keep_until_issued(resolver, host, binding, requester),
            None => keep_for_lost_name(resolver, host, binding, served),
        });
    }
    kept
}

/// Keeps the certificate of an Ingress whose namespace now requests an issued one for the host.
fn keep_until_issued(
    resolver: &mut ClaimResolver<'_>,
    host: &HostPattern,
    binding: &Binding,
    requester: Option<&Arc<RouteSet>>,
) -> Option<Binding> {
    let requester = requester?;
    let is_same_namespace = requester.name().namespace == binding.ingress.as_ref()?.namespace;
    if !is_same_namespace || !resolver.gate.settings.issues_certificates() {
        return None;
    }

    let binding = resolver.gate.unless_withdrawn(binding.clone())?;
    let until = date(resolver.gate.last_second_of(&binding));
    let message =
        format!("{host} keeps its previous certificate until one is issued, at most until {until}");
    let finding =
        Finding::info(Reason::AwaitingCertificate, message).with_effect(Effect::KeptPrevious);
    resolver
        .diagnostics
        .push(finding.at(requester.object(), "spec.tls"));
    Some(binding.held(Hold::Moving))
}

/// Keeps a PEM file's or the default certificate for a name that its renewal lacks, as long as
/// routes need that name.
fn keep_for_lost_name(
    resolver: &mut ClaimResolver<'_>,
    host: &HostPattern,
    binding: &Binding,
    served: &CertificateMap,
) -> Option<Binding> {
    let gate = resolver.gate;
    let source = source_of(gate, binding.certificate.secret.as_ref()?)?;
    if binding.missing_since.is_some() || !gate.is_needed(host, served) {
        return None;
    }

    let until = date(binding.certificate.pair.accepted_until);
    let message = format!(
        "the certificate of {source} does not cover {host}: the previous certificate stays \
         in use for that name until {until}",
        source = gate.store.source_of(source)
    );
    let object = ObjectRef::new(Kind::Secret, source);
    let finding = Finding::error(Reason::HostMismatch, message)
        .with_effect(Effect::KeptPrevious)
        .with_repair(gate.repair_for_lost_name(source));
    resolver
        .diagnostics
        .push(finding.at(object, "").with_hosts([host]));
    resolver.recheck(gate.now + RECHECK);
    Some(binding.clone().held(Hold::NameLost))
}

/// The file or default certificate that has replaced the one of `secret`. `None` after a withdrawal
/// or an acceptance.
fn source_of<'a>(gate: &RenewalGate<'a>, secret: &'a ObjectName) -> Option<&'a ObjectName> {
    if is_issued(secret) {
        return None;
    }

    let source = match gate.store.secret(secret)?.origin {
        SecretOrigin::PemPair => secret,
        SecretOrigin::Object => gate.settings.default_ssl_certificate.as_ref()?,
    };
    (!gate.accepts_current(source)).then_some(source)
}

//! `/api/v1/renewal`: what `portcullis certs undo` and `certs accept` must write for a host, and where.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Diagnostic, Effect, Reason};
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_base::state_files;
use portcullis_certs::lifetime::ValiditySummary;
use portcullis_certs::map::{CertificateBinding, ServedCertificate};
use serde::{Deserialize, Serialize};

use super::issuance::{find_listener, host_name};
use super::query::{ApiRejection, Query};
use crate::monitor::configuration::Configuration;
use crate::monitor::history::TrafficHistory;
use crate::monitor::problem::date;
use crate::monitor::repairs::Repairs;
use crate::{AdminState, to_json};

#[derive(Serialize, Deserialize)]
pub struct RenewalState {
    pub served: Vec<ServedVersion>,
    /// The host has a previous certificate because of a rejection.
    pub is_undone: bool,
    /// A host can have a certificate for each key type, so there can be several requests.
    pub undo: Vec<RenewalRequest>,
    pub accept: Vec<RenewalRequest>,
    /// Why a renewal is held.
    pub hold: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub struct ServedVersion {
    /// As in [`RenewalRequest::source`].
    pub name: (String, String),
    /// The Secret or file, in words.
    pub source: String,
    pub serial: String,
    pub issuer: String,
    pub valid_until: String,
    /// It is rejected, but nothing can take its place.
    pub is_rejected: bool,
}

/// The serial numbers to reject or to accept.
#[derive(Clone, Serialize, Deserialize)]
pub struct RenewalRequest {
    /// The namespace and name of their Secret, file or issued certificate.
    pub source: (String, String),
    pub serials: Vec<String>,
    /// The serial number that is served afterwards. For an undo without a predecessor, only another
    /// source could take over.
    pub result: Option<String>,
    pub place: Option<RequestPlace>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RequestPlace {
    /// An annotation of the source.
    Secret,
    /// The ConfigMap with the settings.
    ConfigMap(String, String),
    StateDir(PathBuf),
}

pub fn renewal(state: &AdminState, query: &Query, now: Timestamp) -> Result<String, ApiRejection> {
    let host = host_name(query.required("name")?)?;
    let observed = state.monitor.observe(now);
    let configuration = &*observed.survey.configuration;
    let snapshot = &configuration.snapshot;

    let name = host.to_string();
    let entry = snapshot.certificates_for(find_listener(snapshot, &name), &name);
    let mut bindings = Vec::from_iter(entry.into_iter().flat_map(|it| it.iter()));
    bindings.retain(|it| it.certificate.secret.is_some() && it.certificate.pair.covers(&host));

    let undo = undo_requests(configuration, &host, &bindings, &observed.history, now);

    let view = state.view();
    let about_host = |found: &&Diagnostic| concerns(found, &host, &bindings);
    let findings = Vec::from_iter(view.diagnostics.iter().filter(about_host));
    let hold = findings
        .iter()
        .find(|found| found.effect == Effect::KeptPrevious)
        .map(|found| found.message());

    let mut acceptable = BTreeMap::from_iter(
        bindings
            .iter()
            .filter_map(|it| open_serial(configuration, it)),
    );
    acceptable.extend(
        findings
            .iter()
            .filter_map(|found| found.repair.acceptable()),
    );
    let accept = acceptable
        .into_iter()
        .map(|(secret, serial)| request(configuration, secret, vec![serial.into()], Some(serial)));

    Ok(to_json(&RenewalState {
        served: bindings
            .iter()
            .map(|it| served_version(configuration, &it.certificate))
            .collect(),
        is_undone: bindings
            .iter()
            .any(|it| it.rejection.is_some() && it.hold.is_some()),
        undo,
        accept: accept.collect(),
        hold,
    }))
}

fn undo_requests(
    configuration: &Configuration,
    host: &HostPattern,
    bindings: &[&CertificateBinding],
    history: &TrafficHistory,
    now: Timestamp,
) -> Vec<RenewalRequest> {
    // If one of the host's certificates is in doubt, the renewals of the others are not meant. That
    // also keeps a repeated command from going back further.
    let has_warning =
        |binding: &CertificateBinding| configuration.flaw_of(&binding.certificate).is_some();
    let is_any_doubtful = bindings
        .iter()
        .any(|it| it.rejection.is_some() || has_warning(it));

    let mut requests = Vec::new();
    for binding in bindings.iter().filter(|it| it.rejection.is_none()) {
        let served = &binding.certificate;
        let Some(secret) = served
            .secret
            .as_ref()
            .filter(|_| has_warning(binding) || !is_any_doubtful)
        else {
            continue;
        };
        match Repairs(configuration).undo_plan(host, served, Some(history), now) {
            Some(plan) => requests.push(request(
                configuration,
                secret,
                plan.serials,
                Some(&plan.previous.pair.serial),
            )),
            None if has_warning(binding) => requests.push(request(
                configuration,
                secret,
                vec![served.pair.serial.to_string()],
                None,
            )),
            None => {}
        }
    }
    requests
}

/// A diagnostic lists only its first hosts, so the others are recognized by their Secret.
fn concerns(found: &Diagnostic, host: &HostPattern, bindings: &[&CertificateBinding]) -> bool {
    let replaced = found.repair.replaced_secret();
    let own = found
        .object
        .as_ref()
        .filter(|it| it.kind == Kind::Secret)
        .map(|it| &it.id);
    let mut secrets = bindings
        .iter()
        .filter_map(|it| it.certificate.secret.as_ref());
    replaced.is_some() && found.hosts.contains(host)
        || secrets.any(|it| replaced.or(own) == Some(it))
}

/// Returns the certificate that an undo has rejected, or the served one while an undo is possible.
/// Accepting it ends both.
fn open_serial<'a>(
    configuration: &Configuration,
    binding: &'a CertificateBinding,
) -> Option<(&'a ObjectName, &'a str)> {
    let certificate = &binding.certificate;
    let secret = certificate.secret.as_ref()?;
    if let Some(rejection) = &binding.rejection {
        return Some((secret, &rejection.serial));
    }

    let has_predecessor =
        binding.hold.is_none() && !configuration.predecessors.of(secret).is_empty();
    (has_predecessor || is_rejected(configuration, certificate))
        .then_some((secret, &certificate.pair.serial))
}

fn is_rejected(configuration: &Configuration, certificate: &ServedCertificate) -> bool {
    configuration
        .flaw_of(certificate)
        .is_some_and(|found| found.reason == Reason::RenewalRejected)
}

fn served_version(
    configuration: &Configuration,
    certificate: &Arc<ServedCertificate>,
) -> ServedVersion {
    let pair = &certificate.pair;
    ServedVersion {
        name: certificate.secret.as_ref().map(parts).unwrap_or_default(),
        source: certificate
            .secret
            .iter()
            .map(|it| configuration.inventory.source_of(it))
            .collect(),
        serial: pair.serial.to_string(),
        issuer: ValiditySummary::of_certificate(pair.leaf())
            .map(|leaf| leaf.issuer)
            .unwrap_or_default(),
        valid_until: date(pair.accepted_until),
        is_rejected: is_rejected(configuration, certificate),
    }
}

fn request(
    configuration: &Configuration,
    source: &ObjectName,
    serials: Vec<String>,
    result: Option<&str>,
) -> RenewalRequest {
    let settings = &configuration.snapshot.settings;
    let place = if !settings.source.capabilities().api_server {
        let folder = state_files::folder(settings.state_dir.as_deref()).ok();
        folder
            .and_then(|it| std::path::absolute(it).ok())
            .map(RequestPlace::StateDir)
    } else if Repairs(configuration).is_secret(source) {
        Some(RequestPlace::Secret)
    } else {
        let map = settings.configmap.as_ref().map(parts);
        map.map(|(namespace, name)| RequestPlace::ConfigMap(namespace, name))
    };
    RenewalRequest {
        source: parts(source),
        serials,
        result: result.map(Into::into),
        place,
    }
}

fn parts(name: &ObjectName) -> (String, String) {
    (name.namespace.to_string(), name.name.to_string())
}

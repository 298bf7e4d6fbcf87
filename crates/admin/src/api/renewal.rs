//! `/api/v1/renewal`: what `portcullis certs undo` and `certs accept` must write for a host, and where.

use std::path::PathBuf;
use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Diagnostic, Effect, Reason};
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_base::state_files;
use portcullis_certs::lifetime::ValiditySummary;
use portcullis_certs::map::{CertificateBinding, ServedCertificate};
use serde::{Deserialize, Serialize};

use super::issuance::{find_listener, host_name};
use super::query::{ApiRejection, Query};
use crate::monitor::configuration::Configuration;
use crate::monitor::problem::date;
use crate::monitor::repairs::Repairs;
use crate::{AdminState, to_json};

#[derive(Serialize, Deserialize)]
pub struct RenewalState {
    pub served: Vec<ServedVersion>,
    /// The host has a previous certificate because of a rejection.
    pub is_undone: bool,
    pub undo: Option<RenewalRequest>,
    pub accept: Option<RenewalRequest>,
    /// Why a renewal is held.
    pub hold: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub struct ServedVersion {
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

    // With several key types, the one with a warning is meant, or else the one that was renewed last.
    let mut renewals = Vec::from_iter(bindings.iter().map(|it| &*it.certificate));
    renewals.sort_by_key(|it| (configuration.flaw_of(it).is_some(), it.pair.not_before));
    let undo = renewals.iter().rev().find_map(|served| {
        let secret = served.secret.as_ref()?;
        match Repairs(configuration).undo_plan(&host, served, Some(&observed.history), now) {
            Some(plan) => Some(request(
                configuration,
                secret,
                plan.serials,
                Some(&plan.previous.pair.serial),
            )),
            None => {
                configuration.flaw_of(served)?;
                Some(request(
                    configuration,
                    secret,
                    vec![served.pair.serial.to_string()],
                    None,
                ))
            }
        }
    });

    let view = state.view();
    let about_host = |found: &&Diagnostic| concerns(found, &host, &bindings);
    let findings = Vec::from_iter(view.diagnostics.iter().filter(about_host));
    let acceptable = findings.iter().find_map(|found| found.repair.acceptable());
    let accept = acceptable.or_else(|| {
        bindings
            .iter()
            .find_map(|it| rejected_serial(configuration, it))
    });

    Ok(to_json(&RenewalState {
        served: bindings
            .iter()
            .map(|it| served_version(configuration, &it.certificate))
            .collect(),
        is_undone: bindings
            .iter()
            .any(|it| it.rejection.is_some() && it.hold.is_some()),
        undo,
        accept: accept.map(|(secret, serial)| {
            request(configuration, secret, vec![serial.into()], Some(serial))
        }),
        hold: findings
            .into_iter()
            .find(|found| found.effect == Effect::KeptPrevious)
            .map(Diagnostic::message),
    }))
}

/// A diagnostic lists only its first hosts, so the others are recognized by their Secret.
fn concerns(found: &Diagnostic, host: &HostPattern, bindings: &[&CertificateBinding]) -> bool {
    let Some(secret) = found.repair.replaced_secret() else {
        return false;
    };
    found.hosts.contains(host)
        || bindings
            .iter()
            .any(|it| it.certificate.secret.as_ref() == Some(secret))
}

/// Returns the certificate that an earlier undo has rejected. Accepting it takes that back.
fn rejected_serial<'a>(
    configuration: &Configuration,
    binding: &'a CertificateBinding,
) -> Option<(&'a ObjectName, &'a str)> {
    let certificate = &binding.certificate;
    let serial = match &binding.rejection {
        Some(rejection) => &rejection.serial,
        None => {
            Some(&certificate.pair.serial).filter(|_| is_rejected(configuration, certificate))?
        }
    };
    Some((certificate.secret.as_ref()?, serial))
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
    let parts = |name: &ObjectName| (name.namespace.to_string(), name.name.to_string());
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

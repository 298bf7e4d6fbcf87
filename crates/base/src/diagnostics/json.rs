//! The JSON form of a diagnostic, for the admin API and command output.

use std::borrow::Cow;

use serde::{Serialize, Serializer};

use super::{Diagnostic, Effect, MAX_HOSTS, ObjectRef, Reason, Repair, Severity};
use crate::names::HostPattern;

#[derive(Serialize)]
struct DiagnosticJson<'a> {
    severity: Severity,
    #[serde(skip_serializing_if = "Option::is_none")]
    file: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    object: Option<&'a ObjectRef>,
    field: &'a str,
    reason: Reason,
    message: String,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    hosts: &'a [HostPattern],
    #[serde(skip_serializing_if = "Option::is_none")]
    effect: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    repair: Option<RepairJson<'a>>,
}

#[derive(Serialize)]
struct RepairJson<'a> {
    action: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    object: Option<ObjectRef>,
    #[serde(skip_serializing_if = "Option::is_none")]
    or_accept_serial: Option<&'a str>,
}

impl Serialize for Diagnostic {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let status = match self.effect {
            Effect::Closed(status) => Some(status.as_u16()),
            _ => None,
        };
        let repair = (self.repair != Repair::Correct).then(|| RepairJson {
            action: self.repair.name(),
            object: self.repair.object(),
            or_accept_serial: self.repair.acceptable().map(|(_, serial)| serial),
        });

        DiagnosticJson {
            severity: self.severity,
            // serde would reject a path that is not UTF-8.
            file: self.file.as_ref().map(|file| file.to_string_lossy()),
            object: self.object.as_ref(),
            field: &self.field,
            reason: self.reason,
            message: self.message(),
            hosts: self.hosts.get(..MAX_HOSTS).unwrap_or(&self.hosts),
            effect: self.effect.name(),
            status,
            repair,
        }
        .serialize(serializer)
    }
}

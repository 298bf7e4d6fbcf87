//! The JSON form of a diagnostic, for the admin API and command output.

use serde::{Deserialize, Serialize, Serializer};

use super::{Diagnostic, Effect, MAX_HOSTS, ObjectRef, Repair, Severity};

/// Reasons and kinds are text, because a command also reads those of other versions.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DiagnosticJson {
    pub severity: Severity,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub object: Option<ObjectJson>,
    pub field: String,
    pub reason: String,
    pub message: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub effect: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repair: Option<RepairJson>,
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct ObjectJson {
    pub kind: String,
    pub namespace: String,
    pub name: String,
    /// The key of the site that the object stands for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub site: Option<String>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct RepairJson {
    action: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    object: Option<ObjectJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    or_accept_serial: Option<String>,
}

impl From<&ObjectRef> for ObjectJson {
    fn from(object: &ObjectRef) -> Self {
        Self {
            kind: object.kind.as_str().into(),
            namespace: object.namespace.to_string(),
            name: object.name.to_string(),
            site: object.site().map(Into::into),
        }
    }
}

impl From<&Diagnostic> for DiagnosticJson {
    fn from(found: &Diagnostic) -> Self {
        let status = match found.effect {
            Effect::Closed(status) => Some(status.as_u16()),
            _ => None,
        };
        let repair = (found.repair != Repair::Correct).then(|| RepairJson {
            action: found.repair.name().into(),
            object: found.repair.object().as_ref().map(Into::into),
            or_accept_serial: found.repair.acceptable().map(|(_, serial)| serial.into()),
        });

        Self {
            severity: found.severity,
            // serde would reject a path that is not UTF-8.
            file: found.file.as_ref().map(|file| file.display().to_string()),
            object: found.object.as_ref().map(Into::into),
            field: found.field.clone(),
            reason: found.reason.as_str().into(),
            message: found.message(),
            hosts: found
                .hosts
                .iter()
                .take(MAX_HOSTS)
                .map(ToString::to_string)
                .collect(),
            effect: found.effect.name().map(Into::into),
            status,
            repair,
        }
    }
}

impl Serialize for ObjectRef {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        ObjectJson::from(self).serialize(serializer)
    }
}

impl Serialize for Diagnostic {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        DiagnosticJson::from(self).serialize(serializer)
    }
}

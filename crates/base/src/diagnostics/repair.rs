//! How to fix a problem.

use std::path::PathBuf;
use std::sync::Arc;

use super::ObjectRef;
use crate::names::kind::Kind;
use crate::names::object::ObjectName;

/// The next step for the operator. It names no command, because that depends on how the gateway
/// was started.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Repair {
    /// Change the diagnostic's field as its message says.
    #[default]
    Correct,
    /// The mistake is in this field of another object.
    CorrectOther(ObjectRef, Box<str>),
    /// Create the object that the field refers to.
    Create(ObjectRef),
    /// Give this Service a ready endpoint.
    AddEndpoint(ObjectName),
    Grant(Box<SecretGrant>),
    /// Supply a certificate under this name. In a folder, files can stand in for the Secret.
    AddCertificate {
        secret: ObjectName,
        can_be_file: bool,
    },
    ReplaceCertificate(Box<CertificateReplacement>),
    /// Remove whatever prevents ACME or the local CA from issuing a certificate.
    UnblockOrder,
    /// Remove these parts of a snippet or template.
    Remove(Box<[NginxPart]>),
    /// Rename or remove either this definition or the one in the given file.
    Deduplicate(Arc<PathBuf>),
    /// Resolve this API server error. Several watches can report the same one.
    RestoreWatch(Box<str>),
}

/// The permission to read one Secret.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SecretGrant {
    pub secret: ObjectName,
    /// The gateway's ServiceAccount, if it is known.
    pub account: Option<ObjectName>,
}

/// A certificate that has to be replaced.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CertificateReplacement {
    pub secret: ObjectName,
    pub writer: CertificateWriter,
    pub alternative: Option<ReplacementAlternative>,
}

/// Where the next certificate has to come from.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CertificateWriter {
    /// ACME or the local CA.
    Gateway,
    File(Arc<PathBuf>),
    /// The name of the cert-manager Certificate. cert-manager would overwrite manual edits to the
    /// Secret.
    CertManager(Arc<str>),
    /// The person or tool that applies the Secret.
    Operator,
}

/// A way to avoid replacing the certificate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ReplacementAlternative {
    /// Wait until the certificate becomes valid.
    Wait,
    /// Take the host out of `spec.tls`.
    RemoveHost,
    /// Accept a flaw that some clients tolerate. `issuer` is the key of a CA that can be accepted
    /// instead, with the same effect.
    AcceptFlaw {
        serial: Box<str>,
        issuer: Option<Box<str>>,
    },
    /// Confirm that a name needs no certificate any more.
    AcceptLostName { serial: Box<str> },
}

/// A directive or variable in nginx's configuration language.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum NginxPart {
    Directive(Box<str>),
    /// The name starts with `$`.
    Variable(Box<str>),
}

impl Repair {
    pub fn create(kind: Kind, name: &ObjectName) -> Self {
        Self::Create(ObjectRef::new(kind, name))
    }

    pub fn remove(parts: Vec<NginxPart>) -> Self {
        if parts.is_empty() {
            Self::Correct
        } else {
            Self::Remove(parts.into())
        }
    }

    /// Returns the object to change or create, or `None` if it is the diagnostic's own object.
    pub fn object(&self) -> Option<ObjectRef> {
        Some(match self {
            Self::CorrectOther(object, _) | Self::Create(object) => object.clone(),
            Self::AddEndpoint(service) => ObjectRef::new(Kind::Service, service),
            Self::Grant(grant) => ObjectRef::new(Kind::Secret, &grant.secret),
            Self::AddCertificate { secret, .. } => ObjectRef::new(Kind::Secret, secret),
            Self::ReplaceCertificate(replacement) => {
                ObjectRef::new(Kind::Secret, &replacement.secret)
            }
            Self::Correct
            | Self::UnblockOrder
            | Self::Remove(_)
            | Self::Deduplicate(_)
            | Self::RestoreWatch(_) => return None,
        })
    }

    /// Returns the source of the certificate that has to be replaced.
    pub fn replaced_secret(&self) -> Option<&ObjectName> {
        match self {
            Self::ReplaceCertificate(replacement) => Some(&replacement.secret),
            _ => None,
        }
    }

    /// Returns the source and serial number of a certificate that the operator may accept instead.
    pub fn acceptable(&self) -> Option<(&ObjectName, &str)> {
        let Self::ReplaceCertificate(replacement) = self else {
            return None;
        };
        match replacement.alternative.as_ref()? {
            ReplacementAlternative::AcceptFlaw { serial, .. }
            | ReplacementAlternative::AcceptLostName { serial } => {
                Some((&replacement.secret, serial))
            }
            ReplacementAlternative::Wait | ReplacementAlternative::RemoveHost => None,
        }
    }

    /// Returns the name used in JSON, which is part of the interface.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Correct | Self::CorrectOther(..) | Self::Remove(_) | Self::Deduplicate(_) => {
                "correct"
            }
            Self::Create(_) | Self::AddCertificate { .. } => "create",
            Self::AddEndpoint(_) => "add_endpoint",
            Self::Grant(_) => "grant",
            Self::ReplaceCertificate(_) => "replace_certificate",
            Self::UnblockOrder => "unblock_order",
            Self::RestoreWatch(_) => "restore_watch",
        }
    }
}

impl SecretGrant {
    /// Returns the commands that create a Role and its RoleBinding. Valid names need no shell
    /// quoting.
    pub fn commands(&self) -> [String; 2] {
        let namespace = &self.secret.namespace;
        let name = &self.secret.name;
        let (role, account) = match &self.account {
            Some(account) => (
                format!("{}-reads-{name}", account.name),
                format!("{}:{}", account.namespace, account.name),
            ),
            // The ServiceAccount is unknown, so the operator has to fill in the placeholder.
            None => (format!("portcullis-reads-{name}"), "NAMESPACE:NAME".into()),
        };

        [
            format!(
                "kubectl -n {namespace} create role {role} --verb=get,list,watch \
                 --resource=secrets --resource-name={name}"
            ),
            format!(
                "kubectl -n {namespace} create rolebinding {role} --role={role} \
                 --serviceaccount={account}"
            ),
        ]
    }
}

impl CertificateWriter {
    /// Determines who writes `secret`. `file` is the file that it was loaded from, and
    /// `certificate` is the cert-manager Certificate that owns it.
    pub fn of(secret: &ObjectName, file: Option<&Arc<PathBuf>>, certificate: Option<&str>) -> Self {
        match (file, certificate) {
            _ if secret.is_path() => Self::File(Arc::new(PathBuf::from(&*secret.name))),
            _ if secret.is_issued() => Self::Gateway,
            (Some(file), _) => Self::File(file.clone()),
            (None, Some(certificate)) => Self::CertManager(certificate.into()),
            (None, None) => Self::Operator,
        }
    }
}

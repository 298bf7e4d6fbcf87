//! Renders a diagnostic's fields as its message.

use std::fmt;

use super::{CertificateReplacement, CertificateWriter, Effect, Repair, ReplacementAlternative};

/// Human-readable text. Code can extend and print it, but not search it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Detail(String);

impl Detail {
    pub fn append(&mut self, words: &str) {
        self.0.push_str(words);
    }

    pub fn add_sentence(&mut self, sentence: &str) {
        let stop = if self.0.ends_with(['.', '?']) {
            ""
        } else {
            "."
        };
        self.0 = format!("{}{stop} {sentence}", self.0);
    }

    /// Extends the last sentence.
    fn add_clause(&mut self, clause: &str) {
        self.0 = match self.0.strip_suffix('.') {
            Some(start) => format!("{start}{clause}."),
            None => format!("{}{clause}", self.0),
        };
    }
}

impl<T: Into<String>> From<T> for Detail {
    fn from(words: T) -> Self {
        Self(words.into())
    }
}

impl fmt::Display for Detail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

pub(super) fn render(detail: &Detail, effect: Effect, repair: &Repair) -> String {
    let mut message = detail.clone();
    if let Some(clause) = advice(repair) {
        message.add_clause(&clause);
    }
    if let Some(sentence) = effect.sentence() {
        message.add_sentence(&sentence);
    }
    message.0
}

impl Effect {
    /// Returns a sentence about how clients fail. Other effects have none, because only the detail
    /// can say what is used instead.
    pub fn sentence(self) -> Option<String> {
        let failure = match self {
            Self::Closed(status) => format!("Requests get {}", status.as_u16()),
            Self::Disconnected => "Connections fail".into(),
            _ => return None,
        };
        Some(format!("{failure} until this is corrected."))
    }
}

/// Returns the clause that explains the fix, or `None` if the detail already implies it.
fn advice(repair: &Repair) -> Option<String> {
    Some(match repair {
        // The commands are joined with `;`, so the binding is created even if the Role remains from
        // an earlier grant.
        Repair::Grant(grant) => format!(" (to grant it: `{}`)", grant.commands().join("; ")),
        Repair::AddCertificate { secret, .. } if secret.is_path() => "; add the file".into(),
        Repair::AddCertificate {
            can_be_file: true, ..
        } => "; add the certificate and its key to the folder".into(),
        Repair::AddCertificate { .. } => {
            "; create the Secret, or if cert-manager writes it, check its Certificate".into()
        }
        Repair::ReplaceCertificate(replacement) => format!("; {}", how_to_replace(replacement)),
        Repair::Deduplicate(first) => {
            format!(
                "; the other one is {}: rename or remove one",
                first.display()
            )
        }
        _ => return None,
    })
}

/// Describes how to replace a certificate, and the alternative if there is one.
fn how_to_replace(replacement: &CertificateReplacement) -> String {
    let replace = match &replacement.writer {
        CertificateWriter::Gateway => {
            "correct the settings of its issuer, and run portcullis certs renew".into()
        }
        CertificateWriter::File(_) => "replace the file".into(),
        CertificateWriter::CertManager(certificate) => format!(
            "correct Certificate {}/{certificate}, and let cert-manager renew it",
            replacement.secret.namespace
        ),
        CertificateWriter::Operator => "replace it".into(),
    };

    let (condition, serial) = match &replacement.alternative {
        None => return replace,
        Some(ReplacementAlternative::Wait) => return format!("wait until then, or {replace}"),
        Some(ReplacementAlternative::RemoveHost) => {
            return format!("{replace}, or remove the host from spec.tls");
        }
        Some(ReplacementAlternative::AcceptFlaw { serial, .. }) => {
            ("your clients work with it", serial)
        }
        Some(ReplacementAlternative::AcceptLostName { serial }) => {
            ("that name needs no certificate", serial)
        }
    };

    // Files and issued certificates have no Secret to annotate, so they are accepted in the
    // settings.
    let how = match replacement.writer {
        CertificateWriter::Gateway | CertificateWriter::File(_) => "setting accept-certificates",
        CertificateWriter::CertManager(_) | CertificateWriter::Operator => {
            "annotating the Secret with portcullis.dev/accept-certificate"
        }
    };
    format!("{replace}, or if {condition}, accept it by {how}: \"{serial}\"")
}

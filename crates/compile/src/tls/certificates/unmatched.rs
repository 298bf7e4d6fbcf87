//! Reports rejections that name no certificate, so that nobody waits for an undo that never comes.

use portcullis_base::diagnostics::{Diagnostic, Finding, Reason, Severity};
use portcullis_base::names::object::ObjectName;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::map::ServedCertificate;
use portcullis_settings::serial::Serial;
use portcullis_store::decisions::Decision;

use super::gate::RenewalGate;

impl RenewalGate<'_> {
    /// Reports an annotation on the Secret of `served` that rejects nothing. That is normal after a
    /// good renewal has ended an undo, so it is only a warning while an undo may be needed.
    pub(crate) fn unmatched_annotation(
        &self,
        served: &ServedCertificate,
        has_warning: bool,
    ) -> Option<Finding> {
        let secret = served.secret.as_ref()?;
        let text = self.annotation(secret, Decision::Reject.annotation())?;
        let listed = Vec::from_iter(Serial::parse_each(text).flatten());
        if listed.is_empty() || self.rejects_version_of(served, secret, &listed) {
            return None;
        }

        let message = format!(
            "reject-certificate has no effect, because the certificate's serial number is {}: \
             correct or remove the annotation",
            served.pair.serial
        );
        Some(Finding::new(
            severity(has_warning),
            Reason::RejectionUnmatched,
            message,
        ))
    }

    /// Reports a `reject-certificates` setting that rejects none of the certificates `in_use`.
    pub(crate) fn unmatched_setting<'c>(
        &self,
        mut in_use: impl Iterator<Item = &'c ServedCertificate>,
        has_warning: bool,
    ) -> Option<Diagnostic> {
        let listed = &self.settings.reject_certificates;
        let is_matched = |used: &ServedCertificate| {
            let mut secret = used.secret.iter();
            secret.any(|secret| self.rejects_version_of(used, secret, listed))
        };

        // A rejected certificate is out of use if a wildcard stands in for it.
        let mut stored = self.store.secrets().filter_map(|secret| secret.key_pair());
        if listed.is_empty() || in_use.any(is_matched) || stored.any(|pair| is_listed(pair, listed))
        {
            return None;
        }

        let message =
            "no certificate has one of these serial numbers: correct or remove the setting";
        let setting = Decision::Reject.setting();
        Some(Diagnostic::general(
            severity(has_warning),
            setting,
            Reason::RejectionUnmatched,
            message,
        ))
    }

    fn rejects_version_of(
        &self,
        used: &ServedCertificate,
        secret: &ObjectName,
        listed: &[Serial],
    ) -> bool {
        // An undo is in effect, perhaps against a later renewal from the rejected root.
        let current = self.store.secret(secret).and_then(|it| it.key_pair());
        let is_held = current.is_some_and(|it| it.digest != used.pair.digest);

        is_held || is_listed(&used.pair, listed)
    }
}

fn is_listed(pair: &KeyPair, listed: &[Serial]) -> bool {
    Serial::parse(&pair.serial).is_some_and(|serial| listed.iter().any(|it| it.stands_for(&serial)))
}

fn severity(has_warning: bool) -> Severity {
    if has_warning {
        Severity::Warning
    } else {
        Severity::Info
    }
}

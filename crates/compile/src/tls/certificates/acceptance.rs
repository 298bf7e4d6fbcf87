//! The certificates and issuers that the operator has accepted or rejected.

use portcullis_base::names::object::ObjectName;
use portcullis_certs::gate::Flaw;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::map::CertificateBinding;
use portcullis_settings::issuer_key::IssuerKey;
use portcullis_settings::serial::Serial;
use portcullis_store::decisions::Decision;
use portcullis_store::objects::{ACCEPT_ISSUER, REJECT_CERTIFICATE};

use super::gate::RenewalGate;

impl RenewalGate<'_> {
    /// Returns whether `pair`, which is from `secret`, may be served despite `flaw`.
    pub(super) fn tolerates(&self, flaw: Flaw, secret: &ObjectName, pair: &KeyPair) -> bool {
        self.accepts(secret, pair) || (flaw.is_about_issuer() && self.accepts_issuer(secret, pair))
    }

    /// Returns whether the operator has accepted the serial number of `pair`, which is from
    /// `secret`.
    pub(crate) fn accepts(&self, secret: &ObjectName, pair: &KeyPair) -> bool {
        let mut listed = self.listed(Decision::Accept, secret);
        listed.any(|listed| Serial::parse(&pair.serial) == Some(listed))
    }

    /// Returns whether the operator has rejected `pair`, which is from `secret`, and not also
    /// accepted it.
    pub(super) fn rejects(&self, secret: &ObjectName, pair: &KeyPair) -> bool {
        self.rejects_serial(secret, &pair.serial) && !self.accepts(secret, pair)
    }

    pub(super) fn rejects_binding(&self, binding: &CertificateBinding) -> bool {
        let certificate = &binding.certificate;
        let mut secret = certificate.secret.iter();
        secret.any(|secret| self.rejects(secret, &certificate.pair))
    }

    /// Returns why the operator's rejections keep `next` from replacing `previous`.
    pub(super) fn rejection(
        &self,
        previous: &CertificateBinding,
        next: &CertificateBinding,
    ) -> Option<Flaw> {
        let (secret, pair) = (next.certificate.secret.as_ref()?, &next.certificate.pair);
        if self.rejects(secret, pair) {
            return Some(Flaw::Rejected);
        }

        // A typo in the annotation does not end an undo.
        let rejection = previous.rejection.as_ref()?;
        let mut annotation = self.annotation(secret, REJECT_CERTIFICATE).into_iter();
        let has_typo = annotation.any(|text| Serial::parse_each(text).any(|it| it.is_none()));
        if !has_typo && !self.rejects_serial(secret, &rejection.serial) {
            return None;
        }

        // The issuer keeps renewing from its new root, and clients would reject each result.
        let flaw = if *rejection.serial == *pair.serial {
            Flaw::Rejected
        } else if rejection.is_repeated(&previous.certificate.pair, pair) {
            Flaw::RejectedRoot
        } else {
            return None;
        };
        (!self.tolerates(flaw, secret, pair)).then_some(flaw)
    }

    fn rejects_serial(&self, secret: &ObjectName, serial: &str) -> bool {
        let mut listed = self.listed(Decision::Reject, secret);
        listed.any(|listed| Serial::parse(serial).is_some_and(|it| listed.stands_for(&it)))
    }

    /// Returns the serial numbers that the settings, an annotation or a command list for `secret`.
    fn listed(&self, decision: Decision, secret: &ObjectName) -> impl Iterator<Item = Serial> {
        let setting = match decision {
            Decision::Reject => &self.settings.reject_certificates,
            Decision::Accept => &self.settings.accept_certificates,
        };
        let annotation = self.annotation(secret, decision.annotation());
        let command = self.store.decisions().serials(decision, secret);
        let lists = annotation.into_iter().chain(command);
        lists
            .flat_map(Serial::parse_each)
            .flatten()
            .chain(setting.iter().cloned())
    }

    /// Returns whether the operator has accepted the current certificate in `secret`.
    pub(crate) fn accepts_current(&self, secret: &ObjectName) -> bool {
        self.store
            .secret(secret)
            .and_then(|secret| secret.key_pair())
            .is_some_and(|pair| self.accepts(secret, pair))
    }

    /// Returns whether the chain verifies against a CA that is accepted for the owner of `secret`.
    pub(super) fn accepts_issuer(&self, secret: &ObjectName, pair: &KeyPair) -> bool {
        let annotation = self.annotation(secret, ACCEPT_ISSUER);
        let annotation = annotation.and_then(IssuerKey::parse);
        let listed = self.settings.accept_issuers.iter().filter(|issuer| {
            match issuer.namespace.as_deref() {
                Some(namespace) => *secret.namespace == *namespace,
                None => self.is_common(secret),
            }
        });

        let mut accepted = annotation.iter().chain(listed.map(|issuer| &issuer.key));
        accepted.any(|accepted| {
            let keys = self.issuer_keys(secret, pair);
            keys.iter().any(|key| key == accepted.as_str())
        })
    }

    pub(super) fn annotation(&self, secret: &ObjectName, key: &str) -> Option<&str> {
        Some(self.store.secret(secret)?.metadata.annotations.get(key)?)
    }
}

//! Claims whose Secret is missing, invalid or for other hosts: what is served instead, and how that
//! is reported.

use portcullis_base::diagnostics::{Alternative, Effect, Finding, Reason, Repair};
use portcullis_base::names::HostPattern;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::map::{Binding, Hold};

use super::{Claim, ClaimResolver, Claimant};
use crate::tls::certificates::gate::{RECHECK, RenewalGate, is_issued};
use crate::tls::certificates::validity::date;

/// Limit for the DNS names of a certificate in one message.
const MAX_SHOWN_NAMES: usize = 5;

/// Why the certificate of a Secret cannot be used for the host.
pub(super) struct LookupError {
    pub cause: Cause,
    reason: Reason,
    message: String,
}

#[derive(PartialEq, Eq)]
pub(super) enum Cause {
    Missing,
    Unusable,
    /// The certificate is valid, but for other hosts.
    OtherHost,
}

impl LookupError {
    pub fn missing(claim: &Claim<'_>, gate: &RenewalGate<'_>) -> Self {
        let store = gate.store;
        let mut reason = Reason::SecretNotFound;
        let message = match &claim.secret {
            Some(name) if is_issued(name) => {
                "the host no longer needs an issued certificate".into()
            }
            Some(name) if claim.is_pem_pair() && !claim.is_mounted() => {
                format!("the certificate file of {} does not exist", name.name)
            }
            Some(name) => {
                let absence = store.absence_of(name);
                reason = absence.reason();
                format!("the {} {absence}", gate.name_of_missing(name))
            }
            None => format!("the {} does not exist", claim.source(store)),
        };
        Self {
            cause: Cause::Missing,
            reason,
            message,
        }
    }

    pub fn unusable(reason: Reason, message: String) -> Self {
        Self {
            cause: Cause::Unusable,
            reason,
            message,
        }
    }

    pub fn other_host(source: &str, pair: &KeyPair, host: &HostPattern) -> Self {
        let names = names_of(pair);
        Self {
            cause: Cause::OtherHost,
            reason: Reason::HostMismatch,
            message: format!("the certificate of {source} does not cover {host}: {names}"),
        }
    }
}

impl ClaimResolver<'_> {
    /// Returns the previous certificates of a claim whose Secret cannot be used, and reports why.
    pub(super) fn fall_back(&mut self, claim: &Claim<'_>, error: &LookupError) -> Vec<Binding> {
        // By accepting the new certificate, the operator confirms that it drops this host.
        let is_dropped = error.cause == Cause::OtherHost
            && claim
                .secret
                .as_ref()
                .is_some_and(|secret| self.gate.accepts_current(secret));

        let mut kept = Vec::new();
        if !is_dropped {
            for binding in self.last_good_certificates(claim) {
                kept.extend(self.keep(claim, error, binding));
            }
        }

        // An unreadable file is in no index, so its deletion causes no event.
        if error.cause != Cause::Missing && claim.is_pem_pair() {
            self.recheck(self.gate.now + self.gate.grace().max(1));
        }

        self.report_fallback(claim, error, &kept);
        kept
    }

    /// Decides whether one previous certificate stays in use, and under which hold.
    fn keep(
        &mut self,
        claim: &Claim<'_>,
        error: &LookupError,
        mut binding: Binding,
    ) -> Option<Binding> {
        // Unlike an expired key, a revoked one may be in other hands.
        if self
            .gate
            .store
            .is_revoked(&binding.certificate.pair.fingerprint)
        {
            return None;
        }

        let is_good = self.gate.is_good(&binding);
        let is_deleted =
            error.cause == Cause::Missing && binding.certificate.secret == claim.secret;
        if !is_deleted {
            binding.hold = is_good.then_some(Hold::Replacement(error.reason));
            return self.gate.unless_withdrawn(binding);
        }

        if is_good && self.is_in_unreadable_file(&binding) {
            // The deletion of such a file causes no event.
            self.recheck(self.gate.now + RECHECK);
            return Some(binding);
        }

        // A deleted Secret has no replacement to hold back. Its grace period applies instead.
        binding.hold = None;
        self.gate.after_deletion(binding)
    }

    /// Whether the missing Secret of a previous certificate may be in a file that this generation
    /// has never read.
    fn is_in_unreadable_file(&self, binding: &Binding) -> bool {
        let unreadable = self.gate.store.unreadable();
        let secret = binding.certificate.secret.as_ref();
        let is_named = secret.is_some_and(|secret| unreadable.secrets.contains(secret));
        binding.hold == Some(Hold::Unreadable) && (is_named || unreadable.has_manifests)
    }

    /// Reports why the Secret of a claim cannot be used, and for how long the `kept` certificates
    /// stay.
    fn report_fallback(&mut self, claim: &Claim<'_>, error: &LookupError, kept: &[Binding]) {
        let until = kept
            .iter()
            .find_map(|binding| self.gate.end_of_grace(binding));
        let consequence = match (kept.first(), until) {
            (None, _) if error.cause == Cause::Missing => String::new(),
            (None, _) => "; it is not used".to_owned(),
            (Some(_), None) => "; the previous certificate stays in use".to_owned(),
            (Some(first), Some(until)) if first.certificate.secret == claim.secret => {
                format!("; its certificate stays in use until {}", date(until))
            }
            (Some(_), Some(until)) => format!(
                "; the previous certificate, which was deleted, stays in use until {}",
                date(until)
            ),
        };
        if let Some(until) = until {
            self.recheck(until);
        }

        // Deleting a file is no problem, and problems of existing files are reported for the Secret
        // itself. Only the default certificate is named by its path, which can be wrong.
        let is_default = claim.secret == self.gate.settings.default_ssl_certificate;
        let message = format!("{}{consequence}", error.message);
        let effect = if kept.is_empty() {
            Effect::UntrustedCertificate
        } else {
            Effect::KeptPrevious
        };
        if matches!(claim.claimant, Claimant::PemPair) || (claim.is_mounted() && !is_default) {
            if until.is_some() {
                self.report(
                    claim,
                    Finding::info(error.reason, message).with_effect(effect),
                );
            }
            return;
        }

        let finding = Finding::error(error.reason, message).with_effect(effect);
        self.report(claim, finding.with_repair(self.way_out(claim, error, kept)));
    }

    fn way_out(&self, claim: &Claim<'_>, error: &LookupError, kept: &[Binding]) -> Repair {
        let Some(secret) = &claim.secret else {
            return Repair::Correct;
        };

        match error.cause {
            // The certificate is fine, and the setting is not.
            _ if error.reason == Reason::CertificateNotAllowed => Repair::Correct,
            Cause::OtherHost if claim.lists(self.host) => {
                self.gate.replacement(secret, Some(Alternative::RemoveHost))
            }
            Cause::OtherHost if !kept.is_empty() => self.gate.repair_for_lost_name(secret),
            Cause::OtherHost | Cause::Missing | Cause::Unusable => {
                self.gate.replacement(secret, None)
            }
        }
    }
}

/// A few names are enough for a message.
fn names_of(pair: &KeyPair) -> String {
    let shown: Vec<_> = pair
        .names
        .iter()
        .take(MAX_SHOWN_NAMES)
        .map(HostPattern::to_string)
        .collect();
    match (pair.names.len(), shown.len()) {
        (0, _) => "it has no DNS names".to_owned(),
        (all, few) if all > few => format!("it covers {} and {} more", shown.join(", "), all - few),
        _ => format!("it covers {}", shown.join(", ")),
    }
}

//! The proof that this gateway controls a name (RFC 8555, section 8).

use std::time::Duration;

use anyhow::{Context, bail};
use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::BASE64URL_NOPAD;
use instant_acme::ChallengeType;
use portcullis_base::causes::with_causes;
use portcullis_base::names::HostName;
use portcullis_settings::Settings;
use portcullis_settings::choices::AcmeChallenge;
use tokio::sync::MutexGuard;

use super::dns::{DnsProvider, DnsProviders};
use super::subject::{AcmeCertificateRequest, AcmeSubject};

/// The time allowed for all replicas to read a challenge before the CA validates it.
const PROPAGATION: Duration = Duration::from_secs(2);

/// Selects the challenge types for a name, from `acme-challenges` and `acme-dns`.
pub struct ChallengeSolver {
    inbound: Vec<AcmeChallenge>,
    dns: Result<DnsProviders, String>,
}

/// One way to answer a challenge.
#[derive(Clone, Copy)]
pub enum Proof<'a> {
    /// The CA connects to the gateway.
    Inbound(AcmeChallenge),
    Dns(&'a DnsProvider, &'a HostName),
}

impl ChallengeSolver {
    pub(super) fn new(settings: &Settings) -> Self {
        let dns =
            DnsProviders::load(settings.acme_dns.as_deref()).map_err(|error| with_causes(&error));
        Self {
            inbound: settings.acme_challenges.clone(),
            dns,
        }
    }

    pub(super) fn problem(&self) -> Option<String> {
        self.dns.as_ref().err().cloned()
    }

    /// Whether the operator allows `namespace` to use DNS-01 for `subject`.
    pub fn permits_dns(&self, subject: &AcmeSubject, namespace: &str) -> bool {
        self.provider(subject)
            .is_some_and(|(provider, _)| provider.permits(namespace))
    }

    /// Returns why no challenge can validate `subject` for this request, if none can.
    pub fn objection(
        &self,
        subject: &AcmeSubject,
        request: &AcmeCertificateRequest,
    ) -> Option<String> {
        Some(self.proofs(subject, request).err()?.to_string())
    }

    fn provider<'a>(&'a self, subject: &'a AcmeSubject) -> Option<(&'a DnsProvider, &'a HostName)> {
        let domain = subject.domain()?;
        Some((self.dns.as_ref().ok()?.for_name(domain)?, domain))
    }

    /// Returns the challenge methods for `subject`, in the order in which they are tried. A name
    /// that may use DNS-01 uses nothing else, because the CA may not be able to reach it.
    pub(super) fn proofs<'a>(
        &'a self,
        subject: &'a AcmeSubject,
        request: &AcmeCertificateRequest,
    ) -> anyhow::Result<Vec<Proof<'a>>> {
        let namespace = &request.namespace;

        // A customer domain is a name that a client has requested in a handshake. Any client can
        // propose one, so it never gets access to the operator's DNS.
        let provider = if request.is_customer() {
            None
        } else {
            self.provider(subject)
        };

        // The operator lists the namespaces that may use each provider, so that one tenant cannot
        // get certificates for another's domain.
        if let Some((provider, domain)) = provider
            && provider.permits(namespace)
        {
            return Ok(vec![Proof::Dns(provider, domain)]);
        }

        // `inbound` has the enabled ones of HTTP-01 and TLS-ALPN-01, which cannot validate a
        // wildcard.
        if matches!(subject, AcmeSubject::Name(_) | AcmeSubject::Address(_)) {
            return Ok(self.inbound.iter().copied().map(Proof::Inbound).collect());
        }

        // Only a wildcard is left, and the error says why it cannot use DNS-01.
        if provider.is_some() {
            bail!(
                "a wildcard requires DNS-01: add namespace {namespace} to its domain in acme-dns"
            );
        }
        if self.dns.is_err() {
            bail!("a wildcard requires DNS-01: correct the file acme-dns");
        }
        bail!("a wildcard requires DNS-01: add its domain to acme-dns")
    }

    /// Waits until an order may use its DNS provider, and keeps others out until the result is dropped.
    pub(super) async fn turn<'a>(
        &'a self,
        subject: &'a AcmeSubject,
        request: &AcmeCertificateRequest,
    ) -> Option<MutexGuard<'a, ()>> {
        match self.proofs(subject, request).ok()?[..] {
            [Proof::Dns(provider, domain)] => provider.turn(domain).await,
            _ => None,
        }
    }

    /// Deletes the TXT record of an order that has ended, whichever process published it.
    pub(super) async fn withdraw(
        &self,
        subject: &AcmeSubject,
        request: &AcmeCertificateRequest,
        key_authorization: &str,
    ) {
        if let Ok([Proof::Dns(provider, domain)]) = self.proofs(subject, request).as_deref()
            && let Err(error) = provider
                .withdraw(domain, &record_value(key_authorization))
                .await
        {
            tracing::warn!(host = %subject, error = with_causes(&error), "a TXT record for DNS-01 may be left over");
        }
    }
}

impl Proof<'_> {
    pub fn challenge_type(self) -> ChallengeType {
        match self {
            Self::Inbound(AcmeChallenge::Http01) => ChallengeType::Http01,
            Self::Inbound(AcmeChallenge::TlsAlpn01) => ChallengeType::TlsAlpn01,
            Self::Dns(..) => ChallengeType::Dns01,
        }
    }

    /// Publishes the challenge response, and returns when the CA may validate. The key
    /// authorization is already in the shared state, and the lease is extended for as long as this
    /// takes. A resumed order publishes the same response again.
    pub async fn publish(self, key_authorization: &str) -> anyhow::Result<()> {
        match self {
            Self::Inbound(_) => tokio::time::sleep(PROPAGATION).await,
            Self::Dns(provider, domain) => {
                provider
                    .publish(domain, &record_value(key_authorization))
                    .await
                    .context("dns-01")?;
            }
        }
        Ok(())
    }

    /// Returns the start of the error message for a failed validation.
    pub fn failure(self, subject: &AcmeSubject) -> String {
        let Self::Inbound(kind) = self else {
            return "dns-01 failed (if the CA misses the record, set delay or resolvers in \
                    acme-dns)"
                .into();
        };
        let port = if kind == AcmeChallenge::Http01 {
            80
        } else {
            443
        };
        let host = subject
            .host()
            .map_or_else(|| subject.to_string(), |host| host.to_string());
        format!("{kind} failed (the CA must reach this gateway at {host}:{port})")
    }
}

/// Returns the value of the TXT record (RFC 8555, section 8.4).
fn record_value(key_authorization: &str) -> String {
    BASE64URL_NOPAD.encode(digest(&SHA256, key_authorization.as_bytes()).as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_namespaces_use_dns_and_customers_never_do() {
        let dns = DnsProviders::parse(
            "[{domains: [example], namespaces: ['*'], hook: {url: 'http://localhost'}},
              {domains: [pay.example], namespaces: [pay], hook: {url: 'http://localhost'}}]",
        );
        let solver = ChallengeSolver {
            inbound: vec![AcmeChallenge::Http01],
            dns: Ok(dns.unwrap()),
        };
        for (subject, namespace, is_customer, expected) in [
            ("*.example", "shop", false, "[Dns01]"),
            ("a.pay.example", "pay", false, "[Dns01]"),
            ("a.pay.example", "shop", false, "[Http01]"),
            ("*.pay.example", "shop", false, "add namespace shop"),
            ("*.other", "pay", false, "add its domain"),
            ("notexample", "pay", false, "[Http01]"),
            ("a.example", "", true, "[Http01]"),
        ] {
            let subject = AcmeSubject::parse(subject).unwrap();
            let request = if is_customer {
                AcmeCertificateRequest::of_customer()
            } else {
                AcmeCertificateRequest::new(namespace)
            };
            let outcome = match solver.proofs(&subject, &request) {
                Ok(proofs) => format!(
                    "{:?}",
                    Vec::from_iter(proofs.into_iter().map(Proof::challenge_type))
                ),
                Err(error) => error.to_string(),
            };
            assert!(
                outcome.contains(expected),
                "{subject} in {namespace}: {outcome}"
            );
        }
    }
}

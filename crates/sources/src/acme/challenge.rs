//! The proof that this gateway controls a name (RFC 8555, section 8).

use std::time::Duration;

use instant_acme::ChallengeType;
use portcullis_settings::Settings;
use portcullis_settings::choices::AcmeChallenge;

use super::subject::Subject;

/// Time for all replicas to read a challenge before the CA validates it.
const PROPAGATION: Duration = Duration::from_secs(2);

pub struct Solver {
    types: Vec<AcmeChallenge>,
}

pub struct Proof<'a> {
    pub kind: AcmeChallenge,
    pub subject: &'a Subject,
}

impl Solver {
    pub fn new(settings: &Settings) -> Self {
        Self { types: settings.acme_challenges.clone() }
    }

    /// The types that can prove `subject`, in the order in which they are tried.
    pub fn types(&self, subject: &Subject) -> anyhow::Result<Vec<AcmeChallenge>> {
        let mut types = self.types.clone();
        types.retain(|kind| match subject {
            Subject::Name(_) => true,
            Subject::Wildcard(_) => false,
            Subject::Address(_) => *kind == AcmeChallenge::Http01,
        });
        anyhow::ensure!(!types.is_empty(), "no type in acme-challenges can validate {subject}");
        Ok(types)
    }

    /// Returns when the CA may validate. The key authorization is in the shared state already, and the lease is
    /// extended for as long as this takes. A resumed order publishes the same proof again.
    pub async fn publish(&self, proof: &Proof<'_>) -> anyhow::Result<()> {
        match proof.kind {
            AcmeChallenge::Http01 | AcmeChallenge::TlsAlpn01 => tokio::time::sleep(PROPAGATION).await,
        }
        Ok(())
    }
}

impl Proof<'_> {
    /// The start of the message if the validation fails.
    pub fn failure(&self) -> String {
        let Self { kind, subject } = self;
        let port = if *kind == AcmeChallenge::Http01 { 80 } else { 443 };
        format!("{kind} failed (the CA must reach this gateway at {subject}:{port})")
    }
}

pub fn challenge_type(challenge: AcmeChallenge) -> ChallengeType {
    match challenge {
        AcmeChallenge::Http01 => ChallengeType::Http01,
        AcmeChallenge::TlsAlpn01 => ChallengeType::TlsAlpn01,
    }
}

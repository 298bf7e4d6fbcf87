//! Renewals that would take the host down, and that the gateway must hold.

use std::net::SocketAddr;
use std::time::Duration;

use http::Request;
use http::header::HOST;
use http_body_util::Full;
use portcullis_admin::api::CertificatesResponse;
use portcullis_base::http_exchange::response;
use rcgen::ExtendedKeyUsagePurpose;
use time::OffsetDateTime;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::ca::{CertificateAndKey, DemoCa};
use super::files::{DemoFiles, ROTATED};

/// A renewal that is not reported as held within this time counts as failed.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A kind of bad renewal.
#[derive(Clone, Copy)]
pub enum BadRenewal {
    Expired,
    Staging,
    OtherName,
    OtherKey,
    NotYetValid,
    ForClients,
}

impl BadRenewal {
    pub const ALL: [Self; 6] = [
        Self::Expired,
        Self::Staging,
        Self::OtherName,
        Self::OtherKey,
        Self::NotYetValid,
        Self::ForClients,
    ];

    pub fn description(self) -> &'static str {
        match self {
            Self::Expired => "an expired certificate",
            Self::Staging => "a certificate from a staging CA",
            Self::OtherName => "a certificate for another name",
            Self::OtherKey => "a certificate with the wrong key",
            Self::NotYetValid => "a certificate for tomorrow",
            Self::ForClients => "a client certificate",
        }
    }

    /// Stores the bad renewal, and returns the reason why the gateway holds it, or `None` if it
    /// does not.
    pub async fn inject(
        self,
        authority: &DemoCa,
        files: &DemoFiles,
        admin: SocketAddr,
    ) -> anyhow::Result<Option<String>> {
        files.rotate(&self.issue(authority)?)?;
        let held = async {
            loop {
                let answer = certificates(admin).await?;
                let mut all = answer.certificates.into_iter();
                if let Some(reason) = all.find_map(|certificate| certificate.held) {
                    return Ok(reason);
                }
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(TIMEOUT, held).await.ok().transpose()
    }

    /// Issues a certificate that has only this flaw.
    fn issue(self, authority: &DemoCa) -> Result<CertificateAndKey, rcgen::Error> {
        let now = OffsetDateTime::now_utc();
        let day = time::Duration::days(1);

        match self {
            Self::Expired => authority.issue_with(ROTATED, |params| {
                params.not_before = now - day * 2;
                params.not_after = now - day;
            }),
            Self::NotYetValid => {
                authority.issue_with(ROTATED, |params| params.not_before = now + day)
            }
            Self::ForClients => authority.issue_with(ROTATED, |params| {
                params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth]
            }),
            Self::Staging => {
                DemoCa::named("(STAGING) Portcullis Demo CA")?.issue_with(ROTATED, |_| {})
            }
            Self::OtherName => authority.issue_with("other.demo.test", |_| {}),
            Self::OtherKey => {
                let key =
                    rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?.serialize_pem();
                Ok(CertificateAndKey {
                    key,
                    ..authority.issue_with(ROTATED, |_| {})?
                })
            }
        }
    }
}

async fn certificates(admin: SocketAddr) -> anyhow::Result<CertificatesResponse> {
    const MAX_BODY: usize = 16 << 20;
    let request = Request::get("/api/v1/certificates")
        .header(HOST, admin.to_string())
        .body(Full::default())?;
    let response = response(TcpStream::connect(admin).await?, request, MAX_BODY).await?;
    Ok(serde_json::from_slice(response.body())?)
}

//! Server certificate of the CSR service, the bundle endpoint and the admission webhook.
//!
//! Renewed after half of its lifetime and when the [`Authority`] changes.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use portcullis_tls::services::{ChainAndKey, Protocol, ServiceTls, ServiceTlsError};
use time::OffsetDateTime;
use tokio::sync::watch;

use super::authority::{Authority, IssueError};
use super::csr::PublicKey;
use super::key::{KeyError, PrivateKey};
use super::profile::{SubjectName, Usage};

const LIFE: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug, thiserror::Error)]
pub enum ServerCertificateError {
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    Issue(#[from] IssueError),
    #[error(transparent)]
    Tls(#[from] ServiceTlsError),
}

/// Builds the TLS configuration from a new certificate.
pub type BuildTls = fn(ChainAndKey, &Authority, OffsetDateTime) -> Result<ServiceTls, ServiceTlsError>;

pub struct ServerCertificate {
    build_tls: BuildTls,
    names: Vec<SubjectName>,
    tls: watch::Sender<ServiceTls>,
    authority: Arc<Authority>,
    renew_at: OffsetDateTime,
}

impl ServerCertificate {
    /// `hosts` are DNS names and IP addresses.
    pub fn new(
        build_tls: BuildTls,
        hosts: &[String],
        authority: Arc<Authority>,
        now: OffsetDateTime,
    ) -> Result<Self, ServerCertificateError> {
        Self::with_uri(build_tls, hosts, None, authority, now)
    }

    /// `uri` is a SPIFFE ID, which [`Self::set_hosts`] removes.
    pub(crate) fn with_uri(
        build_tls: BuildTls,
        hosts: &[String],
        uri: Option<String>,
        authority: Arc<Authority>,
        now: OffsetDateTime,
    ) -> Result<Self, ServerCertificateError> {
        let names: Vec<_> = uri.map(SubjectName::Uri).into_iter().chain(names_of(hosts)).collect();
        let (tls, renew_at) = issue(build_tls, &names, &authority, now)?;
        Ok(Self { build_tls, names, tls: watch::Sender::new(tls), authority, renew_at })
    }

    /// New names cause a renewal at the next [`Self::refresh`].
    pub fn set_hosts(&mut self, hosts: &[String]) {
        let names = names_of(hosts);
        if names != self.names {
            self.names = names;
            self.renew_at = OffsetDateTime::UNIX_EPOCH;
        }
    }

    /// The listener must read the current configuration for each connection.
    pub fn tls(&self) -> watch::Receiver<ServiceTls> {
        self.tls.subscribe()
    }

    /// Issues a new certificate if renewal is due or `authority` changed, and returns whether it did. After an error,
    /// the current certificate stays in use.
    pub fn refresh(
        &mut self,
        authority: &Arc<Authority>,
        now: OffsetDateTime,
    ) -> Result<bool, ServerCertificateError> {
        if Arc::ptr_eq(authority, &self.authority) && now < self.renew_at {
            return Ok(false);
        }
        let (tls, renew_at) = issue(self.build_tls, &self.names, authority, now)?;
        self.tls.send_replace(tls);
        self.authority = Arc::clone(authority);
        self.renew_at = renew_at;
        Ok(true)
    }
}

/// TLS configuration of the CSR service: HTTP/2 with optional client certificates.
pub fn csr_tls(
    certificate: ChainAndKey,
    authority: &Authority,
    now: OffsetDateTime,
) -> Result<ServiceTls, ServiceTlsError> {
    ServiceTls::with_client_auth(
        certificate,
        Protocol::Http2,
        authority.trust(),
        crate::authority::seconds(now),
    )
}

fn names_of(hosts: &[String]) -> Vec<SubjectName> {
    let name = |host: &String| match host.parse::<IpAddr>() {
        Ok(address) => SubjectName::Ip(address),
        Err(_) => SubjectName::Dns(host.clone()),
    };
    hosts.iter().map(name).collect()
}

fn issue(
    build_tls: BuildTls,
    names: &[SubjectName],
    authority: &Authority,
    now: OffsetDateTime,
) -> Result<(ServiceTls, OffsetDateTime), ServerCertificateError> {
    let key = PrivateKey::generate(authority.key_algorithm())?;
    let issued = authority.issue_own(&PublicKey::from_own_key(&key), names, Usage::Server, LIFE, now)?;
    let renew_at = now + (issued.not_after - now) / 2;
    let chain = authority.chain_der(issued.leaf);
    let key = key.to_der().ok_or(KeyError::Malformed)?;
    Ok((build_tls((chain, key), authority, now)?, renew_at))
}

#[cfg(test)]
mod tests;

//! The admission webhook's TLS certificate, read from files. ingress-nginx deployments mount one
//! that their ValidatingWebhookConfiguration already trusts.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use portcullis_base::pem;
use portcullis_settings::Settings;
use portcullis_tls::services::{ServiceProtocol, ServiceTls, ServiceTlsError};
use rustls_pki_types::PrivateKeyDer;
use tokio::sync::watch;
use tokio::time::sleep;
use zeroize::Zeroizing;

/// The interval between two reads of the files. `RETRY` is the delay after an error.
const REREAD: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_secs(2);

/// Polls the webhook's certificate files, and publishes each new certificate.
pub struct WebhookCertificateFiles {
    certificate: PathBuf,
    key: PathBuf,
    /// Content of the certificate file at the last successful read.
    known: Vec<u8>,
    tls: Option<watch::Sender<ServiceTls>>,
    /// The last logged error, so that it is not logged again at every retry.
    logged: Option<String>,
}

#[derive(Debug, thiserror::Error)]
enum CertificateFilesError {
    #[error("cannot read {}: {}", .0.display(), .1)]
    Read(PathBuf, io::Error),
    #[error("{} has no {} in PEM form", .0.display(), .1)]
    Pem(PathBuf, &'static str),
    #[error(transparent)]
    Tls(#[from] ServiceTlsError),
}

impl WebhookCertificateFiles {
    /// Returns `None` if no files are configured, in which case the gateway issues the certificate
    /// itself.
    pub fn new(settings: &Settings) -> Option<Self> {
        let certificate = settings.validating_webhook_certificate.clone()?;
        let key = settings.validating_webhook_key.clone()?;
        Some(Self {
            certificate,
            key,
            known: Vec::new(),
            tls: None,
            logged: None,
        })
    }

    /// Waits until the files have a usable certificate.
    pub async fn wait_for_certificate(&mut self) -> watch::Receiver<ServiceTls> {
        loop {
            let pause = self.poll_files().await;
            if let Some(tls) = &self.tls {
                return tls.subscribe();
            }
            sleep(pause).await;
        }
    }

    /// Reloads the files when they change.
    pub async fn keep_current(&mut self) {
        loop {
            sleep(self.poll_files().await).await;
        }
    }

    /// Reads the files once, and returns the time until the next attempt.
    async fn poll_files(&mut self) -> Duration {
        match self.refresh().await {
            Ok(()) => {
                self.logged = None;
                REREAD
            }
            Err(error) => {
                let message = error.to_string();
                if self.logged.as_ref() != Some(&message) {
                    tracing::warn!(
                        "cannot load the certificate of the admission webhook: {message}"
                    );
                    self.logged = Some(message);
                }
                RETRY
            }
        }
    }

    async fn refresh(&mut self) -> Result<(), CertificateFilesError> {
        let text = read(&self.certificate).await?;
        if text == self.known {
            return Ok(());
        }

        let chain = pem::certificates(&text)
            .ok()
            .filter(|chain| !chain.is_empty());
        let chain = chain
            .ok_or_else(|| CertificateFilesError::Pem(self.certificate.clone(), "certificate"))?;

        let key = Zeroizing::new(read(&self.key).await?);
        let key = pem::private_key(&key).ok();
        let key = key.and_then(|der| PrivateKeyDer::try_from(der.to_vec()).ok());
        let key = key.ok_or_else(|| CertificateFilesError::Pem(self.key.clone(), "private key"))?;

        let tls = ServiceTls::new((chain, key), ServiceProtocol::Http1)?;
        match &self.tls {
            Some(sender) => drop(sender.send_replace(tls)),
            None => self.tls = Some(watch::channel(tls).0),
        }
        self.known = text;
        Ok(())
    }
}

async fn read(file: &Path) -> Result<Vec<u8>, CertificateFilesError> {
    tokio::fs::read(file)
        .await
        .map_err(|error| CertificateFilesError::Read(file.to_owned(), error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_usable_certificate_replaces_the_current_one() {
        let folder = tempfile::tempdir().unwrap();
        let [certificate, key] = ["cert", "key"].map(|name| folder.path().join(name));
        let write = || {
            let pair = rcgen::generate_simple_self_signed(["hook.test".to_owned()]).unwrap();
            std::fs::write(&key, pair.signing_key.serialize_pem()).unwrap();
            std::fs::write(&certificate, pair.cert.pem()).unwrap();
        };
        let settings = Settings {
            validating_webhook_certificate: Some(certificate.clone()),
            validating_webhook_key: Some(key.clone()),
            ..Settings::default()
        };
        let mut certificate_files = WebhookCertificateFiles::new(&settings).unwrap();
        assert!(matches!(
            certificate_files.refresh().await,
            Err(CertificateFilesError::Read(..))
        ));
        write();
        let mut tls = certificate_files.wait_for_certificate().await;
        assert_eq!(certificate_files.poll_files().await, REREAD);
        assert!(!tls.has_changed().unwrap());
        write();
        certificate_files.poll_files().await;
        assert!(tls.has_changed().unwrap());
        tls.mark_unchanged();
        std::fs::write(&certificate, "no certificate").unwrap();
        assert_eq!(certificate_files.poll_files().await, RETRY);
        assert!(!tls.has_changed().unwrap());
    }
}

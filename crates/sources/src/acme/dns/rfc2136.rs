//! Dynamic updates (RFC 2136) at the primary server of a zone.

use std::path::PathBuf;

use anyhow::{Context, anyhow, bail};
use data_encoding::BASE64;
use portcullis_base::clock::now;
use portcullis_base::text;
use serde::Deserialize;
use zeroize::Zeroizing;

use super::message::{self, Change, Code, Name};
use super::server::Server;
use super::tsig::{Algorithm, Key, SignatureError};

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Rfc2136 {
    server: Server,
    key_name: String,
    #[serde(default)]
    algorithm: Algorithm,
    key_file: PathBuf,
}

impl Rfc2136 {
    pub async fn change(&self, change: Change, zone: &Name, name: &Name, value: &str) -> anyhow::Result<()> {
        let (key, server) = (self.key()?, &self.server);
        let mut request = message::update(zone, change, name, value);
        let mac = key.sign(&mut request, now());
        let response = server.exchange(&request).await?;
        match (key.verify(&response, &mac), response.code) {
            (Ok(()) | Err(SignatureError::Unsigned), code) if code != Code::NOERROR => bail!(
                "DNS server {server} rejected the update ({code}): allow key {} to change TXT records in zone {zone}",
                self.key_name
            ),
            (verified, _) => verified.with_context(|| format!("DNS server {server}")),
        }
    }

    /// Read for each update, so that it can be rotated without a restart.
    fn key(&self) -> anyhow::Result<Key> {
        let name = Name::new(&self.key_name).context("key-name: expected a DNS name")?;
        let file = self.key_file.display();
        // Without the path, which may be the secret itself.
        let text = text::read_to_string(&self.key_file).context("cannot read key-file")?;
        let secret = BASE64.decode(Zeroizing::new(text).trim().as_bytes()).ok().filter(|it| !it.is_empty());
        let secret =
            secret.ok_or_else(|| anyhow!("key-file: {file} must contain only the secret, in base64"))?;
        Ok(Key::new(name, self.algorithm, &Zeroizing::new(secret)))
    }
}

//! The state in a Kubernetes Secret.

use std::time::Duration;

use anyhow::Context;
use data_encoding::BASE64;
use http::Method;
use portcullis_base::names::object::ObjectName;
use portcullis_kube::{Api, ApiError, ApiObject, Collection, List, Watch, WatchEvent};
use serde_json::json;
use tokio::sync::Notify;
use tokio::time::timeout;
use zeroize::Zeroizing;

use super::{AcmeState, Document, Written};

const KEY: &str = "state.json";
/// Kubernetes allows 1 MiB. The rest is for orders in progress and their errors.
const MAX_CERTIFICATE_BYTES: usize = 800 * 1024;
const FAILURE_BYTES: usize = 1024;
const READ_TIMEOUT: Duration = Duration::from_secs(10);

pub struct StateSecret {
    pub api: Api,
    pub name: ObjectName,
}

/// Hosts without a certificate count too: their errors must not take the room that renewals need.
pub fn has_room(state: &AcmeState) -> bool {
    let certificates = state.hosts.values().map(|host| host.certificate.as_ref());
    certificates.map(|it| it.map_or(FAILURE_BYTES, |it| it.pem.len())).sum::<usize>() < MAX_CERTIFICATE_BYTES
}

impl StateSecret {
    fn secrets(&self) -> Collection {
        Collection::new(&["v1"], "secrets").in_namespace(&self.name.namespace)
    }

    pub(super) async fn read(&self) -> anyhow::Result<Document> {
        let response = timeout(READ_TIMEOUT, self.api.get(&self.secrets().path_of(&self.name.name))).await;
        let body = match response.unwrap_or(Err(ApiError::Timeout)) {
            Err(ApiError::Refused { code: 404, .. }) => return Ok(Document::default()),
            body => body?,
        };
        let secret = ApiObject::parse(&body)?;
        let encoded = secret.document.text_at(["data", KEY]).unwrap_or_default();
        let json = BASE64.decode(encoded.as_bytes()).context(KEY)?;
        Ok(Document { json: json.into(), version: Some(secret.version().to_owned()) })
    }

    pub(super) async fn write(&self, document: Document) -> anyhow::Result<Written> {
        let metadata = json!({ "name": self.name.name, "resourceVersion": document.version });
        let data = Zeroizing::new(BASE64.encode(&document.json));
        let body = format!(r#"{{"metadata":{metadata},"data":{{"{KEY}":"{}"}}}}"#, *data);
        let (method, path, media_type) = match document.version {
            Some(_) => {
                (Method::PATCH, self.secrets().path_of(&self.name.name), "application/merge-patch+json")
            }
            None => (Method::POST, self.secrets().path(&[]), "application/json"),
        };
        match self.api.write(method, &path, media_type, body.into()).await {
            Ok(_) => Ok(Written::Done),
            Err(ApiError::Refused { code: 409, .. }) => Ok(Written::Conflict),
            Err(error) => Err(error.into()),
        }
    }

    pub async fn watch(&self, changed: &Notify) {
        let mut watch = Watch::new(List::new(self.api.clone(), self.secrets().single(&self.name)));
        loop {
            if !matches!(watch.next().await, WatchEvent::Opened | WatchEvent::Idle | WatchEvent::Confirmed(_))
            {
                changed.notify_one();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acme::state::StoredCertificate;

    #[test]
    fn two_hundred_certificates_fit_below_the_limit_of_kubernetes() {
        let mut state = AcmeState::default();
        while has_room(&state) {
            let pem = portcullis_base::pem::encode("CERTIFICATE", &[0; 2900]).into();
            let directory = portcullis_settings::Settings::default().acme_directory;
            let host = state.hosts.entry(format!("shop-{}.example.com", state.hosts.len())).or_default();
            host.finish("a", Ok(StoredCertificate { pem, directory, not_after: i64::MAX }), 0);
        }
        assert!(state.hosts.len() >= 200);
        assert!(serde_json::to_vec(&state).unwrap().len() < 900 * 1024);
    }

    #[test]
    fn failing_hosts_cannot_fill_the_secret() {
        let mut state = AcmeState::default();
        while has_room(&state) {
            let host = state.hosts.entry(format!("{:0253}", state.hosts.len())).or_default();
            host.finish("a", Err("e".repeat(600)), i64::MAX);
        }
        assert!(serde_json::to_vec(&state).unwrap().len() < 900 * 1024);
    }
}

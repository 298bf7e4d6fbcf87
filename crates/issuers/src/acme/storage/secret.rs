//! The documents in Kubernetes Secrets.

use std::time::Duration;

use anyhow::Context;
use data_encoding::BASE64;
use http::Method;
use portcullis_base::names::object::ObjectName;
use portcullis_kube::{Api, ApiError, ApiObject, Collection, List, Watch, WatchEvent};
use serde_json::json;
use tokio::time::timeout;
use zeroize::Zeroizing;

use super::{Json, Version};
use crate::acme::document::Place;

const KEY: &str = "state.json";
const READ_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Secrets {
    pub api: Api,
    /// The name of the Secret with the main document.
    pub name: ObjectName,
}

impl Secrets {
    pub fn name(&self, place: Place) -> ObjectName {
        ObjectName::new(&*self.name.namespace, place.name(&self.name.name))
    }

    fn secrets(&self) -> Collection {
        Collection::new(&["v1"], "secrets").in_namespace(&self.name.namespace)
    }

    pub async fn read(&self, place: Place) -> anyhow::Result<(Json, Version)> {
        let path = self.secrets().path_of(&self.name(place).name);
        let found = timeout(READ_TIMEOUT, self.api.find(&path))
            .await
            .unwrap_or(Err(ApiError::Timeout))?;
        let Some(body) = found else {
            return Ok((Json::default(), Version::Absent));
        };

        let secret = ApiObject::parse(&body)?;
        let encoded = secret.document.text_at(["data", KEY]).unwrap_or_default();
        let json = BASE64.decode(encoded.as_bytes()).context(KEY)?;
        Ok((json.into(), Version::Stored(secret.version().to_owned())))
    }

    /// Returns the new version, or `None` if the Secret no longer has `version`.
    pub async fn write(
        &self,
        place: Place,
        json: Json,
        version: Option<&str>,
    ) -> anyhow::Result<Option<String>> {
        let name = self.name(place).name.clone();
        let metadata = json!({ "name": name, "resourceVersion": version });
        let data = Zeroizing::new(BASE64.encode(&json));
        let body = format!(
            r#"{{"metadata":{metadata},"data":{{"{KEY}":"{}"}}}}"#,
            *data
        );

        // The API server answers 409 if `resourceVersion` is outdated, or a new Secret exists.
        let (method, path, media_type) = match version {
            Some(_) => (
                Method::PATCH,
                self.secrets().path_of(&name),
                "application/merge-patch+json",
            ),
            None => (Method::POST, self.secrets().path(&[]), "application/json"),
        };
        match self.api.write(method, &path, media_type, body.into()).await {
            Ok(secret) => Ok(Some(ApiObject::parse(&secret)?.version().to_owned())),
            Err(ApiError::Refused { code: 409, .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Passes the new version, if it is known.
    pub async fn watch(&self, place: Place, changed: impl AsyncFn(Option<&str>)) {
        let mut watch = Watch::new(List::new(
            self.api.clone(),
            self.secrets().single(&self.name(place)),
        ));
        loop {
            match watch.next().await {
                WatchEvent::Opened | WatchEvent::Idle | WatchEvent::Confirmed(_) => {}
                WatchEvent::Applied(secret) => changed(Some(secret.version())).await,
                WatchEvent::Page(page) => {
                    changed(page.objects.first().map(ApiObject::version)).await
                }
                WatchEvent::Deleted(_) | WatchEvent::Failed(_) => changed(None).await,
            }
        }
    }
}

//! ConfigMap with settings, used with the Kubernetes source only.
//!
//! It is read before the listeners open, because it may contain their ports. Later changes come from the watch.

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use portcullis_kube::{Api, ApiError};
use portcullis_settings::Settings;
use portcullis_settings::load::{ConfigMapSettings, Inputs, Loaded};
use portcullis_sources::kubernetes::{cached_config_map, read_config_map};
use portcullis_store::Store;
use portcullis_store::objects::{ConfigMap, ObjectName};
use tokio::sync::watch;
use tokio::time::timeout;

use super::standby;
use crate::supervisor::link::Link;
use crate::supervisor::messages::Start;

/// Time limit for reading the ConfigMap at the first start, after which the on-disk cache is used.
const TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) fn name(settings: &Settings) -> Option<&ObjectName> {
    settings
        .configmap
        .as_ref()
        .filter(|_| settings.source.capabilities().api_server)
}

/// Reads the ConfigMap into `inputs` and reloads the settings with it.
///
/// # Errors
/// The settings are invalid, or the ConfigMap cannot be read and another generation is serving.
pub(crate) async fn load(
    inputs: &mut Inputs,
    loaded: Loaded,
    start: &Start,
    link: &Link,
) -> anyhow::Result<Loaded> {
    // A replacement of a crashed generation has its settings already and gets the ConfigMap from the watch.
    let Some(name) = name(&loaded.settings).filter(|_| start.settings.is_none()) else {
        return Ok(loaded);
    };
    let api = portcullis_kube::connect(loaded.settings.kubeconfig.as_deref()).await?;
    inputs.config_map = if start.takes_over {
        read_config_map(&api, name)
            .await
            .with_context(|| format!("ConfigMap {name}"))?
    } else {
        read_first(&api, name, &loaded.settings, link).await?
    }
    .map(settings_of);
    Ok(inputs.load()?)
}

fn settings_of(config_map: ConfigMap) -> ConfigMapSettings {
    ConfigMapSettings {
        name: config_map.metadata.name,
        data: config_map.data,
    }
}

/// Reads the ConfigMap, or else uses the on-disk cache, or else waits.
async fn read_first(
    api: &Api,
    name: &ObjectName,
    settings: &Settings,
    link: &Link,
) -> anyhow::Result<Option<ConfigMap>> {
    let error = match timeout(TIMEOUT, read_config_map(api, name))
        .await
        .unwrap_or(Err(ApiError::Timeout))
    {
        Ok(config_map) => return Ok(config_map),
        Err(error) => error,
    };
    let state_dir = settings
        .state_dir
        .as_deref()
        .filter(|_| settings.keep_objects);
    let cached = state_dir.and_then(|dir| cached_config_map(api, object_cache_folder(dir), name));
    // That it did not exist is only good enough during an outage: behind a refusal it may exist by now.
    let is_refused = matches!(
        error,
        ApiError::Refused {
            code: 400..=404,
            ..
        }
    );
    if let Some(cached) = cached.filter(|cached| cached.is_some() || !is_refused) {
        tracing::warn!(config_map = %name, %error, "cannot read the ConfigMap: using the cached version");
        return Ok(cached);
    }
    tracing::warn!(config_map = %name, %error, "cannot read the ConfigMap: the gateway is not ready until it can");
    standby::wait_for(api, name, error, settings, link).await
}

/// Passes the ConfigMap from the store to the settings reloader.
pub(crate) struct Relay {
    sender: watch::Sender<Option<ConfigMapSettings>>,
    /// The ConfigMap, or its absence, was passed on.
    is_known: bool,
}

impl Relay {
    pub fn new(config_map: Option<ConfigMapSettings>) -> Self {
        Self {
            sender: watch::Sender::new(config_map),
            is_known: false,
        }
    }

    pub fn subscribe(&self) -> watch::Receiver<Option<ConfigMapSettings>> {
        self.sender.subscribe()
    }

    pub fn update(&mut self, store: &Store, settings: &Settings) {
        let Some(name) = name(settings) else { return };
        let now = store
            .config_map(name)
            .map(|config_map| settings_of(ConfigMap::clone(config_map)));
        let first = !std::mem::replace(&mut self.is_known, true);
        self.sender.send_if_modified(|before| {
            let changed = *before != now;
            *before = now;
            changed || first
        });
    }
}

/// Directory of the on-disk cache.
pub(crate) fn object_cache_folder(state_dir: &Path) -> std::path::PathBuf {
    state_dir.join("objects")
}

#[cfg(test)]
mod tests {
    use portcullis_settings::choices::Source;

    use super::*;

    #[test]
    fn the_directory_source_has_no_config_map() {
        let configmap = Some(ObjectName::new("ingress", "settings"));
        let mut settings = Settings {
            configmap,
            ..Settings::default()
        };
        assert_eq!(name(&settings), None);
        settings.source = Source::Kubernetes;
        assert!(name(&settings).is_some());
    }
}

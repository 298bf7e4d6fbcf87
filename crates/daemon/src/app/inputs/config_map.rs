//! The settings ConfigMap, which only the Kubernetes source uses.
//!
//! It is read before the listeners open, because it may contain their ports. Later changes come
//! from the watch.

use std::time::Duration;

use anyhow::Context;
use portcullis_kube::{Api, ApiError};
use portcullis_settings::Settings;
use portcullis_settings::load::{ConfigMapSettings, LoadedSettings, SettingsInputs};
use portcullis_sources::kubernetes::{cached_config_map, read_config_map};
use portcullis_store::Store;
use portcullis_store::objects::{ConfigMap, ObjectName};
use tokio::sync::watch;
use tokio::time::timeout;

use super::edits::to_settings;
use super::{standby, state_dir};
use crate::supervisor::link::SupervisorLink;
use crate::supervisor::messages::StartMessage;

/// Time limit for reading the ConfigMap at the first start, after which the on-disk cache is used.
const TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) fn name(settings: &Settings) -> Option<&ObjectName> {
    if !settings.source.capabilities().api_server {
        return None;
    }
    settings.configmap.as_ref()
}

/// Reads the ConfigMap into `inputs` and reloads the settings with it. At the first start, waits
/// until all restrictions are usable.
///
/// # Errors
/// The settings are invalid, or the ConfigMap cannot be read and another generation is serving.
pub(crate) async fn load(
    inputs: &mut SettingsInputs,
    loaded: LoadedSettings,
    start: &StartMessage,
    link: &SupervisorLink,
) -> anyhow::Result<LoadedSettings> {
    // The replacement for a crashed generation already has its settings, and gets the ConfigMap
    // from the watch.
    if start.settings.is_some() {
        return Ok(loaded);
    }
    let Some(name) = name(&loaded.settings).cloned() else {
        return Ok(loaded);
    };

    let api = portcullis_kube::connect(loaded.settings.kubeconfig.as_deref()).await?;
    let config_map = if start.takes_over {
        // Failing costs nothing here, because the previous generation keeps serving.
        read_config_map(&api, &name)
            .await
            .with_context(|| format!("ConfigMap {name}"))?
    } else {
        read_first(&api, &name, &loaded.settings, link).await?
    };

    inputs.config_map = config_map.map(to_settings);
    let loaded = inputs.load()?;
    if loaded.prevents_start() && !start.takes_over {
        return standby::wait_for_correction(&api, &name, inputs, loaded, link).await;
    }
    Ok(loaded)
}

/// Reads the ConfigMap at the first start. If that fails, uses the on-disk cache, or else waits for
/// the API server.
async fn read_first(
    api: &Api,
    name: &ObjectName,
    settings: &Settings,
    link: &SupervisorLink,
) -> anyhow::Result<Option<ConfigMap>> {
    let error = match timeout(TIMEOUT, read_config_map(api, name)).await {
        Ok(Ok(config_map)) => return Ok(config_map),
        Ok(Err(error)) => error,
        Err(_) => ApiError::Timeout,
    };

    // The cache can also record that the ConfigMap did not exist. That is only good enough during
    // an outage: if the API server refuses the request, the ConfigMap may exist by now.
    let is_refused = matches!(
        error,
        ApiError::Refused {
            code: 400..=404,
            ..
        }
    );
    if let Some(folder) = state_dir::object_cache(settings)
        && let Some(cached) = cached_config_map(api, folder, name)
        && (cached.is_some() || !is_refused)
    {
        tracing::warn!(config_map = %name, %error, "cannot read the ConfigMap: using the cached version");
        return Ok(cached);
    }

    tracing::warn!(config_map = %name, %error, "cannot read the ConfigMap: the gateway is not ready until it can");
    standby::wait_for(api, name, error, settings, link).await
}

/// Passes the ConfigMap from the store to the settings reloader.
pub(crate) struct ConfigMapRelay {
    sender: watch::Sender<Option<ConfigMapSettings>>,
    /// Whether the ConfigMap, or its absence, has been sent at least once.
    is_known: bool,
}

impl ConfigMapRelay {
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
        let current = store
            .config_map(name)
            .map(|config_map| to_settings(ConfigMap::clone(config_map)));

        // The reloader can be waiting for the first value, even if that is `None`.
        let first = !std::mem::replace(&mut self.is_known, true);
        self.sender.send_if_modified(|before| {
            let changed = *before != current;
            *before = current;
            changed || first
        });
    }
}

#[cfg(test)]
mod tests {
    use portcullis_settings::choices::SourceKind;

    use super::*;

    #[test]
    fn the_directory_source_has_no_config_map() {
        let configmap = Some(ObjectName::new("ingress", "settings"));
        let mut settings = Settings {
            configmap,
            ..Settings::default()
        };
        assert_eq!(name(&settings), None);
        settings.source = SourceKind::Kubernetes;
        assert!(name(&settings).is_some());
    }
}

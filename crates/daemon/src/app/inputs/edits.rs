//! The outcome of the last settings reload, and the channels that pass new settings to background
//! tasks.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use ipnet::IpNet;
use portcullis_admin::Rfc3339Time;
use portcullis_admin::view::SettingsStatus;
use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, ObjectRef, Reason, Severity};
use portcullis_base::ip::is_private;
use portcullis_base::text::printable;
use portcullis_settings::field::display;
use portcullis_settings::load::{ConfigMapSettings, Notice};
use portcullis_settings::{ChangeClass, SettingChange, Settings};
use portcullis_sources::mesh_files::MeshPaths;
use portcullis_store::objects::{ConfigMap, Kind, ObjectName};
use portcullis_telemetry::logging::Logging;
use tokio::sync::watch;

/// Where the settings come from, and the problems found when they were last read.
pub(crate) struct SettingsReloads {
    pub file: Option<Arc<PathBuf>>,
    /// Time of the last successful reload.
    loaded: Timestamp,
    /// Error of the last rejected reload.
    pub rejected: Option<String>,
    /// Warnings about individual settings.
    pub notices: Vec<Notice>,
}

impl SettingsReloads {
    pub fn new(now: Timestamp) -> Self {
        Self {
            file: None,
            loaded: now,
            rejected: None,
            notices: Vec::new(),
        }
    }

    /// Records a successful reload.
    pub fn applied(&mut self, notices: Vec<Notice>, now: Timestamp) {
        self.loaded = now;
        self.notices = notices;
        self.rejected = None;
    }

    pub fn status(&self) -> SettingsStatus {
        SettingsStatus {
            loaded: Rfc3339Time(self.loaded),
            error: self
                .rejected
                .clone()
                .or_else(|| unusable_restrictions(&self.notices)),
        }
    }

    /// Returns the diagnostics about the settings, located at `config_map` if there is one and
    /// otherwise at the file. `pending` lists the changes that require a new generation.
    pub fn diagnostics(
        &self,
        config_map: Option<&ObjectName>,
        pending: &[SettingChange],
    ) -> Vec<Diagnostic> {
        let mut found = Vec::new();

        for change in pending {
            // A dynamic change is already in effect, so there is nothing to report.
            let ChangeClass::Restart(why) = change.class else {
                continue;
            };
            let old = display(&change.old);
            let new = display(&change.new);
            let message = format!(
                "the change from {old:?} to {new:?} takes effect with the next generation: {why}"
            );
            found.push(
                self.diagnostic(
                    config_map,
                    Severity::Warning,
                    change.key,
                    Reason::RestartPending,
                    message,
                )
                .with_effect(Effect::KeptPrevious),
            );
        }

        if let Some(error) = &self.rejected {
            let message =
                format!("the new settings are rejected, the last good ones stay in use: {error}");
            found.push(
                self.diagnostic(
                    config_map,
                    Severity::Error,
                    "",
                    Reason::SettingsRejected,
                    message,
                )
                .with_effect(Effect::KeptPrevious),
            );
        }

        found.extend(self.notices.iter().map(Notice::diagnostic));
        found
    }

    /// Returns a warning for each of `networks` that `settings` does not trust. Their requests had
    /// `X-Forwarded-Proto: https`, but were redirected to HTTPS.
    pub fn untrusted_peers(
        &self,
        config_map: Option<&ObjectName>,
        networks: &BTreeSet<IpNet>,
        settings: &Settings,
    ) -> Vec<Diagnostic> {
        let is_trusted = |network: &&IpNet| {
            let trusted = &settings.proxy_real_ip_cidr;
            // Without a list, private networks are trusted.
            let is_private = trusted.is_empty() && is_private(network.addr());

            // Without `use-forwarded-headers`, no peer is trusted.
            settings.use_forwarded_headers
                && (is_private || trusted.iter().any(|range| range.contains(*network)))
        };

        let warning = |network: &IpNet| {
            let message = format!(
                "Requests from {network} with `X-Forwarded-Proto: https` are redirected to HTTPS, \
                 because the address is not trusted. If it is your load balancer, add its network \
                 to `proxy-real-ip-cidr` and set `use-forwarded-headers: \"true\"`."
            );
            self.diagnostic(
                config_map,
                Severity::Warning,
                "proxy-real-ip-cidr",
                Reason::UntrustedProxy,
                message,
            )
        };

        networks
            .iter()
            .filter(|network| !is_trusted(network))
            .map(warning)
            .collect()
    }

    fn diagnostic(
        &self,
        config_map: Option<&ObjectName>,
        severity: Severity,
        field: &str,
        reason: Reason,
        message: String,
    ) -> Diagnostic {
        let object = config_map.map(|name| ObjectRef::new(Kind::ConfigMap, name));
        Diagnostic {
            file: match config_map {
                Some(_) => None,
                None => self.file.clone(),
            },
            ..Finding::new(severity, reason, message).located(object, field)
        }
    }
}

pub(super) fn to_settings(config_map: ConfigMap) -> ConfigMapSettings {
    ConfigMapSettings {
        name: config_map.metadata.name,
        data: config_map.data,
    }
}

/// Describes the unusable restrictions, one per line. Returns `None` if there are none.
pub(crate) fn unusable_restrictions(notices: &[Notice]) -> Option<String> {
    let lines: Vec<_> = notices
        .iter()
        .filter(|notice| notice.is_unusable_restriction)
        .map(printable)
        .collect();
    (!lines.is_empty()).then(|| lines.join("\n"))
}

/// Publishes new settings to the tasks that watch them.
pub(crate) struct SettingsWatchers {
    pub settings: watch::Sender<Arc<Settings>>,
    /// Paths of the certificate files for the mesh.
    pub mesh_paths: watch::Sender<MeshPaths>,
    logging: Logging,
}

impl SettingsWatchers {
    pub fn new(settings: &Arc<Settings>, logging: Logging) -> Self {
        let mesh_paths = watch::Sender::new(MeshPaths::of(settings));
        Self {
            settings: watch::Sender::new(settings.clone()),
            mesh_paths,
            logging,
        }
    }

    pub fn update(&self, settings: &Arc<Settings>) {
        self.logging.set(settings);
        self.mesh_paths.send_replace(MeshPaths::of(settings));
        self.settings.send_replace(settings.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn diagnostics(edits: &SettingsReloads, config_map: Option<&ObjectName>) -> Vec<String> {
        let before = Settings::default();
        let after = Settings {
            https_port: 9443,
            hsts: false,
            ..Settings::default()
        };
        edits
            .diagnostics(config_map, &before.diff(&after))
            .iter()
            .map(ToString::to_string)
            .collect()
    }

    #[test]
    fn reports_pending_and_rejected_changes() {
        let name = ObjectName::new("ingress", "settings");
        let edits = SettingsReloads {
            file: Some(Arc::new(PathBuf::from("settings.yaml"))),
            rejected: Some("hsts: \"maybe\" is not true or false".to_owned()),
            ..SettingsReloads::new(Timestamp::EPOCH)
        };
        assert_eq!(
            diagnostics(&edits, Some(&name)),
            [
                "ConfigMap ingress/settings: https-port: the change from \"8443\" to \"9443\" \
                 takes effect with the next generation: listeners are opened before workers start \
                 (RestartPending)",
                "ConfigMap ingress/settings: the new settings are rejected, the last good ones \
                 stay in use: hsts: \"maybe\" is not true or false (SettingsRejected)",
            ]
        );
        let about_the_file = diagnostics(&edits, None);
        assert!(
            about_the_file[0].starts_with("settings.yaml: https-port: "),
            "{about_the_file:?}"
        );
        assert!(
            about_the_file[1].starts_with("settings.yaml: the new settings are rejected"),
            "{about_the_file:?}"
        );
        assert!(
            SettingsReloads::new(Timestamp::EPOCH)
                .diagnostics(Some(&name), &[])
                .is_empty()
        );
    }
}

//! Applies changed settings, which `portcullis_settings::reload` has classified.
//!
//! A dynamic change applies with the next snapshot. For a change that requires a restart, this
//! generation keeps the old value and requests a new generation from the supervisor.

use portcullis_base::clock::now;
use portcullis_base::diagnostics::Reason;
use portcullis_settings::field::display;
use portcullis_settings::load::removed_restrictions;
use portcullis_settings::reload::{Applied, SettingsReload};
use portcullis_settings::{ChangeClass, SettingChange};

use super::{Control, suspects};

impl Control {
    pub(super) fn reload(&mut self, reload: SettingsReload) {
        match reload {
            SettingsReload::Applied(applied) => self.apply_settings(applied),
            SettingsReload::Rejected(error) => {
                // The last good settings stay in use.
                self.inputs.settings_reloads.rejected = Some(error.to_string());
                self.handover.changes.rejected += 1;
                self.record_progress();
                self.publish_view();
            }
        }
    }

    /// Puts valid new settings into effect, and requests a restart for those that need one.
    fn apply_settings(&mut self, applied: Applied) {
        let Applied {
            settings,
            changes,
            pending,
            notices,
            uses_file,
        } = applied;

        // The changes are counted first, because a new generation continues from these numbers.
        log_dynamic_changes(&changes);
        self.reporting.admin.record_settings(&changes);
        self.handover.changes.add(&changes);
        self.record_progress();
        self.inputs.settings_reloads.applied(notices, now());
        let file = self
            .inputs
            .settings_reloads
            .file
            .as_ref()
            .map(|file| file.as_path());
        super::inputs::state_dir::remember_settings(&settings, file, uses_file);

        // The changes that require a restart go to the supervisor.
        self.handover.uses_settings_file = uses_file;
        self.handover.send_settings(&settings);
        self.handover.update_pending(&pending, settings.restart);

        // The dynamic changes go to the background tasks, and to the workers with the next
        // snapshot.
        self.tickets.keys.set_lifetime(settings.ssl_session_timeout);
        self.certificates.follow_settings(&settings);
        // A truncated or emptied file looks like an intended removal.
        for field in removed_restrictions(&self.settings, &settings) {
            tracing::warn!(
                field,
                reason = Reason::GuardRemoved.as_str(),
                "The setting is now empty. If that is not intended, restore it."
            );
        }

        suspects::exempt_restricting_objects(&settings);
        self.inputs.watchers.update(&settings);
        self.inputs.read_databases(&settings);
        self.settings = settings;
        self.publish();
    }
}

/// Logs the changes that apply immediately. The others are logged as diagnostics until a new
/// generation applies them.
fn log_dynamic_changes(changes: &[SettingChange]) {
    for change in changes {
        if change.class == ChangeClass::Dynamic {
            let old = display(&change.old);
            let new = display(&change.new);
            tracing::info!(key = change.key, old, new, "setting changed");
        }
    }
}

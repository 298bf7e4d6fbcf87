//! `portcullis generation`: runs one generation. Only `serve` starts this command.

use std::process::ExitCode;
use std::rc::Rc;

use clap::Args;
use portcullis_daemon::app;
use portcullis_daemon::app::NoManifests;
use portcullis_daemon::supervisor::link::SupervisorLink;
use portcullis_daemon::supervisor::messages::{FromGeneration, SUPERVISOR_FORMAT, StartMessage};
use portcullis_settings::Settings;
use portcullis_settings::flags::ServeArgs;
use portcullis_settings::load::{LoadError, LoadedSettings};
use portcullis_store::annotations::check_global_auth;
use portcullis_telemetry::logging::Logging;

use super::output::{WRONG_USAGE, error_text};

/// Run one generation; started by serve
#[derive(Args, Clone, Debug)]
pub struct GenerationArgs {
    #[command(flatten)]
    args: ServeArgs,
}

impl GenerationArgs {
    /// Runs until the supervisor stops it. Errors are sent to the supervisor, which logs them.
    ///
    /// # Errors
    /// There is no supervisor.
    pub fn run(self) -> anyhow::Result<ExitCode> {
        // Otherwise, a process that is started from a file descriptor is named after the
        // descriptor's number.
        let _ = rustix::thread::set_name(c"portcullis");
        let (link, start) = SupervisorLink::connect()?;
        link.send(&FromGeneration::CanSupervise {
            formats: vec![SUPERVISOR_FORMAT],
        });

        let link = Rc::new(link);
        let Err(error) = serve(self.args, &link, &start) else {
            return Ok(ExitCode::SUCCESS);
        };

        link.send(&FromGeneration::Failed {
            reason: error_text(&error).trim_end().into(),
        });
        // `serve` exits with the code of its first generation.
        Ok(if is_wrong_usage(&error) {
            ExitCode::from(WRONG_USAGE)
        } else {
            ExitCode::FAILURE
        })
    }
}

fn is_wrong_usage(error: &anyhow::Error) -> bool {
    error.is::<NoManifests>() || error.downcast_ref().is_some_and(LoadError::is_wrong_usage)
}

fn serve(args: ServeArgs, link: &Rc<SupervisorLink>, start: &StartMessage) -> anyhow::Result<()> {
    let mut inputs = args.inputs(std::env::vars_os());
    inputs.in_force.clone_from(&start.in_force);
    inputs.global_auth_check = Some(check_global_auth);
    inputs.used_file = start.used_settings_file;
    let loaded = match &start.settings {
        // A replacement for a crashed generation starts with the same settings. Later changes are
        // reloaded as usual.
        Some(settings) => LoadedSettings {
            settings: Settings::clone(settings),
            notices: Vec::new(),
            uses_file: start.used_settings_file,
        },
        None => inputs.load()?,
    };
    let logging = Logging::start(&loaded.settings)?;
    app::serve(inputs, loaded, logging, link.clone(), start)
}

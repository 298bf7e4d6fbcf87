//! `portcullis serve`: starts the supervisor, which runs the gateway.

use std::ffi::OsString;
use std::process::ExitCode;
use std::rc::Rc;

use clap::Parser;
use portcullis_base::causes::with_causes;
use portcullis_daemon::supervisor;
use portcullis_daemon::supervisor::ShutdownOptions;
use portcullis_settings::flags::ServeArgs;
use portcullis_telemetry::logging::Logging;
use portcullis_telemetry::version;

use super::arguments::arguments;
use super::mistakes;

/// Run the gateway, with a folder of site files or manifests, or in a cluster
#[derive(Parser, Clone, Debug)]
#[command(name = "portcullis", version = version::full())]
pub struct Serve {
    #[command(flatten)]
    args: ServeArgs,
}

impl Serve {
    /// Runs until the gateway exits. The generation reports invalid settings, and all errors are
    /// logged.
    ///
    /// # Errors
    /// Logging cannot be initialized.
    pub fn run(self) -> anyhow::Result<ExitCode> {
        let arguments = arguments()
            .into_iter()
            .skip_while(|argument| argument != "serve")
            .skip(1)
            .collect();
        self.supervise(arguments, ShutdownOptions::default())
    }

    /// Runs `serve` with `arguments` instead of this process's own.
    pub(super) fn run_with(
        arguments: Vec<OsString>,
        shutdown: ShutdownOptions,
    ) -> anyhow::Result<ExitCode> {
        match Self::try_parse_from([&"serve".into()].into_iter().chain(&arguments)) {
            Ok(serve) => serve.supervise(arguments, shutdown),
            Err(error) => {
                mistakes::describe(error).print_to_stderr();
                Ok(ExitCode::FAILURE)
            }
        }
    }

    /// Starts the log, warns about unread settings files, and becomes the supervisor.
    fn supervise(
        self,
        arguments: Vec<OsString>,
        shutdown: ShutdownOptions,
    ) -> anyhow::Result<ExitCode> {
        // The settings are only read for the log and the warnings. The supervisor's child process,
        // which serves the traffic, reports their errors.
        let inputs = self.args.inputs(std::env::vars_os());
        let settings = inputs
            .load()
            .map_or_else(|_| inputs.log_settings(), |loaded| loaded.settings);

        // The logging thread must not accept signals, or one could be lost while the supervisor
        // upgrades itself.
        supervisor::signals::postpone();
        let logging = Rc::new(Logging::start(&settings)?);

        // A settings file among the manifests is not read automatically, which only matters if no
        // other was given.
        if inputs.file.is_none() {
            for path in &settings.manifests {
                if let Some(advice) = mistakes::unread_settings(path) {
                    tracing::warn!("{advice}");
                }
            }
        }

        match supervisor::run(arguments, logging.clone(), shutdown) {
            Ok(code) => Ok(code),
            Err(error) => {
                for problem in with_causes(&error).lines() {
                    tracing::error!("not started: {problem}");
                }
                Ok(ExitCode::FAILURE)
            }
        }
    }
}

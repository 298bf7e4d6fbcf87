//! `portcullis restart`: starts a new generation of a running gateway and waits for it.
//!
//! The admin port is read-only. It only provides the process ID to signal, so the operating system
//! checks the caller's permission.

use std::fs;
use std::process::ExitCode;
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::{Args, value_parser};
use portcullis_admin::api::StatusResponse;
use portcullis_admin::view::waiting_edits;
use portcullis_telemetry::generations::GenerationState;
use rustix::process::{Pid, Signal, kill_process};

use super::admin::{AdminArgs, AdminOutput, Document};
use super::output::EscapedText;

/// Start a new generation of the gateway on this machine
///
/// Once it's ready, the new generation takes over the sockets without dropping connections. It
/// picks up an updated binary and any settings that require a restart. Exits with 1 if the new
/// generation fails, in which case the old one keeps serving, or if edits are waiting for a repair.
#[derive(Args, Clone, Debug)]
pub struct RestartArgs {
    #[command(flatten)]
    pub admin: AdminArgs,
    /// Seconds to wait for the new generation
    #[arg(long, value_name = "SECONDS", default_value_t = 120, value_parser = value_parser!(u64).range(1..))]
    pub timeout: u64,
}

/// The reason why no new generation is serving the current files.
#[derive(Debug, thiserror::Error)]
pub enum RestartError {
    #[error("the admin port does not report the process ID of the supervisor")]
    NoSupervisor,
    #[error(
        "the gateway does not run on this machine or in this container. Run this command there, \
         for example with `kubectl exec`."
    )]
    Elsewhere,
    #[error(
        "cannot send a signal to process {pid}: {source}. Run this command on the same machine, \
         in the same container and as the same user."
    )]
    Signal { pid: u32, source: std::io::Error },
    #[error("{0}")]
    Failed(String),
    #[error("it serves the last accepted configuration, without your edits. {0}")]
    EditsWaiting(String),
    #[error("no new generation after {0} s: see `portcullis status`")]
    Timeout(u64),
}

impl RestartArgs {
    /// Restarts the gateway and prints the result.
    ///
    /// # Errors
    /// No new generation is serving.
    pub fn run(self) -> anyhow::Result<ExitCode> {
        const POLL: Duration = Duration::from_millis(100);
        let before: StatusResponse = self.admin.get("/api/v1/status")?;
        let old = serving(&before);

        // SIGHUP makes the supervisor start a new generation, which is a gateway process with a
        // higher number that takes over from the current one.
        kill_process(local_supervisor(&before)?, Signal::HUP).map_err(|error| {
            RestartError::Signal {
                pid: before.supervisor,
                source: error.into(),
            }
        })?;

        let started = Instant::now();
        let limit = Duration::from_secs(self.timeout);
        let mut has_started = false;
        while started.elapsed() < limit {
            sleep(POLL);
            // The admin port may be unavailable for a moment between two generations.
            let Ok(Document {
                fields: status,
                json,
            }) = self.admin.get("/api/v1/status")
            else {
                continue;
            };
            if serving(&status) > old {
                if self.admin.output == AdminOutput::Json {
                    EscapedText::json(&json)?.print()?;
                } else {
                    outln!("Generation {} is serving.", serving(&status));
                }
                return match waiting_edits(&status.sources) {
                    Some(why) => Err(RestartError::EditsWaiting(why.into()).into()),
                    None => Ok(ExitCode::SUCCESS),
                };
            }

            // A generation that is newer than the old one and still starting is the one that this
            // command has requested.
            if newest(&status, GenerationState::Starting) > old {
                has_started = true;
            } else if let Some(error) = &status.last_restart_error {
                // An earlier restart's error stays in the status until the new generation starts,
                // and must not be mistaken for this one's. A generation can also fail between two
                // polls, and then only a different text shows that the error is new.
                let is_new = has_started || before.last_restart_error.as_ref() != Some(error);
                if is_new {
                    return Err(RestartError::Failed(error.replace('\n', "; ")).into());
                }
            }
        }
        Err(RestartError::Timeout(self.timeout).into())
    }
}

/// Returns the supervisor that a gateway's `status` names, if it runs on this machine. Through a
/// forwarded port, the process IDs come from another machine and belong to unrelated programs here.
pub(super) fn local_supervisor(status: &StatusResponse) -> Result<Pid, RestartError> {
    let supervisor = status.supervisor;
    let pid = i32::try_from(supervisor)
        .ok()
        .and_then(Pid::from_raw)
        .ok_or(RestartError::NoSupervisor)?;
    if find_supervisor(status.pid) != Some(supervisor) {
        return Err(RestartError::Elsewhere);
    }
    Ok(pid)
}

/// Returns the parent of a local process, if that process is a generation.
fn find_supervisor(pid: u32) -> Option<u32> {
    let command = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    command
        .split(|byte| *byte == 0)
        .find(|argument| *argument == b"generation")?;
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status
        .lines()
        .find_map(|line| line.strip_prefix("PPid:"))?
        .trim()
        .parse()
        .ok()
}

/// Returns the number of the newest serving generation, or 0.
fn serving(status: &StatusResponse) -> u64 {
    newest(status, GenerationState::Serving)
}

fn newest(status: &StatusResponse, state: GenerationState) -> u64 {
    let matching = status
        .generations
        .iter()
        .filter(|generation| generation.state == state);
    matching
        .map(|generation| generation.generation)
        .max()
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fields::decoded;

    #[test]
    fn returns_the_newest_generation() {
        let status = decoded(json!({ "generations": [
            { "generation": 4, "pid": 1, "state": "draining" },
            { "generation": 6, "pid": 1, "state": "serving" },
            { "generation": 5, "pid": 1, "state": "serving" },
            { "generation": 7, "pid": 1, "state": "starting" },
        ]}));
        assert_eq!(
            (serving(&status), newest(&status, GenerationState::Starting)),
            (6, 7)
        );
        assert_eq!(serving(&StatusResponse::default()), 0);
    }

    fn supervisor_of(supervisor: u32, generation: u32) -> Result<Pid, RestartError> {
        local_supervisor(&decoded(
            json!({ "supervisor": supervisor, "pid": generation }),
        ))
    }

    #[test]
    fn invalid_process_ids_are_rejected() {
        assert!(matches!(
            supervisor_of(0, 1),
            Err(RestartError::NoSupervisor)
        ));
        assert!(matches!(
            supervisor_of(u32::MAX, 1),
            Err(RestartError::NoSupervisor)
        ));
    }

    #[test]
    fn unrelated_process_gets_no_signal() {
        let mut child = std::process::Command::new("sleep")
            .arg("60")
            .spawn()
            .unwrap();
        let (parent, other) = (std::process::id(), child.id());
        let results = [(parent, other), (other, parent), (other, 0)]
            .map(|(supervisor, generation)| supervisor_of(supervisor, generation));
        child.kill().and_then(|()| child.wait()).unwrap();
        assert!(
            results
                .iter()
                .all(|result| matches!(result, Err(RestartError::Elsewhere)))
        );
    }
}

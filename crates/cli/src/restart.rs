//! `portcullis restart`: starts a new generation of a running gateway and waits for it.
//!
//! The admin port is read-only. It only provides the process ID to signal, so the operating system
//! checks the caller's permission.

use std::fs;
use std::process::ExitCode;
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::{Args, value_parser};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::admin::{AdminArgs, waiting_edits};
use super::fields::{list, number};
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
    Signal { pid: u64, source: std::io::Error },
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
        let before = self.admin.get("/api/v1/status")?;
        let old = serving(&before);

        // SIGHUP makes the supervisor start a new generation, which is a gateway process with a
        // higher number that takes over from the current one.
        kill_process(local_supervisor(&before)?, Signal::HUP).map_err(|error| {
            RestartError::Signal {
                pid: number(&before, "supervisor"),
                source: error.into(),
            }
        })?;

        let started = Instant::now();
        let limit = Duration::from_secs(self.timeout);
        let mut has_started = false;
        while started.elapsed() < limit {
            sleep(POLL);
            // The admin port may be unavailable for a moment between two generations.
            let Ok(status) = self.admin.get("/api/v1/status") else {
                continue;
            };
            if serving(&status) > old {
                self.admin.print(&status, |status| {
                    EscapedText::from_line(format!("Generation {} is serving.", serving(status)))
                })?;
                return match waiting_edits(&status) {
                    Some(why) => Err(RestartError::EditsWaiting(why.into()).into()),
                    None => Ok(ExitCode::SUCCESS),
                };
            }

            // A generation that is newer than the old one and still starting is the one that this
            // command has requested.
            if newest(&status, "starting") > old {
                has_started = true;
            } else if let Some(error) = status["last_restart_error"].as_str() {
                // An earlier restart's error stays in the status until the new generation starts,
                // and must not be mistaken for this one's. A generation can also fail between two
                // polls, and then only a different text shows that the error is new.
                let is_new = has_started || before["last_restart_error"].as_str() != Some(error);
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
pub(super) fn local_supervisor(status: &Value) -> Result<Pid, RestartError> {
    let supervisor = number(status, "supervisor");
    let pid = i32::try_from(supervisor)
        .ok()
        .and_then(Pid::from_raw)
        .ok_or(RestartError::NoSupervisor)?;
    if find_supervisor(number(status, "pid")) != Some(supervisor) {
        return Err(RestartError::Elsewhere);
    }
    Ok(pid)
}

/// Returns the parent of a local process, if that process is a generation.
fn find_supervisor(pid: u64) -> Option<u64> {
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
fn serving(status: &Value) -> u64 {
    newest(status, "serving")
}

fn newest(status: &Value, state: &str) -> u64 {
    let matching = list(status, "generations")
        .iter()
        .filter(|generation| generation["state"] == state);
    matching
        .filter_map(|generation| generation["generation"].as_u64())
        .max()
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn returns_the_newest_generation() {
        let status = json!({ "generations": [
            { "generation": 4, "state": "draining" },
            { "generation": 6, "state": "serving" },
            { "generation": 5, "state": "serving" },
            { "generation": 7, "state": "starting" },
        ]});
        assert_eq!((serving(&status), newest(&status, "starting")), (6, 7));
        assert_eq!(serving(&json!({})), 0);
    }

    fn supervisor_of(supervisor: u64, generation: u64) -> Result<Pid, RestartError> {
        local_supervisor(&json!({ "supervisor": supervisor, "pid": generation }))
    }

    #[test]
    fn invalid_process_ids_are_rejected() {
        assert!(matches!(
            supervisor_of(0, 1),
            Err(RestartError::NoSupervisor)
        ));
        assert!(matches!(
            supervisor_of(u64::MAX, 1),
            Err(RestartError::NoSupervisor)
        ));
    }

    #[test]
    fn unrelated_process_gets_no_signal() {
        let mut child = std::process::Command::new("sleep")
            .arg("60")
            .spawn()
            .unwrap();
        let (parent, other) = (std::process::id().into(), child.id().into());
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

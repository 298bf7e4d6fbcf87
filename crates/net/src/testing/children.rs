//! The processes that a test has started. Linux keeps one that has exited until its parent collects
//! the status, so no fixture has to register its process.

use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

/// Describes a child process of this thread that has failed, and whose status was not collected.
pub(super) fn unnoticed_failure() -> Option<String> {
    let children = fs::read_to_string("/proc/thread-self/children").ok()?;
    children.split_whitespace().find_map(failure_of)
}

fn failure_of(pid: &str) -> Option<String> {
    // The indexes of `state`, `num_threads` and `exit_code` of proc_pid_stat(5), after the name.
    const STATE: usize = 0;
    const THREADS: usize = 17;
    const EXIT_CODE: usize = 49;

    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (name, fields) = stat.split_once('(')?.1.rsplit_once(')')?;
    let fields: Vec<_> = fields.split_whitespace().collect();

    // The status cannot be collected before the last thread has exited.
    if fields[STATE] != "Z" || fields[THREADS] != "1" {
        return None;
    }

    let status = ExitStatus::from_raw(fields[EXIT_CODE].parse().ok()?);
    (!status.success()).then(|| format!("process {pid} ({name}) has failed with {status}"))
}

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

#[cfg(test)]
mod tests {
    use std::panic::catch_unwind;
    use std::process::{Child, Command};

    use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};

    use crate::testing::eventually;

    fn exited(script: &str) -> Child {
        let child = Command::new("sh").args(["-c", script]).spawn().unwrap();
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(Pid::from_child(&child)), options).unwrap();
        child
    }

    fn wait_for_second_check() {
        let mut results = [false, true].into_iter();
        eventually("the second check", || results.next().unwrap());
    }

    #[test]
    fn a_failed_process_ends_a_wait_at_once() {
        for (script, status) in [("exit 3", "exit status: 3"), ("kill -9 $$", "signal: 9")] {
            let mut child = exited(script);
            let outcome = catch_unwind(wait_for_second_check);
            child.wait().unwrap();

            let message = outcome.unwrap_err().downcast::<String>().unwrap();
            assert!(message.contains(&format!("(sh) has failed with {status}")));
        }
    }

    #[test]
    fn a_wait_outlasts_a_success_and_a_failure_that_the_test_expects() {
        let mut successful = exited("exit 0");
        let mut failed = exited("exit 3");

        let status = eventually("the exit", || failed.try_wait().unwrap());
        wait_for_second_check();

        assert_eq!(status.code(), Some(3));
        assert!(successful.wait().unwrap().success());
    }
}

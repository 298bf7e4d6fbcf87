//! Child processes and their states. A signal takes effect in one thread after the other, later
//! than `kill` returns.

use std::fs;
use std::process::{Child, Command, ExitStatus};

use portcullis_net::testing::eventually;
use rustix::process::{Pid, Signal, kill_process};

/// A child process that exits with its test, also if the test fails.
pub struct Process {
    pub child: Child,
    on_drop: Signal,
}

impl Process {
    pub fn spawn(command: &mut Command) -> Self {
        let child = command
            .spawn()
            .unwrap_or_else(|error| panic!("{command:?}: {error}"));
        Self {
            child,
            on_drop: Signal::KILL,
        }
    }

    /// Replaces SIGKILL on drop, for a program that has to clean up.
    pub fn stopped_by(mut self, signal: Signal) -> Self {
        self.on_drop = signal;
        self
    }

    pub fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }

    pub fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).expect("a process");
    }

    #[track_caller]
    pub fn wait(&mut self) -> ExitStatus {
        eventually("the process exits", || {
            self.child.try_wait().expect("a child")
        })
    }

    #[track_caller]
    pub fn stop(&mut self, signal: Signal) -> ExitStatus {
        if self.is_running() {
            self.signal(signal);
        }
        self.wait()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.is_running() {
            self.signal(self.on_drop);
            _ = self.child.wait();
        }
    }
}

/// Sends SIGSTOP and waits until no thread can accept a connection or read a datagram.
pub fn freeze(process: Pid) {
    kill_process(process, Signal::STOP).expect("a process");
    eventually("all threads to stop", || {
        let threads =
            fs::read_dir(format!("/proc/{}/task", process.as_raw_nonzero())).expect("a process");
        let mut states = threads
            .flatten()
            .filter_map(|it| fs::read_to_string(it.path().join("stat")).ok());
        states.all(|stat| stat.contains(") T "))
    });
}

/// Whether all threads have exited. Sockets and locks stay open while only the first thread is a
/// zombie.
pub fn has_exited(process: Pid) -> bool {
    let Ok(status) = fs::read_to_string(format!("/proc/{}/status", process.as_raw_nonzero()))
    else {
        return true;
    };
    status.contains("\nState:\tZ") && status.contains("\nThreads:\t1\n")
}

/// The only generation of a supervisor.
pub fn generation_of(supervisor: &Child) -> Pid {
    let children = fs::read_to_string(format!("/proc/{0}/task/{0}/children", supervisor.id()));
    Pid::from_raw(
        children
            .expect("a process")
            .trim()
            .parse()
            .expect("one child"),
    )
    .expect("a process ID")
}

/// Resident memory in KiB, without the pages of the program's file.
pub fn own_memory(process: Pid) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", process.as_raw_nonzero()))
        .expect("a process");
    let value = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:")?.split_whitespace().next());
    value
        .and_then(|value| value.parse().ok())
        .expect("a running process")
}

//! The executable of the generations, held open. A crashed generation restarts with the same program even if the file
//! was replaced, and only an explicit upgrade reads the file again, so a partly written file is not run by accident.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::channel::Channel;

#[derive(Debug)]
pub struct Image(File);

/// A new executable that has not served yet.
#[derive(Debug, Default)]
pub enum NextImage {
    #[default]
    None,
    /// For the next candidate.
    Waiting(Image),
    /// Run by the candidate with this number, which is not ready yet.
    Trying(u64, Image),
}

impl NextImage {
    /// The new executable, if any, for candidate `number`.
    pub fn try_with(&mut self, number: u64) -> Option<&Image> {
        *self = match std::mem::take(self) {
            Self::None => Self::None,
            Self::Waiting(image) | Self::Trying(_, image) => Self::Trying(number, image),
        };
        match self {
            Self::Trying(_, image) => Some(image),
            Self::None | Self::Waiting(_) => None,
        }
    }

    /// Takes the executable of candidate `number`, which is ready or has exited.
    pub fn take(&mut self, number: u64) -> Option<Image> {
        match std::mem::take(self) {
            Self::Trying(of, image) if of == number => Some(image),
            other => {
                *self = other;
                None
            }
        }
    }
}

/// The hidden subcommand that a generation runs.
const SUBCOMMAND: &str = "generation";

/// Environment variables of systemd that are meant for the supervisor only.
const FOR_THE_SUPERVISOR: [&str; 4] = ["NOTIFY_SOCKET", "LISTEN_PID", "LISTEN_FDS", "LISTEN_FDNAMES"];

impl Image {
    /// The executable of this process, and the path from which upgrades are read.
    ///
    /// # Errors
    /// `/proc` is not mounted.
    pub fn own() -> io::Result<(Self, PathBuf)> {
        Ok((Self(File::open("/proc/self/exe")?), std::env::current_exe()?))
    }

    pub fn at(path: &Path) -> io::Result<Self> {
        Ok(Self(File::open(path)?))
    }

    /// Starts a generation with the arguments of `serve` and `channel` as its standard input. Returns its process ID.
    pub fn start(&self, arguments: &[OsString], channel: Channel) -> io::Result<u32> {
        // The descriptor stays open in the child until `exec`.
        let mut command = Command::new(format!("/proc/self/fd/{}", self.0.as_raw_fd()));
        command.arg0("portcullis").arg(SUBCOMMAND).args(arguments).stdin(Stdio::from(channel.into_inner()));
        for name in FOR_THE_SUPERVISOR {
            command.env_remove(name);
        }
        Ok(command.spawn()?.id())
    }
}

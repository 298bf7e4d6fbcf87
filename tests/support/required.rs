//! Programs that ignored tests require. If one is missing, the test fails and names the remedy.

#![allow(dead_code, reason = "each suite uses a part")]

use std::env;
use std::path::{Path, PathBuf};

/// Returns the folder in which the script in `e2e/tools/NAME` has built the program `NAME`.
#[track_caller]
pub fn tool_folder(name: &str) -> PathBuf {
    let target = env::var_os("CARGO_TARGET_DIR").unwrap_or("target".into());
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join(target)
        .join(name);
    assert!(
        folder.join(name).exists(),
        "no {name} in {}: run `cargo xtask build {name}`",
        folder.display()
    );
    folder
}

#[track_caller]
pub fn tool(name: &str) -> PathBuf {
    tool_folder(name).join(name)
}

/// Finds a program on `PATH`.
#[track_caller]
pub fn program(name: &str, debian_packages: &str) -> PathBuf {
    let path = env::var_os("PATH").unwrap_or_default();
    let found = env::split_paths(&path)
        .map(|folder| folder.join(name))
        .find(|file| file.is_file());
    found.unwrap_or_else(|| panic!("{name} is not installed: apt-get install {debian_packages}"))
}

/// Returns the program of the previous release.
#[track_caller]
pub fn previous_release() -> String {
    tool("previous-release").display().to_string()
}

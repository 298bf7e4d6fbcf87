//! Stops a build for another system than Linux, before the compiler reports each system call that
//! is missing there.
//!
//! The check belongs to this crate because it is the lowest that requires Linux. Users of the
//! library `portcullis-certs` do not depend on it.

use std::env;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");

    // In a build script, `cfg!(target_os)` names the machine that builds, which may be
    // cross-compiling for Linux.
    let system = env::var("CARGO_CFG_TARGET_OS").expect("Cargo sets the target of a build script");
    if system != "linux" {
        println!(
            "cargo::error=Portcullis requires Linux: on {system}, use a container (docs/containers.md)."
        );
    }
}

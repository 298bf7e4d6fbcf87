//! A real SIGKILL during each store's write, just before its temporary file is renamed.

use std::fs;
use std::path::Path;
use std::process::Command;

use portcullis_testing::eventually;

use super::faults::{self, Damage, contents, files};
use super::site::{ACME, HOLDS, LOCAL_CA, STORES, Site};
use super::{spawn, stop};
use crate::fixtures::launcher::{Folder, Launcher, PROGRAM};
use crate::tls::gate::sites::verified;

/// Runs the gateway until it is about to rename a temporary file to `file`.
pub(super) fn kill_at_write_of(file: &Path, folder: Folder) -> Folder {
    let trace = folder.path("trace");
    folder.write("trace", "");

    // With `-D`, the child process is the gateway itself. `-P` compares paths as they are written.
    let mut strace = Command::new("strace");
    strace.args([
        "-D",
        "-f",
        "-etrace=/^rename",
        "-einject=/^rename:signal=KILL",
    ]);
    for path in [file, file.strip_prefix(folder.path("")).unwrap()] {
        strace.arg("-P").arg(path);
    }
    strace.arg("-o").arg(&trace).arg(PROGRAM);

    let launcher = Launcher::new(folder);
    let command = launcher.command(strace);
    let gateway = launcher.spawn(command);
    eventually(&format!("the kill at {}", file.display()), || {
        fs::read_to_string(&trace)
            .unwrap()
            .contains("killed by SIGKILL")
    });
    let folder = stop(gateway);

    // An object that was being read at that moment would be refused for 30 s.
    let _ = fs::remove_dir_all(folder.path("state/crash-marks"));
    folder
}

pub(super) fn has_drafts(state: &Path) -> bool {
    files(state)
        .iter()
        .any(|file| file.to_string_lossy().contains(".draft-"))
}

#[test]
#[ignore = "requires strace and root: cargo xtask test it"]
fn a_kill_in_a_write_loses_nothing_and_leaves_nothing() {
    let (site, gateway) = Site::start();
    let mut folder = stop(gateway);
    let state = folder.path("state");
    let backup = contents(&state);

    for store in STORES {
        faults::restore(&state, &backup);

        // The start must have a reason to write, without losing the key of a hold or a root.
        let file = match store {
            LOCAL_CA => state.join("local-ca/ca.crt"),
            ACME => state.join("acme/state"),
            _ => files(&state.join(store)).remove(0),
        };
        if store == HOLDS {
            fs::write(&file, [&backup[&file][..], b" "].concat()).unwrap();
        } else {
            fs::remove_file(&file).unwrap();
        }

        let gateway = spawn(kill_at_write_of(&file, folder)).ready();
        site.until_stored(&gateway);
        site.assert_whole(&gateway);
        eventually(&format!("no draft of {store} is left"), || {
            !has_drafts(&state)
        });
        folder = stop(gateway);
    }
}

#[test]
#[ignore = "requires strace and root: cargo xtask test it"]
fn a_kill_while_the_local_ca_is_created_leaves_a_usable_one() {
    let (_site, gateway) = Site::start();
    let mut folder = stop(gateway);
    let store = folder.path("state").join(LOCAL_CA);

    for file in files(&store) {
        Damage::Deleted.apply_to_all(&store);
        let gateway = spawn(kill_at_write_of(&file, folder)).ready();

        let root = fs::read_to_string(store.join("ca.crt")).unwrap();
        verified(&gateway, &root, "app.localhost").unwrap();
        assert!(!has_drafts(&store));
        folder = stop(gateway);
    }
}

//! No disk or clock fault can destroy a key or open a route: every store is tested with every
//! fault.

mod clock;
mod faults;
mod full_disk;
mod kills;
mod manifests;
mod object_cache;
mod over_budget;
mod previous_release;
mod site;
mod workload_ca;

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};

use portcullis_testing::eventually;

use self::faults::{Damage, contents, files};
use self::site::{ACME, HOLDS, LOCAL_CA, MANIFESTS, STORES, Site, has_acme_state};
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::launcher::{Folder, Launcher, portcullis};

const NOT_STORED: &str = "StateNotStored";

pub fn stop(mut gateway: Gateway) -> Folder {
    gateway.terminate();
    gateway.wait();
    gateway.folder
}

pub fn spawn(folder: Folder) -> Gateway {
    let launcher = Launcher::new(folder);
    let command = launcher.command(portcullis());
    launcher.spawn(command)
}

fn until_reported(gateway: &Gateway, text: &str) {
    eventually(text, || {
        gateway.api("diagnostics").to_string().contains(text)
    });
}

#[test]
fn running_gateway_rewrites_lost_state() {
    let (site, gateway) = Site::start();
    let state = gateway.path("state");

    for damage in Damage::ALL {
        for store in STORES {
            damage.apply_to_all(&state.join(store));
        }

        // Another gateway may have added keys to this file, so only the operator replaces it.
        if damage != Damage::Deleted {
            eventually("the damage is reported", || {
                // A write that had already begun replaces the damaged file.
                if has_acme_state(&gateway) {
                    damage.apply_to_all(&state.join(ACME));
                }
                let diagnostics = gateway.api("diagnostics").to_string();
                diagnostics.contains("is damaged: restore or delete it")
            });
            Damage::Deleted.apply_to_all(&state.join(ACME));
        }
        site.until_stored(&gateway);
    }
    site.assert_whole(&site.start_without_sources(stop(gateway)));
}

#[test]
fn offline_loss_opens_nothing_and_replaces_no_key_silently() {
    let (site, gateway) = Site::start();
    let mut folder = stop(gateway);
    let backup = contents(&folder.path("state"));

    for store in STORES {
        for damage in Damage::ALL {
            let case = format!("{store} is {damage:?}");
            faults::restore(&folder.path("state"), &backup);
            damage.apply_to_all(&folder.path("state").join(store));
            folder.write("log", "");

            let mut gateway = site.spawn_without_sources(folder);
            if store == MANIFESTS {
                assert_eq!(gateway.wait().code(), Some(1), "{case}");
                let log = gateway.log();
                assert!(log.contains("no accepted version is stored"), "{case}");
                assert!(!log.contains("PRIVATE KEY"), "{case}");
                folder = gateway.folder;
                continue;
            }
            let gateway = gateway.ready();
            site.assert_denies(&gateway, &case);

            let report = match (store, damage) {
                (LOCAL_CA, Damage::Deleted) => "created a local CA",
                // A start cannot distinguish these cases from a first start.
                (_, Damage::Deleted) => "",
                (LOCAL_CA, _) => "cannot use the local CA",
                (HOLDS, _) => "cannot read the held certificates",
                (ACME, _) => "is damaged: restore or delete it",
                _ => "",
            };
            eventually(&case, || gateway.log().contains(report));
            assert!(!gateway.log().contains("PRIVATE KEY"), "{case}");
            folder = stop(gateway);
        }
    }

    // The backup brings everything back.
    faults::restore(&folder.path("state"), &backup);
    site.assert_whole(&site.start_without_sources(folder));
}

#[test]
fn a_failed_write_is_a_problem_and_is_repeated() {
    let (site, gateway) = Site::start();
    let state = gateway.path("state");

    // Like a full disk, a file in place of the state directory makes writes fail even for root.
    gateway.frozen(|| {
        fs::remove_dir_all(&state).unwrap();
        fs::write(&state, "").unwrap();
    });
    assert_writes_resume(&site, gateway, || fs::remove_file(&state).unwrap());
}

/// Checks that each store reports its failed writes, and is complete again after `repair`.
fn assert_writes_resume(site: &Site, gateway: Gateway, repair: impl FnOnce()) {
    for store in STORES {
        eventually(store, || {
            let answer = gateway.api("diagnostics");
            answer["diagnostics"]
                .as_array()
                .unwrap()
                .iter()
                .any(|found| {
                    found["reason"] == NOT_STORED && found["message"].to_string().contains(store)
                })
        });
    }
    site.assert_denies(&gateway, "while writes fail");

    repair();
    site.until_stored(&gateway);
    eventually("the problems end", || {
        let reasons = gateway.reasons();
        !reasons
            .iter()
            .any(|reason| reason == NOT_STORED || reason == "FallbackNotKept")
    });
    site.assert_whole(&site.start_without_sources(stop(gateway)));
}

#[test]
fn a_start_deletes_the_temporary_files_of_a_killed_process() {
    let (site, gateway) = Site::start();
    let folder = stop(gateway);
    let state = folder.path("state");

    let mut leftovers = Vec::new();
    for store in STORES {
        let folder = if store == HOLDS { "" } else { store };
        leftovers.push(state.join(folder).join(".draft-AbC123"));
    }
    let entry = files(&state.join(MANIFESTS)).remove(0);
    leftovers.push(entry.with_file_name(".draft-AbC123"));
    for path in &leftovers {
        fs::write(path, "half of a key").unwrap();
    }

    let gateway = spawn(folder).ready();
    for path in &leftovers {
        eventually(&path.to_string_lossy(), || !path.exists());
    }
    site.until_stored(&gateway);
}

#[test]
fn a_second_gateway_deletes_nothing_of_a_stopped_one() {
    let (site, gateway) = Site::start();
    let folder = stop(gateway);
    let state = folder.path("state");
    let before = STORES.map(|store| contents(&state.join(store)));

    let second = Setup::new().setting(&format!("state-dir: {}", state.display()));
    stop(second.start());

    let after = contents(&state);
    for (path, content) in before.iter().flatten() {
        assert!(after.get(path) == Some(content), "{}", path.display());
    }
    site.assert_whole(&site.start_without_sources(folder));
}

#[test]
#[ignore = "requires root: cargo xtask test it"]
fn root_keeps_the_owner_of_the_state_directory() {
    const NOBODY: u32 = 65534;
    let (site, gateway) = Site::start();
    let state = gateway.path("state");

    // The gateway runs as root, and writes everything again.
    gateway.frozen(|| {
        fs::remove_dir_all(&state).unwrap();
        fs::create_dir(&state).unwrap();
        chown(&state, Some(NOBODY), Some(NOBODY)).unwrap();
    });
    site.until_stored(&gateway);
    // Only a start creates crash marks.
    let marks = state.join("crash-marks");
    let restarted = spawn(stop(gateway));
    eventually("the crash marks belong to the owner", || {
        let is_owned =
            |path: &std::path::PathBuf| path.metadata().is_ok_and(|it| it.uid() == NOBODY);
        is_owned(&marks) && files(&marks).iter().any(is_owned)
    });
    let _folder = stop(restarted);

    for store in STORES.map(|store| state.join(store)) {
        for path in files(&store).iter().chain([&store]) {
            assert_eq!(path.metadata().unwrap().uid(), NOBODY, "{}", path.display());
        }
    }
}

#[test]
#[ignore = "requires root: cargo xtask test it"]
fn holds_resume_when_their_file_becomes_readable() {
    let pki = crate::tls::gate::sites::Pki::new();
    let (folder, held) = clock::with_holds(&pki);
    let file = folder.path("state").join(HOLDS);
    chown(&file, Some(65534), None).unwrap();

    // Without these capabilities, permissions also apply to root.
    let mut program = std::process::Command::new("setpriv");
    program
        .arg("--bounding-set=-dac_override,-dac_read_search")
        .arg("--inh-caps=-all");
    program.arg(portcullis().get_program());
    let launcher = Launcher::new(folder);
    let command = launcher.command(program);
    let gateway = launcher.spawn(command).ready();
    until_reported(&gateway, "its holds resume when");

    chown(&file, Some(0), None).unwrap();
    gateway.restart();
    clock::until_serving(&gateway, &pki, &held);
}

//! The workload CA in a state directory, with every fault.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;
use std::process::{Command, Output};

use portcullis_testing::{eventually, ports};
use serde_json::Value;

use super::faults::{self, Damage, contents, files};
use super::{NOT_STORED, spawn, stop, until_reported};
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::launcher::{Folder, portcullis};
use crate::fixtures::manifests::Ingress;
use crate::tls::gate::sites::verified;

const ROOT: &str = "state/secrets/istio-system/istio-ca-secret.json";
const COPY: &str = "state/secrets/istio-system/portcullis-ca-signer.json";
const OF_ACCOUNT: &str = "state/secrets/shop/istio.web.json";
const OF_HOST: &str = "state/secrets/default/a-tls.json";
const ROOT_MAP: &str = "state/configmaps/shop/istio-ca-root-cert.json";
const ISSUE: &str = "issue --spiffe spiffe://cluster.local/ns/shop/sa/web --out web";
const VERIFY: &str = "verify web/cert-chain.pem";
const NEXT_PHASE: &str = "rotate-key --force";

/// Sets up a gateway whose CA issues for one account and one host.
fn setup(state: &Path) -> Setup {
    let [port] = ports::free();
    let ingress = Ingress::new("a", "a.example")
        .path("Prefix", "/", "web")
        .tls("a-tls")
        .own_annotation("issue-certificate", "true");
    Setup::new()
        .setting("ca: true")
        .setting(&format!("ca-port: {port}"))
        .setting(&format!("state-dir: {}", state.display()))
        .manifest("apiVersion: v1\nkind: ServiceAccount\nmetadata: {name: web, namespace: shop}\n")
        .ingress(&ingress)
}

/// Starts the gateway, and also returns the published root.
fn start() -> (Gateway, String) {
    let gateway = setup(Path::new("state")).start();
    let root = published(&gateway.folder);
    until_whole(&gateway, &root);
    (gateway, root)
}

/// Waits until `file` is valid and has the entry `key`.
fn entry(folder: &Folder, file: &str, key: &str) -> String {
    eventually(file, || {
        let object: Value = serde_json::from_slice(&fs::read(folder.path(file)).ok()?).ok()?;
        object["data"][key].as_str().map(str::to_owned)
    })
}

fn published(folder: &Folder) -> String {
    entry(folder, ROOT_MAP, "root-cert.pem")
}

fn until_whole(gateway: &Gateway, root: &str) {
    let folder = &gateway.folder;
    assert_eq!(published(folder), root);
    assert_eq!(
        entry(folder, OF_ACCOUNT, "root-cert.pem"),
        entry(folder, ROOT, "root-cert.pem")
    );
    entry(folder, COPY, "secret.json");
    entry(folder, OF_HOST, "tls.key");
    eventually("the host verifies", || verified(gateway, root, "a.example"));
}

fn ca(mut program: Command, folder: &Folder, arguments: &str) -> Command {
    program
        .current_dir(folder.path(""))
        .args(["ca", "--state-dir", "state"])
        .args(arguments.split(' '));
    program
}

fn attempt(folder: &Folder, arguments: &str) -> Output {
    ca(portcullis(), folder, arguments).output().unwrap()
}

#[track_caller]
fn run(folder: &Folder, arguments: &str) {
    let output = attempt(folder, arguments);
    assert!(output.status.success(), "{arguments}: {output:?}");
}

/// Returns a CA that only commands have used, with a certificate in `web`.
fn initialized() -> Folder {
    let folder = Folder::new("");
    for command in ["init", "rotate", ISSUE] {
        run(&folder, command);
    }
    folder
}

#[test]
fn running_ca_rewrites_lost_state() {
    let (gateway, root) = start();
    let key = entry(&gateway.folder, ROOT, "ca-key.pem");

    for damage in Damage::ALL {
        gateway.frozen(|| {
            damage.apply_to_all(&gateway.path("state/secrets"));
            damage.apply_to_all(&gateway.path("state/configmaps"));
        });

        // These files could contain an operator's key, so the CA does not overwrite them.
        if damage != Damage::Deleted {
            until_reported(&gateway, "delete it so that the CA writes it back");
            until_reported(&gateway, "a-tls.json");
            fs::remove_file(gateway.path(ROOT)).unwrap();
            fs::remove_file(gateway.path(OF_HOST)).unwrap();
            until_reported(&gateway, "cannot keep a copy of the signing key");
            fs::remove_file(gateway.path(COPY)).unwrap();
        }
        until_whole(&gateway, &root);
        assert_eq!(entry(&gateway.folder, ROOT, "ca-key.pem"), key);
    }

    gateway.frozen(|| fs::remove_dir_all(gateway.path("state")).unwrap());
    until_whole(&gateway, &root);
    assert_eq!(entry(&gateway.folder, ROOT, "ca-key.pem"), key);
    eventually("the leader has a lock", || {
        gateway.path("state/.leader").exists()
    });
}

#[test]
fn a_start_replaces_no_root_and_writes_the_rest_again() {
    let (gateway, root) = start();
    assert!(gateway.log().contains("created a root with a new key"));
    let mut folder = stop(gateway);
    let backup = contents(&folder.path("state"));

    for damage in Damage::ALL {
        damage.apply_to_all(&folder.path(ROOT));
        damage.apply_to_all(&folder.path(COPY));
        let damaged = contents(&folder.path("state/secrets"));
        assert!(!attempt(&folder, "init").status.success(), "{damage:?}");

        let gateway = spawn(folder).ready();
        until_reported(&gateway, "WorkloadCaWaiting");
        verified(&gateway, &root, "a.example").unwrap();
        folder = stop(gateway);
        assert!(
            contents(&folder.path("state/secrets")) == damaged,
            "{damage:?}"
        );

        faults::restore(&folder.path("state"), &backup);
        damage.apply_to_all(&folder.path("state/configmaps"));
        damage.apply_to_all(&folder.path(OF_ACCOUNT));
        let gateway = spawn(folder).ready();
        until_whole(&gateway, &root);
        folder = stop(gateway);
    }
}

#[test]
fn damaged_config_maps_are_not_a_first_start() {
    let folder = initialized();
    Damage::Deleted.apply_to_all(&folder.path("state/secrets"));
    Damage::Zeroed.apply_to_all(&folder.path("state/configmaps"));

    let refusal = String::from_utf8(attempt(&folder, "init").stderr).unwrap();
    assert!(
        refusal.contains("the published roots are unknown"),
        "{refusal}"
    );
    assert!(!folder.path(ROOT).exists());

    Damage::Deleted.apply_to_all(&folder.path("state/configmaps"));
    run(&folder, "init");
}

/// Runs a command until it is about to rename a temporary file to `file`.
fn kill_at_write_of(file: &Path, folder: &Folder, arguments: &str) {
    let mut strace = Command::new("strace");
    strace.args([
        "-f",
        "-etrace=/^rename",
        "-einject=/^rename:signal=KILL",
        "-P",
    ]);
    strace.arg(file.strip_prefix(folder.path("")).unwrap());
    strace.arg(portcullis().get_program());

    let trace = ca(strace, folder, arguments).output().unwrap().stderr;
    let trace = String::from_utf8_lossy(&trace);
    assert!(trace.contains("killed by SIGKILL"), "{arguments}: {trace}");
}

#[test]
#[ignore = "requires strace and root: cargo xtask test it"]
fn a_kill_at_each_write_loses_no_key_and_leaves_none_behind() {
    let folder = initialized();
    let state = folder.path("state");
    let written = [
        files(&state.join("secrets")),
        files(&state.join("configmaps")),
    ]
    .concat();

    for command in ["rotate", NEXT_PHASE] {
        let before = contents(&state);
        for file in &written {
            faults::restore(&state, &before);
            kill_at_write_of(file, &folder, command);
            assert!(files(&state).len() > before.len(), "a temporary file");
            let key = entry(&folder, ROOT, "ca-key.pem");

            run(&folder, "init");
            run(&folder, VERIFY);
            assert!(entry(&folder, ROOT, "ca-key.pem") == key, "{command}");
            assert!(contents(&state).keys().eq(before.keys()), "{command}");
        }
    }

    kill_at_write_of(&folder.path("web/.portcullis-next/key.pem"), &folder, ISSUE);
    run(&folder, ISSUE);
    assert_eq!(files(&folder.path("web")).len(), 3);
}

#[test]
fn a_command_on_a_full_disk_changes_nothing() {
    let folder = initialized();
    let before = contents(&folder.path(""));

    for command in ["rotate", NEXT_PHASE, ISSUE] {
        // Two blocks of 512 bytes are enough for a certificate and its key, but not for two roots.
        let mut shell = Command::new("sh");
        shell.args(["-c", r#"trap '' XFSZ; ulimit -f 2; exec "$0" "$@""#]);
        shell.arg(portcullis().get_program());

        let output = ca(shell, &folder, command).output().unwrap();
        assert_eq!(output.status.code(), Some(1), "{command}: {output:?}");
        assert!(contents(&folder.path("")) == before, "{command}");
    }
}

#[test]
fn a_failed_write_is_a_problem_and_is_repeated() {
    let (gateway, root) = start();
    let namespace = gateway.path("state/secrets/shop");
    let volume = gateway.path("volume");

    // Like free space, the link's target appears without an event in the state directory.
    gateway.frozen(|| {
        fs::remove_dir_all(&namespace).unwrap();
        std::os::unix::fs::symlink(&volume, &namespace).unwrap();
    });
    until_reported(&gateway, NOT_STORED);

    fs::create_dir(&volume).unwrap();
    until_whole(&gateway, &root);
    eventually("the problem ends", || {
        !gateway.reasons().iter().any(|reason| reason == NOT_STORED)
    });
}

#[test]
fn a_second_process_continues_with_the_same_keys() {
    let (first, root) = start();
    let second = setup(&first.path("state")).start();
    let before = contents(&first.path("state/secrets"));

    let folder = stop(first);
    fs::remove_file(folder.path(ROOT_MAP)).unwrap();
    assert_eq!(published(&folder), root);
    verified(&second, &root, "a.example").unwrap();
    stop(second);
    assert!(contents(&folder.path("state/secrets")) == before);
}

#[test]
fn a_backup_keeps_later_roots_and_brings_no_dropped_key_back() {
    let folder = initialized();
    let backup = contents(&folder.path("state/secrets"));
    for command in [NEXT_PHASE, NEXT_PHASE, ISSUE] {
        run(&folder, command);
    }

    faults::restore(&folder.path("state/secrets"), &backup);
    run(&folder, "init");
    run(&folder, VERIFY);

    for _ in 0..3 {
        run(&folder, NEXT_PHASE);
    }
    faults::restore(&folder.path("state/secrets"), &backup);
    let refusal = String::from_utf8(attempt(&folder, "init").stderr).unwrap();
    assert!(refusal.contains("belongs to the retired root"), "{refusal}");
}

#[test]
#[ignore = "requires root: cargo xtask test it"]
fn commands_run_as_root_keep_the_file_owner() {
    const NOBODY: u32 = 65534;
    let folder = Folder::new("");
    let owned = [folder.path("state"), folder.path("web")];
    for path in &owned {
        fs::create_dir(path).unwrap();
        chown(path, Some(NOBODY), Some(NOBODY)).unwrap();
    }

    for command in ["init", "rotate", NEXT_PHASE, ISSUE] {
        run(&folder, command);
    }

    for top in &owned {
        for file in files(top) {
            for path in file.ancestors().take_while(|path| path.starts_with(top)) {
                assert_eq!(path.metadata().unwrap().uid(), NOBODY, "{}", path.display());
            }
        }
    }
    for key in [ROOT, "web/key.pem"] {
        assert_eq!(folder.path(key).metadata().unwrap().mode() & 0o777, 0o600);
    }
}

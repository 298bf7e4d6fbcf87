//! A new pod whose mounted certificate files are worse stays unready, and leaves the traffic to the
//! old pods.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::eventually;
use serde_json::json;
use tempfile::{TempDir, tempdir};

use super::{HOST, WILDCARD, ingress, project, restart, until_shown};
use crate::control_plane::ControlPlane;
use crate::gateway::Gateway;
use crate::holds::{serves, stored};

const WAITING: &str = "waiting for the certificate file to be fixed";
/// Each process finds its own volume at this path, as in a container.
const MOUNT_PATH: &str = "/proc/self/cwd/volume";
const ERROR: &str = "MountedFileWorse";

/// A namespace with a host, and pods that mount its certificate at one path.
struct Installation {
    plane: &'static ControlPlane,
    namespace: &'static str,
    folder: TempDir,
    issuer: Authority,
    good: PemPair,
}

impl Installation {
    fn new(namespace: &'static str) -> Self {
        let issuer = Authority::new("root").intermediate("issuer");
        let installation = Self {
            plane: ControlPlane::shared(),
            namespace,
            folder: tempdir().unwrap(),
            good: issuer.leaf(&[WILDCARD]).issue(),
            issuer,
        };
        installation.plane.namespace(namespace);
        installation.plane.create(&ingress(namespace, "web", HOST));
        installation.accept("");
        installation.mount(&installation.good);
        installation
    }

    fn volume(&self) -> PathBuf {
        self.folder.path().join("volume")
    }

    fn mount(&self, pair: &PemPair) {
        project(&self.volume(), pair);
    }

    fn accept(&self, serial: &str) {
        let map = json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": { "namespace": self.namespace, "name": "settings" },
            "data": { "accept-certificates": serial },
        });
        self.plane.apply(&map.to_string());
    }

    /// Starts a pod whose files follow [`Self::mount`], as with a driver that rotates them.
    fn pod(&self) -> Gateway {
        self.start(self.folder.path(), MOUNT_PATH)
    }

    fn pod_with_own_volume(&self, pair: &PemPair) -> Gateway {
        let root = self.folder.path().join(&*pair.parse().serial);
        project(&root.join("volume"), pair);
        self.start(&root, MOUNT_PATH)
    }

    fn start(&self, root: &Path, folder: &str) -> Gateway {
        let folders = format!("--certificate-folders={folder}=*");
        let settings = format!("--configmap={}/settings", self.namespace);
        let flags = [&*folders, &*settings];
        Gateway::start_only_in(&self.plane.kubeconfig(), self.namespace, root, &flags)
    }

    /// Starts a pod, and waits until it is ready and has recorded that its files work.
    fn old_pod(&self) -> Gateway {
        let pod = self.pod();
        pod.wait_until_ready();
        self.until_stored(&self.good.parse().serial);
        pod
    }

    fn until_stored(&self, text: &str) {
        eventually(text, || stored(self.plane, self.namespace).contains(text));
    }

    /// Waits until `pod` has been querying its peers for longer than the timeout for one response.
    fn until_it_keeps_waiting(&self, pod: &Gateway) {
        let mut numbers = BTreeSet::new();
        eventually("four questions", || {
            pod.until_unready_because(WAITING);
            let all = stored(self.plane, self.namespace);
            let fields = all.split(r#""number":"#).skip(1);
            numbers.extend(fields.filter_map(|rest| Some(rest.split_once('}')?.0.to_owned())));
            numbers.len() >= 4
        });
    }
}

fn has_error(pod: &Gateway) -> bool {
    let metrics = eventually("the metrics", || pod.admin("/metrics")).body;
    metrics.lines().any(|line| {
        line.starts_with("portcullis_diagnostics{") && line.contains(ERROR) && !line.ends_with(" 0")
    })
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn a_new_pod_waits_while_an_old_one_holds_the_file() {
    let installation = Installation::new("rollout-held");
    let old = installation.old_pod();
    let bad = installation.issuer.leaf(&["x.example"]).issue();
    installation.mount(&bad);
    until_shown(&old, "problems", "never copied into a Secret");

    let new = installation.pod();
    installation.until_it_keeps_waiting(&new);
    let advice = format!("add {} to accept-certificates", bad.parse().serial);
    until_shown(&new, "problems", &advice);
    eventually("the log", || new.log().contains(&advice));
    assert!(!stored(installation.plane, installation.namespace).contains("PRIVATE KEY"));

    // A crash does not end the wait.
    let before = new.generation_pid();
    new.kill_worker();
    eventually("the next generation", || new.generation_pid() != before);
    new.until_unready_because(WAITING);

    let repaired = installation.issuer.leaf(&[WILDCARD]).issue();
    installation.mount(&repaired);
    new.wait_until_ready();
    assert!(serves(&new, HOST, &repaired));
    eventually("the error ends", || !has_error(&new));
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn new_pod_with_a_bad_file_waits_until_it_is_accepted() {
    let installation = Installation::new("rollout-unrotated");
    let old = installation.old_pod();
    let staging = Authority::new("(STAGING) root").leaf(&[WILDCARD]).issue();
    let new = installation.pod_with_own_volume(&staging);
    installation.until_it_keeps_waiting(&new);
    new.until_unready_because("staging CA");
    assert!(serves(&old, HOST, &installation.good));
    assert!(!old.log().contains("StagingCertificate"));

    installation.accept(&staging.parse().serial);
    new.wait_until_ready();
    assert!(serves(&new, HOST, &staging));
    eventually("the error ends", || !has_error(&new));

    // A pod that has been ready never waits again.
    installation.accept("");
    restart(&new);
    eventually("the error", || has_error(&new));
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn no_pod_waits_for_a_dead_one_but_the_error_stays() {
    let installation = Installation::new("rollout-dead");
    let mut old = installation.old_pod();
    fs::write(installation.volume().join("tls.crt"), "damaged").unwrap();

    let mut second = installation.pod();
    second.until_unready_because("No usable file");
    old.crash();
    second.wait_until_ready();
    until_shown(&second, "problems", "gets traffic nevertheless");
    assert!(has_error(&second));

    // This pod has never run alongside a better one, and the second pod does not respond on behalf
    // of the dead one.
    let third = installation.pod();
    third.wait_until_ready();
    second.end();
    eventually("the error", || has_error(&third));
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn a_pod_that_is_not_worse_does_not_wait() {
    let installation = Installation::new("rollout-good");
    let _old = installation.old_pod();
    let is_ready_at_once = |pod: Gateway| {
        pod.wait_until_ready();
        !has_error(&pod) && !pod.log().contains(ERROR)
    };
    assert!(is_ready_at_once(installation.pod()), "the same file");

    let (plane, namespace) = (installation.plane, installation.namespace);
    plane.create(&ingress(namespace, "tenant", "uncovered.example"));
    let renewal = installation.issuer.leaf(&[WILDCARD, "x.example"]).issue();
    let renewed = installation.pod_with_own_volume(&renewal);
    assert!(is_ready_at_once(renewed), "a renewal");

    let without_folder = installation.start(installation.folder.path(), "/proc/self/cwd/other");
    assert!(is_ready_at_once(without_folder), "another folder");
}

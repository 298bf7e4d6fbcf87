//! A hold belongs to the cluster: every replica, old or new, serves the good certificate.
//!
//! Each test has its own namespace, in which its replicas also run.

mod table;
mod undo;

use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use portcullis_base::clock::now;
use portcullis_base::pem;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::{eventually, faketime, open_files};
use serde_json::{Value, json};

use super::busy_server::ThrottlingProxy;
use super::control_plane::ControlPlane;
use super::gateway::Gateway;
use super::rights::{expect_denied, kubeconfig, rbac_in};
use super::secrets::ingress;

const DAY: i64 = 24 * 3600;
const HOST: &str = "shop.example";

fn write_secret(plane: &ControlPlane, namespace: &str, name: &str, pair: &PemPair) {
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls",
        "metadata": { "namespace": namespace, "name": name },
        "data": { "tls.crt": STANDARD.encode(pair.certificates_pem()), "tls.key": STANDARD.encode(&pair.key_pem) },
    });
    plane.apply(&secret.to_string());
}

/// Returns the contents of all Secrets that store fallbacks.
pub fn stored(plane: &ControlPlane, namespace: &str) -> String {
    let path = format!(
        "/api/v1/namespaces/{namespace}/secrets?fieldSelector=type%3Dportcullis.dev%2Ffallbacks"
    );
    let list: Value = serde_json::from_str(&plane.get_raw(&path).unwrap()).unwrap();
    let decode = |secret: &Value| {
        STANDARD
            .decode(secret["data"]["fallbacks.json"].as_str().unwrap())
            .unwrap()
    };
    String::from_utf8(
        list["items"]
            .as_array()
            .unwrap()
            .iter()
            .flat_map(decode)
            .collect(),
    )
    .unwrap()
}

#[track_caller]
fn until_no_key_is_stored(plane: &ControlPlane, namespace: &str) {
    eventually("a copy outlasts its hold", || {
        !stored(plane, namespace).contains("PRIVATE KEY")
    });
}

/// Waits until the replica has `count` fallbacks, for all of which `kept` has this value.
#[track_caller]
pub fn until_fallbacks(replica: &Gateway, count: usize, kept: bool) {
    eventually("the fallbacks", || {
        let answer = replica.admin_json("/api/v1/certificates");
        let all = answer["certificates"].as_array().unwrap().iter();
        let fallbacks: Vec<_> = all
            .map(|row| &row["fallback"])
            .filter(|fallback| fallback.is_object())
            .collect();
        let matching = fallbacks
            .iter()
            .filter(|fallback| fallback["kept"] == kept)
            .count();
        let is_done = fallbacks.len() == count && matching == count;
        is_done.then_some(()).ok_or_else(|| {
            format!(
                "{matching} of {}: {:?}",
                fallbacks.len(),
                replica.general_diagnostics()
            )
        })
    });
}

pub fn serves(replica: &Gateway, host: &str, pair: &PemPair) -> bool {
    replica.served(Some(host)) == pem::certificates(pair.leaf_pem.as_bytes()).unwrap()[0]
}

/// An Ingress whose certificate is about to get a bad renewal.
struct Site {
    plane: &'static ControlPlane,
    namespace: &'static str,
    issuer: Authority,
    good: PemPair,
    bad: PemPair,
}

impl Site {
    fn new(namespace: &'static str) -> Self {
        let issuer = Authority::new("root");
        let site = Self {
            plane: ControlPlane::shared(),
            namespace,
            good: issuer
                .leaf(&[HOST])
                .valid(now() - 9 * DAY, now() + 9 * DAY)
                .issue(),
            bad: Authority::new("(STAGING) root").leaf(&[HOST]).issue(),
            issuer,
        };
        site.plane.namespace(namespace);
        site.plane.apply(&ingress(namespace, "web", HOST, "tls"));
        site.renew(&site.good);
        site
    }

    fn renew(&self, pair: &PemPair) {
        write_secret(self.plane, self.namespace, "tls", pair);
    }

    fn create_opaque(&self, name: &str, pair: &PemPair) {
        self.plane.create(&json!({
            "apiVersion": "v1", "kind": "Secret", "type": "Opaque",
            "metadata": { "namespace": self.namespace, "name": name },
            "stringData": { "tls.crt": pair.certificates_pem(), "tls.key": pair.key_pem },
        }));
    }

    fn replica(&self, flags: &[&str]) -> Gateway {
        self.replica_as(&self.plane.kubeconfig(), flags)
    }

    fn replica_as(&self, kubeconfig: &Path, flags: &[&str]) -> Gateway {
        Gateway::start_in(kubeconfig, self.namespace, flags)
    }

    /// Returns a replica that holds the bad renewal and has stored the hold.
    fn holding(&self) -> Gateway {
        let replica = self.replica(&[]);
        self.renew(&self.bad);
        until_fallbacks(&replica, 1, true);
        replica
    }

    /// Applies the shipped RBAC rules after `edit`, and returns a kubeconfig that has them.
    fn account(&self, edit: impl Fn(String) -> String) -> PathBuf {
        self.plane.apply(&edit(rbac_in(self.namespace)));
        kubeconfig(self.plane, self.namespace)
    }
}

#[test]
#[ignore = "requires the previous release: cargo xtask test upgrade"]
fn replicas_share_their_holds_with_the_previous_release() {
    let site = Site::new("hold-upgrade");
    let (program, kubeconfig) = (crate::required::previous_release(), site.plane.kubeconfig());
    let previous = || {
        Gateway::start_program(
            &program,
            &kubeconfig,
            site.namespace,
            &["--watch-namespace=hold-upgrade"],
        )
    };

    let mut old = previous();
    site.renew(&site.bad);
    until_fallbacks(&old, 1, true);
    let new = site.replica(&[]);
    old.end();
    assert!(serves(&new, HOST, &site.good));

    // Only this release stores the predecessor of a renewal with a warning.
    let rotated = Authority::new("other root").leaf(&[HOST]).issue();
    site.renew(&rotated);
    eventually("the predecessor", || {
        stored(site.plane, site.namespace).contains(r#""kind":"predecessor""#)
    });
    site.renew(&site.bad);
    until_fallbacks(&new, 1, true);
    assert!(serves(&previous(), HOST, &rotated));
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn stored_fallback_is_removed_with_its_hold() {
    let site = Site::new("hold-ends");
    let replica = site.replica(&[]);
    let ends: [(&str, &dyn Fn()); 4] = [
        ("a good renewal", &|| {
            site.renew(&site.issuer.leaf(&[HOST]).issue())
        }),
        ("an acceptance", &|| {
            let annotations =
                json!({ "portcullis.dev/accept-certificate": site.bad.parse().serial });
            let patch = json!({ "metadata": { "annotations": annotations } });
            site.plane
                .patch(site.namespace, "secret", "tls", &patch.to_string());
        }),
        ("a deleted Secret", &|| {
            site.plane.delete(site.namespace, "secret", "tls")
        }),
        ("a deleted Ingress", &|| {
            site.plane.delete(site.namespace, "ingress", "web")
        }),
    ];

    for (end, action) in ends {
        site.renew(&site.good);
        eventually(end, || serves(&replica, HOST, &site.good));
        site.renew(&site.bad);
        eventually(end, || {
            stored(site.plane, site.namespace).contains("PRIVATE KEY")
        });

        action();
        until_no_key_is_stored(site.plane, site.namespace);
        if end == "an acceptance" {
            site.plane.patch(
                site.namespace,
                "secret",
                "tls",
                r#"{"metadata":{"annotations":null}}"#,
            );
        }
    }
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn stored_fallback_is_removed_when_it_expires() {
    let mut site = Site::new("hold-expires");
    let replica = site.replica(&[]);
    site.good = site
        .issuer
        .leaf(&[HOST])
        .valid(now() - DAY, now() + 12)
        .issue();
    site.renew(&site.good);
    eventually("the short certificate", || {
        serves(&replica, HOST, &site.good)
    });
    site.renew(&site.bad);

    eventually("the end of the hold", || serves(&replica, HOST, &site.bad));
    assert!(
        stored(site.plane, site.namespace).contains("entries"),
        "nothing was stored"
    );
    until_no_key_is_stored(site.plane, site.namespace);
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn a_hold_that_ended_while_no_replica_ran_is_removed() {
    let site = Site::new("hold-stale");
    site.holding().crash();
    let repaired = site.issuer.leaf(&[HOST]).issue();
    site.renew(&repaired);

    let replica = site.replica(&[]);
    assert!(serves(&replica, HOST, &repaired));
    until_no_key_is_stored(site.plane, site.namespace);
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn secret_deleted_while_no_replica_ran_stays_withdrawn() {
    let site = Site::new("hold-withdrawn");
    let folder = tempfile::tempdir().unwrap();
    let state_dir = format!("--state-dir={}", folder.path().display());
    let mut first = site.replica(&[&state_dir]);
    site.renew(&site.bad);
    until_fallbacks(&first, 1, true);
    first.crash();
    let created = site.plane.fields(
        site.namespace,
        "secret",
        "tls",
        "metadata/creationTimestamp",
    );
    eventually("a second has passed", || {
        now().to_rfc3339().unwrap() > created
    });
    site.plane.delete(site.namespace, "secret", "tls");

    let mut replica = site.replica(&[]);
    assert!(!serves(&replica, HOST, &site.good));

    // That replica had no time to remove the stored fallback. The new Secret has the same name, but
    // is a different object.
    replica.crash();
    site.renew(&site.bad);
    assert!(serves(&site.replica(&[]), HOST, &site.bad));
    assert!(
        serves(&site.replica(&[&state_dir]), HOST, &site.bad),
        "a restarted container"
    );
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn a_hold_lasts_as_long_as_its_opaque_secret() {
    for (namespace, access) in [("hold-opaque", "all"), ("hold-opaque-granted", "granted")] {
        let site = Site::new(namespace);
        site.create_opaque("opaque", &site.good);
        site.plane.apply(&ingress(namespace, "web", HOST, "opaque"));
        let settings = site.plane.path().join(format!("{namespace}.yaml"));
        let text = format!("secret-access: {access}\nsecret-grace-period: 0s\n");
        std::fs::write(&settings, text).unwrap();
        let flags = ["--settings", settings.to_str().unwrap()];
        let mut first = site.replica(&flags);

        site.plane
            .apply(&ingress(namespace, "web", HOST, "not-issued"));
        until_fallbacks(&first, 1, true);
        // By the time the source reads this edit's Secret, it has processed the first edit.
        site.plane
            .apply(&ingress(namespace, "later", "later.example", "later"));
        let later = site.issuer.leaf(&["later.example"]).issue();
        site.create_opaque("later", &later);
        eventually(namespace, || serves(&first, "later.example", &later));
        assert!(serves(&first, HOST, &site.good), "{namespace}");

        first.crash();
        let second = site.replica(&flags);
        assert!(serves(&second, HOST, &site.good), "{namespace}");

        site.plane.delete(namespace, "secret", "opaque");
        eventually(namespace, || !serves(&second, HOST, &site.good));
        until_no_key_is_stored(site.plane, namespace);
    }
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn a_namespace_that_is_created_again_gets_no_old_key() {
    let (plane, own) = (ControlPlane::shared(), "hold-owner-gateway");
    plane.namespace(own);
    let site = Site::new("hold-owner");
    let replica = || {
        let flags = ["--watch-namespace=hold-owner"];
        Gateway::start_with_variables(&plane.kubeconfig(), &[("POD_NAMESPACE", own)], &flags)
    };
    let mut first = replica();
    site.renew(&site.bad);
    until_fallbacks(&first, 1, true);
    first.crash();

    // No controller runs, so the test empties and finalizes the namespace itself.
    let created = plane.fields(
        "",
        "namespace",
        site.namespace,
        "metadata/creationTimestamp",
    );
    plane.delete(site.namespace, "ingress", "web");
    plane.delete(site.namespace, "secret", "tls");
    plane.delete("", "namespace", site.namespace);
    let mut namespace = plane.get("", "namespace", site.namespace).unwrap();
    namespace["spec"] = json!({});
    let finalize = "/api/v1/namespaces/hold-owner/finalize";
    plane.kubectl_with(
        &["replace", "--raw", finalize, "-f", "-"],
        &namespace.to_string(),
    );
    eventually("the namespace is deleted, and a second has passed", || {
        plane.is_missing("", "namespace", site.namespace) && now().to_rfc3339().unwrap() > created
    });

    plane.namespace(site.namespace);
    plane.apply(&ingress(site.namespace, "web", HOST, "tls"));
    site.renew(&site.bad);
    let second = replica();
    assert!(serves(&second, HOST, &site.bad));
    until_no_key_is_stored(plane, own);
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn missing_permission_to_store_fallbacks_is_reported() {
    let site = Site::new("hold-rights");
    // The RBAC rules from earlier releases allow creating Secrets, but not changing these.
    let without_right = |rules: String| rules.replace("portcullis-fallbacks-", "other-");
    let account = site.account(without_right);
    let first = site.replica_as(&account, &[]);
    site.renew(&site.bad);
    eventually("the error", || {
        let mut all = first.general_diagnostics().into_iter();
        all.any(|(severity, reason, message)| {
            severity == "error" && reason == "FallbackNotKept" && message.contains("HTTP 403")
        })
    });
    until_fallbacks(&first, 1, false);
    assert!(
        first
            .admin("/metrics")
            .unwrap()
            .body
            .contains("\nportcullis_certificate_not_kept{")
    );
    assert!(!stored(site.plane, site.namespace).contains("PRIVATE KEY"));
    assert!(serves(&first, HOST, &site.good));
    let second = site.replica_as(&account, &[]);
    assert!(serves(&second, HOST, &site.bad));

    // Now both hold a certificate, and the bad one is newer.
    site.renew(&PemPair {
        key_pem: site.good.key_pem.clone(),
        ..site.bad.clone()
    });
    until_fallbacks(&second, 1, false);

    // With the permission, the replica that serves the bad certificate follows the other.
    site.account(|rules| rules);
    for replica in [&first, &second] {
        until_fallbacks(replica, 1, true);
        eventually("the good certificate", || serves(replica, HOST, &site.good));
    }

    // A stored key that cannot be removed is an error too.
    site.account(without_right);
    let patch = json!({ "namespace": site.namespace, "resource": "secrets", "verb": "patch", "name": "portcullis-fallbacks-00" });
    expect_denied(site.plane, site.namespace, patch);
    site.renew(&site.good);
    eventually("the error about the removal", || {
        [&first, &second]
            .iter()
            .any(|replica| replica.log().contains("FallbackNotRemoved"))
    });
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn a_revoked_renewal_stays_held_while_its_crl_is_unavailable() {
    let site = Site::new("hold-crl");
    let issuer = site.issuer.intermediate("issuer");
    let list = issuer.revocation_list(&[7]);

    // The server answers only the first request.
    let listener = open_files::listen_during_test();
    let url = format!("http://{}/list.crl", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let (mut client, _) = listener.accept().unwrap();
        _ = client.read(&mut [0; 4096]).unwrap();
        let response = format!(
            "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{list}",
            list.len()
        );
        client.write_all(response.as_bytes()).unwrap();
        while listener.accept().is_ok() {}
    });

    let settings = site.plane.path().join("hold-crl.yaml");
    std::fs::write(&settings, "ocsp-allowed-cidrs: [127.0.0.0/8]\n").unwrap();
    let flags = ["--settings", settings.to_str().unwrap()];
    let mut first = site.replica(&flags);
    site.renew(&issuer.leaf(&[HOST]).serial(7).crl_urls(&[&url]).issue());
    until_fallbacks(&first, 1, true);
    eventually("the revocation is stored", || {
        stored(site.plane, site.namespace).contains(r#""kind":"revoked""#)
    });
    first.crash();

    let second = site.replica(&flags);
    eventually("the failed download", || {
        let metrics = second.admin("/metrics").unwrap().body;
        let mut lines = metrics.lines();
        lines.any(|line| {
            line.starts_with("portcullis_revocation_fetches_total{") && !line.ends_with(" 0")
        })
    });
    let reasons = second.reasons(site.namespace, "web");
    assert!(reasons.contains(&"CandidateRevoked".into()), "{reasons:?}");
    assert!(serves(&second, HOST, &site.good));
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn replica_is_unready_while_fallback_reads_are_throttled() {
    let site = Site::new("hold-throttled");
    site.holding().end();

    let front = ThrottlingProxy::start(site.plane, site.namespace, |_, line| {
        line.contains("fallbacks")
    });
    let replica = Gateway::start_only_in(&front.kubeconfig, site.namespace, site.plane.path(), &[]);
    replica.until_unready_because("HTTP 429");

    front.stop_rejecting();
    replica.wait_until_ready();
    assert!(serves(&replica, HOST, &site.good));
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn keep_objects_false_removes_and_stores_no_fallbacks() {
    let site = Site::new("hold-off");
    let settings = |value| {
        let metadata = json!({ "namespace": site.namespace, "name": "settings" });
        let map = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": { "keep-objects": value } });
        site.plane.apply(&map.to_string());
    };
    settings("true");
    let replica = site.replica(&["--configmap=hold-off/settings"]);
    site.renew(&site.bad);
    until_fallbacks(&replica, 1, true);

    settings("false");
    until_no_key_is_stored(site.plane, site.namespace);
    until_fallbacks(&replica, 1, false);
    assert!(serves(&replica, HOST, &site.good));
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn deleted_or_damaged_fallback_is_stored_again() {
    let site = Site::new("hold-damage");
    let _replica = site.holding();
    let selection = "--field-selector=type=portcullis.dev/fallbacks";
    let name = site
        .plane
        .kubectl(&["-n", site.namespace, "get", "secrets", selection, "-o=name"]);
    let name = name.trim().trim_start_matches("secret/");
    let is_stored = || stored(site.plane, site.namespace).contains("PRIVATE KEY");

    site.plane.patch(
        site.namespace,
        "secret",
        name,
        r#"{"stringData":{"fallbacks.json":"{"}}"#,
    );
    eventually("the damage stays", is_stored);
    site.plane.delete(site.namespace, "secret", name);
    eventually("the copy stays deleted", is_stored);
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn no_object_can_use_a_secret_with_fallbacks() {
    let site = Site::new("hold-reference");
    let secret = |name: &str, kind: &str| {
        let metadata = json!({ "namespace": site.namespace, "name": name });
        let data = json!({ "tls.crt": site.good.certificates_pem(), "tls.key": site.good.key_pem });
        site.plane.create(&json!({ "apiVersion": "v1", "kind": "Secret", "type": kind, "metadata": metadata, "stringData": data }));
    };
    secret("ordinary", "Opaque");
    secret("reserved", "portcullis.dev/fallbacks");

    for (name, is_usable) in [("ordinary", true), ("reserved", false)] {
        site.plane
            .apply(&ingress(site.namespace, "web", HOST, name));
        assert_eq!(serves(&site.replica(&[]), HOST, &site.good), is_usable);
    }
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn a_thousand_holds_at_once_outlast_all_replicas() {
    const COUNT: usize = 1000;
    // Other tests would list these Secrets.
    let plane = ControlPlane::start_private();
    plane.namespace("many");
    let issuer = Authority::new("root")
        .intermediate("cross-signed")
        .intermediate("issuing");
    let staging = Authority::new("(STAGING) root");
    let hosts: Vec<_> = (0..COUNT)
        .map(|number| format!("site-{number}.example"))
        .collect();
    let renew = |issuer: &Authority| -> Vec<PemPair> {
        let pairs: Vec<_> = hosts
            .iter()
            .map(|host| issuer.leaf(&[host]).issue())
            .collect();
        for (host, pair) in hosts.iter().zip(&pairs) {
            write_secret(&plane, "many", host, pair);
        }
        pairs
    };

    let good = renew(&issuer);
    for host in &hosts {
        plane.apply(&ingress("many", host, host, host));
    }
    let replica = || Gateway::start_in(&plane.kubeconfig(), "many", &["--update-status=false"]);
    let mut first = replica();
    renew(&staging);
    until_fallbacks(&first, COUNT, true);
    first.crash();

    let second = replica();
    for (host, pair) in hosts.iter().zip(&good) {
        assert!(serves(&second, host, pair), "{host}");
    }
}

#[test]
#[ignore = "requires a control plane and faketime: cargo xtask test cluster"]
fn wrong_clock_deletes_no_key_and_hold_resumes_afterwards() {
    let mut site = Site::new("hold-clock");
    site.good = site
        .issuer
        .leaf(&[HOST])
        .valid(now() - DAY, now() + 3600)
        .issue();
    site.renew(&site.good);
    site.holding().end();

    // For this replica, the held certificate has expired.
    let folder = tempfile::tempdir().unwrap();
    let clock = folder.path().join("clock");
    faketime::set(&clock, 5 * 3600);
    let faked = faketime::variables(&clock);
    let mut variables = vec![("POD_NAMESPACE", site.namespace)];
    variables.extend(faked.iter().map(|(name, value)| (*name, &**value)));
    let flags = ["--watch-namespace", site.namespace];
    let replica = Gateway::start_with_variables(&site.plane.kubeconfig(), &variables, &flags);
    let problems = || format!("{:?}", replica.general_diagnostics());
    assert!(problems().contains("300 minutes ahead"), "{}", problems());

    // With a correct clock, a replica removes a key that it does not serve after 10 s.
    std::thread::sleep(std::time::Duration::from_secs(12));
    assert!(stored(site.plane, site.namespace).contains("PRIVATE KEY"));

    faketime::set(&clock, 0);
    eventually("the hold", || serves(&replica, HOST, &site.good));
    eventually("the problem ends", || !problems().contains("ClockWrong"));
}

//! One annotation undoes a renewal on every replica.

use std::fs;
use std::process::{Command, Stdio};

use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;

use super::{HOST, Site, serves, stored, until_fallbacks, until_no_key_is_stored};
use crate::gateway::Gateway;

/// Returns whether OpenSSL, with only this root, completes a handshake.
fn openssl_accepts(replica: &Gateway, root: &Authority) -> bool {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, root.pem()).unwrap();
    let status = Command::new("openssl")
        .args(["s_client", "-verify_return_error", "-servername", HOST])
        .args(["-connect", &replica.https_address().to_string(), "-CAfile"])
        .arg(file.path())
        .stdin(Stdio::null())
        .output()
        .unwrap()
        .status;
    status.success()
}

/// Returns the arguments of the kubectl command that `portcullis problems` prints.
fn advised_command(replica: &Gateway) -> Option<Vec<String>> {
    let [_, _, admin] = replica.ports();
    let output = Command::new(env!("CARGO_BIN_EXE_portcullis"))
        .args(["problems", "--admin", &format!("127.0.0.1:{admin}")])
        .output()
        .unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let line = text.lines().find(|line| line.contains(" annotate "))?;
    let arguments = line.trim().strip_prefix("kubectl ")?;
    Some(arguments.split(' ').map(str::to_owned).collect())
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn the_printed_command_undoes_a_rotation_on_all_replicas() {
    let site = Site::new("hold-undo");
    let kubeconfig = site.account(|rules| rules);
    let start = || site.replica_as(&kubeconfig, &[]);
    let mut replicas = vec![start(), start()];
    assert!(replicas.iter().all(|it| openssl_accepts(it, &site.issuer)));
    assert_eq!(advised_command(&replicas[0]), None);

    let other = Authority::new("other root").intermediate("issuing");
    let rotated = other.leaf(&[HOST]).issue();
    site.renew(&rotated);
    // This replica never sees the previous certificate.
    replicas.push(start());
    for replica in &replicas {
        eventually("the rotation", || serves(replica, HOST, &rotated));
    }
    let command = eventually("the advice", || {
        assert!(!replicas.iter().any(|it| openssl_accepts(it, &site.issuer)));
        advised_command(&replicas[0])
    });
    assert!(!stored(site.plane, site.namespace).contains("PRIVATE KEY"));

    let arguments: Vec<_> = command.iter().map(String::as_str).collect();
    site.plane.kubectl(&arguments);
    for replica in &replicas {
        eventually("the undo", || openssl_accepts(replica, &site.issuer));
        until_fallbacks(replica, 1, true);
    }

    // A rollout, during which the issuer renews from the rejected root again.
    let later = start();
    assert!(openssl_accepts(&later, &site.issuer));
    for mut replica in replicas {
        replica.end();
    }
    site.renew(&other.leaf(&[HOST]).issue());
    eventually("the second hold", || {
        let diagnostics = later.admin_json("/api/v1/diagnostics");
        diagnostics.to_string().contains("has the same new root")
    });
    assert!(serves(&later, HOST, &site.good));
    assert!(serves(&start(), HOST, &site.good));

    let good = site.issuer.leaf(&[HOST]).issue();
    site.renew(&good);
    eventually("the good renewal", || serves(&later, HOST, &good));
    until_no_key_is_stored(site.plane, site.namespace);
}

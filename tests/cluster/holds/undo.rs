//! One command undoes a renewal on every replica.

use std::fs;
use std::process::Command;

use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;

use super::{HOST, Site, serves, stored, until_fallbacks, until_no_key_is_stored};
use crate::gateway::Gateway;

/// Returns whether Node.js, with only this root, completes a handshake. It sends no alert if not.
fn node_accepts(replica: &Gateway, root: &Authority) -> bool {
    const SCRIPT: &str = "const [port, servername, ca] = process.argv.slice(1);
        const options = { port, servername, host: '127.0.0.1', ca: fs.readFileSync(ca) };
        tls.connect(options, () => process.exit(0)).on('error', () => process.exit(3));";
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, root.pem()).unwrap();

    let port = replica.https_address().port().to_string();
    let output = Command::new("node")
        .args(["-e", SCRIPT, &port, HOST])
        .arg(file.path())
        .output()
        .unwrap();
    assert!(matches!(output.status.code(), Some(0 | 3)), "{output:?}");
    output.status.success()
}

/// Returns the arguments of the undo that `portcullis problems` prints.
fn advised_command(replica: &Gateway) -> Option<Vec<String>> {
    let [_, _, admin] = replica.ports();
    let output = Command::new(env!("CARGO_BIN_EXE_portcullis"))
        .args(["problems", "--admin", &format!("127.0.0.1:{admin}")])
        .output()
        .unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let line = text
        .lines()
        .find(|line| line.trim().starts_with("portcullis certs undo "))?;
    Some(line.split_whitespace().skip(1).map(str::to_owned).collect())
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn the_printed_command_undoes_a_rotation_on_all_replicas() {
    let site = Site::new("hold-undo");
    let kubeconfig = site.account(|rules| rules);
    let start = || site.replica_as(&kubeconfig, &[]);
    let mut replicas = vec![start(), start()];
    assert!(replicas.iter().all(|it| node_accepts(it, &site.issuer)));
    assert_eq!(advised_command(&replicas[0]), None);

    let other = Authority::new("other root").intermediate("issuing");
    let rotated = other.leaf(&[HOST]).issue();
    site.renew(&rotated);
    for replica in &replicas {
        eventually("the rotation", || serves(replica, HOST, &rotated));
        assert!(!node_accepts(replica, &site.issuer));
    }

    // The operator tries a rollout, and then a new Secret.
    eventually("the stored predecessor", || {
        stored(site.plane, site.namespace).contains("PRIVATE KEY")
    });
    for mut replica in std::mem::replace(&mut replicas, vec![start(), start()]) {
        replica.end();
    }
    site.plane.delete(site.namespace, "secret", "tls");
    let rotated = other.leaf(&[HOST]).issue();
    site.renew(&rotated);
    for replica in &replicas {
        eventually("the second rotation", || serves(replica, HOST, &rotated));
    }

    let output = Command::new(env!("CARGO_BIN_EXE_portcullis"))
        .args(eventually("the advice", || advised_command(&replicas[0])))
        .env("KUBECONFIG", site.plane.kubeconfig())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    for replica in &replicas {
        eventually("the undo", || node_accepts(replica, &site.issuer));
        until_fallbacks(replica, 1, true);
    }

    // Another rollout, during which the issuer renews from the rejected root again.
    let later = start();
    assert!(node_accepts(&later, &site.issuer));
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

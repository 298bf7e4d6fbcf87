//! Two replicas of the CA through an upgrade and its rollback, in the middle of a key rotation.

use super::*;
use crate::required;

fn by_earlier_release(command: &Command) -> Command {
    let mut earlier = Command::new(required::previous_release());
    earlier.args(command.get_args());
    earlier
}

#[test]
#[ignore = "requires the previous release: cargo xtask test upgrade"]
fn a_rotation_continues_through_a_rollout_from_the_previous_release_and_back() {
    let plane = ControlPlane::start_private();
    plane.namespace("istio-system");
    plane.namespace("shop");
    plane.apply(RBAC);
    let (admin, kubeconfig) = (plane.kubeconfig(), kubeconfig(&plane));
    let serve = ["serve", "--grpc-address=127.0.0.1:0", "--resync=1h"];
    let serve = command(&kubeconfig, &serve);
    let current = || Service::run(&plane, &serve);
    let earlier = || Service::run(&plane, &by_earlier_release(&serve));

    // Returns the signing certificate, once both releases agree on it and new workloads verify.
    let signer = |account: &str| {
        plane.account("shop", account);
        let chain = plane.path().join(account);
        fs::write(&chain, identity(&plane, "shop", account).leaf_pem).unwrap();
        let mut verify = command(&admin, &["verify", chain.to_str().unwrap()]);
        json(&by_earlier_release(&verify).output().unwrap());
        json(&verify.output().unwrap());

        let mut init = command(&admin, &["init"]);
        let [theirs, ours] = [by_earlier_release(&init).output(), init.output()]
            .map(|output| json(&output.unwrap())["signing"]["fingerprint"].clone());
        assert_eq!(ours, theirs);
        ours
    };
    let next_phase = || command(&admin, &["rotate-key", "--force"]);
    let until_roots = |count| {
        eventually("the published roots", || {
            let map = plane.get("shop", "configmap", "istio-ca-root-cert").ok()?;
            let roots = map["data"]["root-cert.pem"].as_str()?;
            (roots.matches("BEGIN CERTIFICATE").count() == count).then_some(())
        })
    };

    let mut replicas = [earlier(), earlier()];
    let old = signer("before");
    json(&by_earlier_release(&next_phase()).output().unwrap());
    until_roots(2);

    replicas[0] = current();
    assert_eq!(signer("side-by-side"), old);
    replicas[1] = current();
    assert_eq!(signer("upgraded"), old);
    json(&next_phase().output().unwrap());
    let new = signer("rotated");
    assert_ne!(new, old);

    replicas[0] = earlier();
    assert_eq!(signer("rolling-back"), new);
    replicas[1] = earlier();
    assert_eq!(signer("rolled-back"), new);
    until_roots(2);
    json(&by_earlier_release(&next_phase()).output().unwrap());
    until_roots(1);
    assert_eq!(signer("after"), new);
    drop(replicas);
}

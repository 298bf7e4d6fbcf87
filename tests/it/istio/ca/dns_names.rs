//! DNS names of ServiceAccounts, as a client that verifies the host name sees them.

use std::fs;
use std::process::Command;

use portcullis_testing::eventually;

use super::{Service, State};

const WEB: &str = "shop/istio.web";

fn annotate(state: &State, services: &str) {
    let account = format!(
        "kind: ServiceAccount\nmetadata:\n  name: web\n  namespace: shop\n  annotations:\n    \
         ca.portcullis.dev/services: '{services}'\n"
    );
    fs::write(state.path("next"), account).unwrap();
    fs::rename(state.path("next"), state.path("manifests/web.yaml")).unwrap();
}

/// Copies the Secret to the folder `web`, as the kubelet does.
fn mount(state: &State) {
    fs::create_dir_all(state.path("web")).unwrap();
    let files = ["cert-chain.pem", "key.pem", "root-cert.pem"];
    for (file, content) in files.into_iter().zip(state.values(WEB, files)) {
        fs::write(state.path("web").join(file), content).unwrap();
    }
}

/// Whether OpenSSL accepts the certificate in the folder `web` from a server with this name.
fn covers(state: &State, host: &str) -> bool {
    let output = Command::new("openssl")
        .args(["verify", "-x509_strict", "-purpose", "sslserver"])
        .args(["-verify_hostname", host])
        .args(["-CAfile", "root-cert.pem", "cert-chain.pem"])
        .current_dir(state.path("web"))
        .output();
    output.unwrap().status.success()
}

/// Renews the certificate in the folder `web`, or returns the error.
fn renew(state: &State, service: &Service, flags: &str) -> Result<(), String> {
    let command = format!(
        "csr --address {} --client-cert web/cert-chain.pem --client-key web/key.pem {flags}",
        service.address
    );
    let output = state.run(&Vec::from_iter(command.split(' ')));
    if output.status.success() {
        Ok(())
    } else {
        Err(String::from_utf8(output.stderr).unwrap())
    }
}

#[test]
fn account_has_its_service_names_until_it_withdraws_them() {
    let state = State::with_web();
    let service = Service::start(&state, &["--manifests", "manifests"]);
    mount(&state);
    assert!(!covers(&state, "web.shop.svc"));

    annotate(&state, "web");
    eventually("the names", || !state.leaf(WEB).dns_names.is_empty());
    mount(&state);
    assert!(covers(&state, "web.shop.svc") && covers(&state, "web.shop.svc.cluster.local"));
    assert!(!covers(&state, "web.shop") && !covers(&state, "web"));

    // The service reads the accounts independently of the Secrets.
    eventually("a renewal with the names", || {
        renew(&state, &service, "--out web")
    });

    annotate(&state, "");
    eventually("no names", || state.leaf(WEB).dns_names.is_empty());
    eventually("a renewal without the names", || {
        renew(&state, &service, "--out web --prune-dns-names").unwrap();
        !covers(&state, "web.shop.svc")
    });
}

#[test]
fn a_renewal_that_would_lose_a_name_fails_and_writes_nothing() {
    let state = State::new();
    state.json(&["init"]);
    let id = "spiffe://cluster.local/ns/default/sa/web";
    state.json(&["issue", "--spiffe", id, "--dns", "web.test", "--out", "web"]);

    let service = Service::start(&state, &[]);
    let key = fs::read(state.path("web/key.pem")).unwrap();
    for out in ["--out web", "--out next"] {
        let error = renew(&state, &service, out).unwrap_err();
        let advice = "--custom-dns-names web.default:web.test,";
        assert!(error.contains(advice), "{error}");
    }
    assert_eq!(fs::read(state.path("web/key.pem")).unwrap(), key);
    assert!(covers(&state, "web.test") && !state.path("next").exists());
    drop(service);

    let flags = [
        "--server-only",
        "--custom-dns-names",
        "web.default:web.test",
    ];
    let service = Service::start(&state, &flags);
    for _ in 0..2 {
        renew(&state, &service, "--out web").unwrap();
        assert!(covers(&state, "web.test"));
    }

    // The replaced files count, whichever credential authenticates the request.
    state.json(&["issue", "--spiffe", id, "--dns", "api.test", "--out", "api"]);
    let error = renew(&state, &service, "--out api").unwrap_err();
    assert!(error.contains("does not cover api.test"), "{error}");
}

//! The on-disk cache for objects.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use portcullis_testing::{eventually, ports};

use super::backend::Backend;
use super::certificates::Authority;
use super::control_plane::ControlPlane;
use super::gateway::Gateway;
use super::rights::{RBAC, kubeconfig};
use super::secrets::{create_secret, ingress};

fn files(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for path in fs::read_dir(folder)
        .into_iter()
        .flatten()
        .map(|entry| entry.unwrap().path())
    {
        if path.is_dir() {
            files.extend(self::files(&path));
        } else {
            files.push(path);
        }
    }
    files
}

/// Returns whether these kinds come from the cache, according to both the status and the metric.
fn stale(gateway: &Gateway) -> [bool; 2] {
    // The state can change between the two requests.
    eventually("status and metrics differ", || {
        let status = gateway.status();
        let sources = status["sources"].as_array().unwrap();
        let metrics = gateway.admin("/metrics")?.body;
        let of = |kind: &str| {
            let source = sources
                .iter()
                .find(|source| source["name"] == kind)
                .unwrap();
            let stale = source["stale_since"].is_string();
            let sample = format!(
                "portcullis_source_stale{{source=\"{kind}\"}} {}",
                u8::from(stale)
            );
            if metrics.contains(&sample) {
                Ok(stale)
            } else {
                Err(format!("{sample} is not in {metrics}"))
            }
        };
        Ok::<_, String>([of("secrets")?, of("ingresses")?])
    })
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn starts_from_the_cache_without_an_api_server() {
    let mut plane = ControlPlane::start_private();
    let authority = Authority::new();
    let hosts = [
        "typed.example.com",
        "named.example.com",
        "later.example.com",
    ];
    let [typed, named, later] = hosts.map(|host| authority.issue(host));
    plane.namespace("kept");
    plane.apply(&Backend::start("kept").manifest("kept", "web"));
    create_secret(&plane, "kept", "typed", &typed);
    plane.apply(&ingress("kept", "typed", hosts[0], "typed"));
    // This Secret has another type, so it is watched by name.
    let paths = named
        .write(plane.path(), "named")
        .map(|it| it.split_once('=').unwrap().1.to_owned());
    let [certificate, key] = [("tls.crt", 0), ("tls.key", 1)]
        .map(|(name, at): (_, usize)| format!("--from-file={name}={}", paths[at]));
    plane.kubectl(&[
        "-n",
        "kept",
        "create",
        "secret",
        "generic",
        "named",
        &certificate,
        &key,
    ]);
    plane.apply(&ingress("kept", "named", hosts[1], "named"));
    plane.apply(&ingress(
        "kept",
        "missing",
        "missing.example.com",
        "nowhere",
    ));

    let state = tempfile::tempdir_in(plane.path()).unwrap();
    let objects = state.path().join("objects");
    let settings = plane.path().join("settings.yaml");
    fs::write(&settings, "restart-timeout: 2s\n").unwrap();
    let flags = [
        format!("--state-dir={}", state.path().display()),
        format!("--settings={}", settings.display()),
    ];
    let flags = flags.each_ref().map(String::as_str);
    let mut gateway = Gateway::start(&plane.kubeconfig(), &flags);
    let serves_both = |gateway: &Gateway| {
        gateway.expect_https(&authority, hosts[0], &typed.certificate);
        gateway.expect_https(&authority, hosts[1], &named.certificate);
    };
    serves_both(&gateway);
    let written = [
        "secrets/kept/typed",
        "secrets.named/kept/named",
        "ingresses/kept/missing",
        "ingresses/.label",
        "endpointslices/.label",
        "secrets/.label",
        "secrets.named/.label",
    ];
    eventually("the cache is incomplete", || {
        let missing = written.iter().find(|name| !objects.join(name).is_file());
        missing.map_or(Ok(()), |name| {
            Err(format!("{name} in {:?}", files(&objects)))
        })
    });
    assert_eq!(
        fs::metadata(&objects).unwrap().permissions().mode() & 0o777,
        0o700
    );
    for file in files(&objects) {
        assert_eq!(
            fs::metadata(&file).unwrap().permissions().mode() & 0o777,
            0o600,
            "{}",
            file.display()
        );
    }
    assert_eq!(stale(&gateway), [false, false]);

    // A planned restart waits for the API server.
    plane.kill_api_server();
    let (_, generation) = gateway.serving();
    // On a busy machine, the timeout can expire before the generation has reported a reason.
    let mut next = generation;
    eventually("the reason is not reported", || {
        next += 1;
        gateway.hang_up();
        let abandoned = format!("generation {next}: not ready");
        let status = gateway.until(&abandoned, |status| {
            status["last_restart_error"]
                .to_string()
                .contains(&abandoned)
        });
        assert_eq!(gateway.serving().1, generation);
        match status["last_restart_error"].to_string() {
            error
                if error.contains("waiting for the first list of")
                    && error.contains(" resources (") =>
            {
                Ok(())
            }
            error => Err(error),
        }
    });
    serves_both(&gateway);
    assert_eq!(stale(&gateway), [false, false]);

    // Kill the generation first, and then all processes.
    gateway.kill_worker();
    serves_both(&gateway);
    assert_eq!(stale(&gateway), [true, true]);
    gateway.kill();
    let gateway = Gateway::start(&plane.kubeconfig(), &flags);
    serves_both(&gateway);
    assert_eq!(stale(&gateway), [true, true]);
    let found = gateway.admin_json("/api/v1/diagnostics").to_string();
    assert!(found.contains("StaleObjects"), "{found}");

    plane.start_api_server();
    plane.delete("kept", "ingress", "typed");
    create_secret(&plane, "kept", "later", &later);
    plane.apply(&ingress("kept", "later", hosts[2], "later"));
    gateway.expect_https(&authority, hosts[2], &later.certificate);
    gateway.expect_http(hosts[0], 404);
    gateway.expect_https(&authority, hosts[1], &named.certificate);
    eventually("it is still stale", || match stale(&gateway) {
        [false, false] => Ok(()),
        stale => Err(format!("{stale:?}")),
    });
    eventually("deleted objects are still cached", || {
        !objects.join("ingresses/kept/typed").exists()
    });
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn the_cache_can_be_disabled() {
    let plane = ControlPlane::shared();
    let authority = Authority::new();
    let pair = authority.issue("unkept.example.com");
    plane.namespace("unkept");
    plane.apply(&Backend::start("unkept").manifest("unkept", "web"));
    create_secret(plane, "unkept", "tls", &pair);
    plane.apply(&ingress("unkept", "web", "unkept.example.com", "tls"));
    let state = tempfile::tempdir_in(plane.path()).unwrap();
    let settings = plane.path().join("unkept.yaml");
    fs::write(&settings, "keep-objects: true\n").unwrap();
    let flags = [
        format!("--state-dir={}", state.path().display()),
        format!("--settings={}", settings.display()),
    ];
    let flags = ["--watch-namespace=unkept", &flags[0], &flags[1]];
    let gateway = Gateway::start_in_pod(&plane.kubeconfig(), "unkept", "unkept-0", &flags);
    gateway.expect_https(&authority, "unkept.example.com", &pair.certificate);
    let secret = state.path().join("objects/secrets@unkept/unkept/tls");
    eventually("it is not cached", || secret.exists());

    let (_, before) = gateway.serving();
    fs::write(&settings, "keep-objects: false\n").unwrap();
    eventually("no new generation", || match gateway.serving() {
        (_, now) if now > before => Ok(()),
        (_, now) => Err(format!("generation {now}")),
    });
    let events = plane.fields("", "event", "", "items/reportingInstance=unkept-0/reason");
    assert!(
        !events.contains("RestartPending"),
        "no ConfigMap exists for the Event: {events}"
    );
    eventually("keys stay on disk", || {
        if state.path().join("objects").exists() {
            Err(format!("{:?}", files(state.path())))
        } else {
            Ok(())
        }
    });
    gateway.expect_https(&authority, "unkept.example.com", &pair.certificate);
}

/// With permissions for one namespace, IngressClasses are not readable. The policy kinds do not
/// exist.
#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn unreadable_kinds_do_not_block_a_start_from_the_cache() {
    let mut plane = ControlPlane::start_private();
    plane.namespace("portcullis");
    plane.apply(RBAC);
    plane.delete("", "clusterrolebinding", "portcullis");
    let account = "--serviceaccount=portcullis:portcullis";
    for namespace in ["partly", "istio-system"] {
        plane.namespace(namespace);
        let bind = [
            "-n",
            namespace,
            "create",
            "rolebinding",
            "portcullis",
            "--clusterrole=portcullis",
            account,
        ];
        plane.kubectl(&bind);
    }
    plane.apply(&Backend::start("partly").manifest("partly", "web"));
    let manifest = ingress("partly", "web", "partly.example.com", "none");
    plane.apply(&manifest.replace(
        "  tls: [{ hosts: [partly.example.com], secretName: none }]\n",
        "",
    ));

    let state = tempfile::tempdir_in(plane.path()).unwrap();
    let objects = state.path().join("objects");
    let [mesh] = ports::free();
    let flags = [
        format!("--state-dir={}", state.path().display()),
        "--watch-namespace=partly".to_owned(),
        format!("--mesh-port={mesh}"),
    ];
    let flags = flags.each_ref().map(String::as_str);
    let mut gateway = Gateway::start(&kubeconfig(&plane, "portcullis"), &flags);
    gateway.expect_http("partly.example.com", 200);
    eventually("the cache is incomplete", || {
        let all = [
            "ingresses@partly/.label",
            "endpointslices@partly/.label",
            "peerauthentications@istio-system/.label",
        ];
        let missing = all.iter().find(|name| !objects.join(name).is_file());
        missing.map_or(Ok(()), |name| {
            Err(format!("{name} in {:?}", files(&objects)))
        })
    });

    plane.kill_api_server();
    gateway.crash();
    let gateway = Gateway::start(
        &plane.path().join("portcullis-portcullis.kubeconfig"),
        &flags,
    );
    gateway.expect_http("partly.example.com", 200);

    plane.start_api_server();
    eventually("something is stale", || {
        let stale = gateway
            .general_diagnostics()
            .into_iter()
            .filter(|(_, reason, _)| reason == "StaleObjects");
        match stale.collect::<Vec<_>>() {
            stale if stale.is_empty() => Ok(()),
            stale => Err(format!("{stale:?}")),
        }
    });
}

//! A start without the API server, after the on-disk cache was damaged or an object was refused.

use std::fs;
use std::os::unix::fs::symlink;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::eventually;
use serde_json::{Value, json};

use super::faults::{self, Damage, contents};
use super::full_disk::SmallDisk;
use super::kills::{has_drafts, kill_at_write_of};
use super::{NOT_STORED, spawn, stop, until_reported};
use crate::fixtures::gateway::Gateway;
use crate::fixtures::launcher::Folder;
use crate::fixtures::manifests::kubeconfig;

const GUARD: &str = "state/objects/ingresses/shop/admin";
/// A kind without which the gateway starts anyway.
const OPTIONAL_KIND: &str = "state/objects/httproutes";

fn objects(plural: &str) -> Value {
    let named = |name: &str| json!({"name": name, "namespace": "shop", "resourceVersion": "1"});
    let ingress = |name: &str, path: &str| {
        let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
        let paths = json!([{"path": path, "pathType": "Prefix", "backend": backend}]);
        let rules = json!([{"host": "shop.example", "http": {"paths": paths}}]);
        json!({"metadata": named(name), "spec": {"ingressClassName": "portcullis", "rules": rules}})
    };

    match plural {
        "ingresses" => {
            let mut admin = ingress("admin", "/admin");
            admin["metadata"]["annotations"] =
                json!({"nginx.ingress.kubernetes.io/whitelist-source-range": "192.0.2.0/24"});
            json!([ingress("site", "/"), admin])
        }
        "ingressclasses" => json!([{
            "metadata": {"name": "portcullis", "resourceVersion": "1"},
            "spec": {"controller": "portcullis.dev/ingress-controller"},
        }]),
        "httproutes" => {
            json!([{"metadata": named("web"), "spec": {"parentRefs": [{"name": "edge"}]}}])
        }
        _ => json!([]),
    }
}

struct ApiServer {
    is_up: Arc<AtomicBool>,
    ingresses: Arc<Mutex<Value>>,
    server: Backend,
}

impl ApiServer {
    fn start() -> Self {
        let is_up = Arc::new(AtomicBool::new(true));
        let answers = is_up.clone();
        let ingresses = Arc::new(Mutex::new(objects("ingresses")));
        let listed = ingresses.clone();
        let server = Backend::on_request(move |request, wire| {
            if !answers.load(Ordering::SeqCst) {
                return After::Close;
            }
            let (path, query) = request
                .target
                .split_once('?')
                .unwrap_or((&request.target, ""));

            // A watch stays open, without events.
            if query.contains("watch=") {
                let _ = wire.send("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n");
                let _ = wire.fill();
                return After::Close;
            }

            let items = match path.rsplit('/').next().unwrap() {
                "ingresses" => listed.lock().unwrap().clone(),
                plural => objects(plural),
            };
            let list = json!({"kind": "List", "groups": [], "metadata": {"resourceVersion": "1"}, "items": items})
                .to_string();
            let _ = wire.send(format!(
                "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nConnection: close\r\n\
                 Content-Length: {}\r\n\r\n{list}",
                list.len()
            ));
            After::Close
        });
        Self {
            is_up,
            ingresses,
            server,
        }
    }

    /// Starts a gateway, and waits until its cache is complete.
    fn gateway(&self) -> Gateway {
        let folder = Folder::new(
            "workers: 1\nsource: kubernetes\nkubeconfig: kubeconfig\nstate-dir: state\n\
             update-status: false",
        );
        folder.write("kubeconfig", &kubeconfig(self.server.address()));
        let gateway = spawn(folder).ready();

        let status = gateway.api("status");
        let kinds = status["sources"].as_array().unwrap().len();
        eventually("all kinds are cached", || {
            let files = faults::files(&gateway.path("state/objects"));
            files.iter().filter(|file| file.ends_with(".label")).count() >= kinds
        });
        gateway
    }

    /// Changes the Ingress for `/admin` in the next list.
    fn edit_admin(&self, edit: impl FnOnce(&mut Value)) {
        edit(&mut self.ingresses.lock().unwrap()[1]);
    }

    fn set_up(&self, is_up: bool) {
        self.is_up.store(is_up, Ordering::SeqCst);
    }
}

#[track_caller]
fn assert_guarded(gateway: &Gateway) {
    assert_eq!(gateway.client().get("shop.example", "/admin").status, 403);
}

#[test]
fn damaged_cache_makes_the_start_wait_for_the_api_server() {
    let api = ApiServer::start();
    let folder = stop(api.gateway());
    let backup = contents(&folder.path("state"));

    api.set_up(false);
    let gateway = spawn(folder).ready();
    assert_guarded(&gateway);
    let mut folder = stop(gateway);

    let label = format!("{OPTIONAL_KIND}/.label");
    for path in [GUARD, &label, OPTIONAL_KIND] {
        for damage in Damage::ALL {
            faults::restore(&folder.path("state"), &backup);
            damage.apply_to_all(&folder.path(path));
            folder.write("log", "");

            let gateway = spawn(folder);
            eventually(&format!("{path} is {damage:?}"), || {
                gateway.log().contains("the on-disk cache is damaged")
            });
            assert_eq!(gateway.api("status")["ready"], false);
            folder = stop(gateway);
        }
    }

    let gateway = spawn(folder);
    api.set_up(true);
    assert_guarded(&gateway.ready());
}

#[test]
fn cache_deleted_at_run_time_is_refilled() {
    let api = ApiServer::start();
    let gateway = api.gateway();
    let cache = gateway.path("state/objects");
    let before = faults::files(&cache);

    gateway.frozen(|| fs::remove_dir_all(&cache).unwrap());
    for file in before {
        eventually(&file.to_string_lossy(), || file.exists());
    }

    api.set_up(false);
    assert_guarded(&spawn(stop(gateway)).ready());
}

#[test]
#[ignore = "requires strace and root: cargo xtask test it"]
fn partial_cache_after_a_kill_is_not_served() {
    let api = ApiServer::start();
    let mut folder = stop(api.gateway());

    for file in [GUARD, "state/objects/ingresses/.label"] {
        fs::remove_dir_all(folder.path("state/objects")).unwrap();
        folder = kill_at_write_of(&folder.path(file), folder);
        folder.write("log", "");

        api.set_up(false);
        let gateway = spawn(folder);
        let lines_about_ingresses = || {
            let log = gateway.log();
            let lines = log.lines().filter(|line| line.contains("what=ingresses"));
            lines.collect::<String>()
        };
        eventually("the failed list", || !lines_about_ingresses().is_empty());

        // By the next list, the gateway has decided about the cache.
        api.set_up(true);
        eventually("the next list", || {
            lines_about_ingresses().contains("listed")
        });
        assert!(
            !lines_about_ingresses().contains("serving objects from the on-disk cache"),
            "{file}"
        );

        let gateway = gateway.ready();
        assert_guarded(&gateway);
        eventually("the drafts are deleted", || {
            !has_drafts(&gateway.path("state"))
        });
        folder = stop(gateway);
    }
}

fn make_invalid(ingress: &mut Value) {
    ingress["spec"]["tls"] = vec![json!({}); 100_000].into();
}

fn exceed_budget(ingress: &mut Value) {
    let paths = ingress["spec"]["rules"][0]["http"]["paths"]
        .as_array_mut()
        .unwrap();
    for port in 1..=101 {
        let backend = json!({"service": {"name": "web", "port": {"number": port}}});
        paths.push(json!({"path": "/admin", "pathType": "Prefix", "backend": backend}));
    }
}

fn until_refusal_is_cached(gateway: &Gateway) {
    eventually("the refused version is cached", || {
        gateway
            .path("state/objects/ingresses/shop.refused/admin")
            .exists()
    });
}

#[track_caller]
fn assert_closed(gateway: &Gateway) {
    let text = gateway.client().get("shop.example", "/admin").text();
    assert!(text.contains("its Ingress is refused"), "{text}");
}

#[test]
fn never_valid_object_stays_closed_without_the_api_server() {
    let api = ApiServer::start();
    api.edit_admin(make_invalid);
    let gateway = api.gateway();
    assert_closed(&gateway);

    api.set_up(false);
    assert_closed(&spawn(stop(gateway)).ready());
}

#[test]
fn refused_guard_edit_stays_closed_without_the_api_server() {
    for refuse in [make_invalid, exceed_budget] {
        let api = ApiServer::start();
        api.edit_admin(|admin| admin["metadata"]["annotations"] = json!({}));
        let gateway = api.gateway();

        api.edit_admin(|admin| *admin = objects("ingresses")[1].take());
        api.edit_admin(refuse);
        gateway.restart();
        assert_closed(&gateway);
        until_refusal_is_cached(&gateway);

        api.set_up(false);
        assert_closed(&spawn(stop(gateway)).ready());
    }
}

#[test]
fn an_edit_over_its_budget_keeps_the_last_good_version() {
    let api = ApiServer::start();
    let gateway = api.gateway();

    api.edit_admin(exceed_budget);
    for _ in 0..2 {
        gateway.restart();
        until_reported(&gateway, "OverBudget");
        assert_guarded(&gateway);
        until_refusal_is_cached(&gateway);
    }

    api.set_up(false);
    assert_guarded(&spawn(stop(gateway)).ready());
}

#[test]
#[ignore = "requires root: cargo xtask test it"]
fn full_disk_keeps_last_good_versions_but_no_stale_cache() {
    let disk = SmallDisk::mount();
    let api = ApiServer::start();
    let folder = stop(api.gateway());
    let cache = folder.path("state/objects");
    fs::remove_dir_all(&cache).unwrap();
    symlink(&disk.state, &cache).unwrap();

    let gateway = spawn(folder).ready();
    eventually("the cache", || cache.join("ingresses/.label").exists());
    disk.fill();

    // The other Ingress grows by more than the space that its old file takes.
    api.ingresses.lock().unwrap()[0]["metadata"]["annotations"] =
        json!({"note": "a".repeat(100_000)});
    api.edit_admin(make_invalid);
    for _ in 0..2 {
        gateway.restart();
        assert_guarded(&gateway);
        until_reported(&gateway, NOT_STORED);
    }
    eventually("the outdated file is deleted", || {
        !cache.join("ingresses/shop/site").exists()
    });

    api.set_up(false);
    let gateway = spawn(stop(gateway));
    eventually("the cache is refused", || {
        gateway.log().contains("the on-disk cache is damaged")
    });
}

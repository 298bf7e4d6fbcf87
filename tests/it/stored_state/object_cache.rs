//! A start without the API server, after the cache of its objects was damaged.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use portcullis::testing::backend::{After, Backend};
use portcullis::testing::eventually;
use serde_json::{Value, json};

use super::faults::{self, Damage, contents};
use super::{spawn, stop};
use crate::gateway::Gateway;
use crate::launcher::Folder;
use crate::manifests::kubeconfig;

const GUARD: &str = "state/objects/ingresses/shop/admin";
/// The gateway also starts without this kind.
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
    server: Backend,
}

impl ApiServer {
    fn start() -> Self {
        let is_up = Arc::new(AtomicBool::new(true));
        let answers = is_up.clone();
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

            let items = objects(path.rsplit('/').next().unwrap());
            let list = json!({"kind": "List", "groups": [], "metadata": {"resourceVersion": "1"}, "items": items})
                .to_string();
            let _ = wire.send(format!(
                "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nConnection: close\r\n\
                 Content-Length: {}\r\n\r\n{list}",
                list.len()
            ));
            After::Close
        });
        Self { is_up, server }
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

    fn set_up(&self, is_up: bool) {
        self.is_up.store(is_up, Ordering::SeqCst);
    }
}

#[track_caller]
fn assert_guarded(gateway: &Gateway) {
    assert_eq!(gateway.client().get("shop.example", "/admin").status, 403);
}

#[test]
fn a_damaged_cache_delays_the_start_until_the_api_server_responds() {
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
fn a_cache_that_is_deleted_under_the_gateway_is_filled_again() {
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

//! Random sequences of edits against the API server. No edit and no rollout may remove a working
//! certificate; [`property`] has the rules and their exceptions.

// Only the histories in `tests/it` accept issuers.
#[allow(dead_code)]
#[path = "../support/histories/certificates.rs"]
mod certificates;
#[path = "../it/tls/gate/damage.rs"]
mod damage;
// Some of its steps exist only for the histories in `tests/it`.
#[allow(dead_code)]
#[path = "../support/histories/edits.rs"]
mod edits;
#[path = "../support/histories/objects.rs"]
mod objects;
#[path = "../support/histories/program.rs"]
mod program;
#[path = "../support/histories/property.rs"]
mod property;

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;

use portcullis_testing::eventually;
use serde_json::{Value, json};

use self::certificates::Pool;
use self::edits::{Event, History, Setup, Source, Stage, Step, World, seeds};
use self::objects::{Form, changes, routes, secret};
use self::program::{Installation, assert_holds};
use super::control_plane::ControlPlane;
use super::gateway::Gateway;
use super::gateway_api::{HTTP_KINDS, apply_crds};

const PUBLIC_ROOT: &str = "public-root.crt";
const GRACE: &str = "1h";

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn replicas_keep_working_certificates() {
    let (pool, plane) = (&Pool::new(), &ControlPlane::start_private());
    apply_crds(plane, HTTP_KINDS);
    fs::write(plane.path().join(PUBLIC_ROOT), pool.public_root().pem()).unwrap();

    for seed in seeds(2) {
        let history = History::generate(seed, Stage::ApiServer, pool);
        assert_holds(pool, &history, |form| {
            Namespace::create(plane, &history, form)
        });
    }
}

/// The objects of a history, and one replica that watches only them.
struct Namespace<'a> {
    plane: &'a ControlPlane,
    name: String,
    setup: Setup,
    form: Form,
    objects: BTreeMap<(&'static str, String), Value>,
    replica: Option<Gateway>,
}

impl<'a> Namespace<'a> {
    fn create(plane: &'a ControlPlane, history: &History, form: Form) -> Self {
        let name = format!("{form:?}-{}", history.seed).to_lowercase();
        plane.namespace(&name);
        let namespace = Self {
            plane,
            name,
            setup: history.setup,
            form,
            objects: BTreeMap::new(),
            replica: None,
        };
        namespace.set_grace(GRACE);
        namespace
    }

    fn start_replica(&self) -> Gateway {
        let (name, root) = (&*self.name, self.plane.path().join(PUBLIC_ROOT));
        let flags = [
            &*format!("--watch-namespace={name}"),
            &format!("--configmap={name}/settings"),
            &format!("--default-ssl-certificate={name}/{}", Source::Default),
        ];
        let variables = [
            ("POD_NAMESPACE", name),
            ("SSL_CERT_FILE", root.to_str().unwrap()),
        ];
        Gateway::start_with_variables(&self.plane.kubeconfig(), &variables, &flags)
    }

    fn set_grace(&self, period: &str) {
        let metadata = json!({"namespace": self.name, "name": "settings"});
        let strict = self.setup.is_strict.to_string();
        let data = json!({"secret-grace-period": period, "strict-renewals": strict});
        let map =
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data});
        let changes = |replica: &Gateway| replica.log().matches("setting changed").count();
        let before = self.replica.as_ref().map(changes);
        self.plane.apply(&map.to_string());
        eventually("the setting", || {
            before.is_none() || self.replica.as_ref().map(changes) > before
        });
    }

    fn write(&mut self, world: &World) {
        let mut objects = routes(self.setup, world, self.form);
        for source in world.sources.keys() {
            let secret = secret(world, *source);
            objects.insert(("Secret", source.to_string()), secret);
        }
        for ((kind, _), object) in &mut objects {
            if !kind.ends_with("Class") {
                object["metadata"]["namespace"] = self.name.clone().into();
            }
        }

        let count = |status: &Value| status["changes"]["dynamic"].as_u64();
        for ((kind, name), object) in changes(&self.objects, &objects) {
            let before = self.replica.as_ref().map(|it| count(&it.status()));
            match object {
                Some(object) => self.plane.apply(&object.to_string()),
                None => self.plane.delete(&self.name, &kind.to_lowercase(), name),
            }

            // An Opaque Secret is watched only while an object refers to it.
            let sites = world.sites.iter().filter(|site| site.exists);
            let mut used = sites.flat_map(|site| &site.secrets);
            let is_watched = !name.starts_with("opaque") || used.any(|it| it.to_string() == *name);
            if let Some(replica) = self.replica.as_ref().filter(|_| is_watched) {
                replica.until(name, |status| Some(count(status)) > before);
            }
        }
        self.objects = objects;
    }
}

impl Installation for Namespace<'_> {
    fn follow(&mut self, step: &Step) -> SocketAddr {
        self.write(&step.world);
        match (step.event, &mut self.replica) {
            (_, None) => self.replica = Some(self.start_replica()),
            // If the period expired in real time, it could end between other steps on a busy
            // machine.
            (Event::Wait, _) => {
                self.set_grace("0s");
                self.set_grace(GRACE);
            }
            (Event::Restart, Some(replica)) => {
                let before = replica.serving().0;
                replica.hang_up();
                eventually("the next generation", || replica.serving().0 != before);
            }
            (Event::Replace, Some(replica)) => {
                eventually("the holds are stored", || {
                    let metrics = replica.admin("/metrics")?.body;
                    let mut series = metrics
                        .lines()
                        .filter(|it| it.starts_with("portcullis_certificate_not_kept{"));
                    series
                        .find(|it| !it.contains("deleted"))
                        .map_or(Ok(()), |it| Err(it.to_owned()))
                });
                replica.end();
                self.replica = Some(self.start_replica());
            }
            _ => {}
        }
        self.replica.as_ref().unwrap().https_address()
    }
}

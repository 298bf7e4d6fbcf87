//! These tests edit objects, and read the auditor's findings. Whether the findings agree with real
//! requests is a property in `tests/it`.

mod bypasses;
mod mesh;
mod objects;
mod removed;

use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_compile::{Compiled, compile};
use portcullis_settings::Settings;
use portcullis_settings::gateway_addresses::PortMapping;
use portcullis_settings::value::{SettingScalar, SettingUnit};
use portcullis_store::objects::{Diagnostics, Element, Kind, Object};
use portcullis_store::{Event, Store};
use portcullis_tls::tickets::Tickets;
use serde::Deserialize;
use serde_json::{Value, json};

use self::objects::{gateway, named, service, with};
use crate::Auditor;

/// A store, and the last result of compiling and auditing it.
struct World {
    store: Store,
    settings: Arc<Settings>,
    compiled: Compiled,
    auditor: Auditor,
    now: Timestamp,
}

impl World {
    /// Starts with a Gateway and the Services `web` and `api`, which `documents` can replace.
    fn new(documents: &[Value]) -> Self {
        let ports =
            ["5432", "5353/udp"].map(|it| PortMapping::read(it, SettingUnit::None).unwrap());
        let settings = Arc::new(Settings {
            gateway_ports: ports.into(),
            enable_ssl_passthrough: true,
            ..Settings::default()
        });
        let tickets = Tickets::new(settings.ssl_session_timeout).unwrap();
        let now = portcullis_base::clock::now();
        let spec = json!({ "controllerName": settings.gateway_controller });
        let class = named(Kind::GatewayClass, "web", spec);
        let class = with(class, "metadata/namespace", json!(""));

        let mut world = Self {
            store: Store::new(),
            compiled: Compiled::empty(&settings, &tickets, now).unwrap(),
            auditor: Auditor::default(),
            settings,
            now,
        };
        let given = [class, gateway(None), service("web"), service("api")];
        world.apply(&[&given, documents].concat());
        world
    }

    fn apply(&mut self, documents: &[Value]) {
        for document in documents {
            self.store.apply(Event::Apply(decode(document)));
        }
        self.run();
    }

    fn delete(&mut self, document: &Value) {
        let object = decode(document);
        let name = object.metadata().name.clone();
        self.store.apply(Event::Delete(object.kind(), name));
        self.run();
    }

    fn set(&mut self, settings: Settings) {
        self.settings = Arc::new(settings);
        self.run();
    }

    fn run(&mut self) {
        let Self { store, now, .. } = self;
        store.set_snippet_settings(&self.settings);
        let changes = store.take_changes();
        let compiled = compile(store, &changes, &self.settings, &self.compiled, *now);
        self.compiled = self.auditor.judge(store, &changes, compiled, *now);
    }

    fn diagnostics(&self) -> Vec<String> {
        let all = self.compiled.report.all();
        all.map(ToString::to_string).collect()
    }

    fn found(&self, reason: &str) -> Vec<String> {
        let all = self.compiled.report.all();
        let found = all.filter(|it| it.reason.as_str() == reason);
        found.map(ToString::to_string).collect()
    }
}

fn decode(document: &Value) -> Object {
    let element = Element::deserialize(document).unwrap();
    let [version, kind] = ["apiVersion", "kind"].map(|field| document[field].as_str().unwrap());
    let decoded = Object::decode(version, kind, &element, &mut Diagnostics::new());
    decoded.sound().expect("a valid object")
}

//! A stand-in for the scheduler and the kubelet: each pod becomes a gateway process on loopback ports.
//!
//! An ingress-nginx pod runs this program too, with that pod's own arguments.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::sync::Mutex;

use portcullis_testing::ports;
use serde_json::{Value, json};

use crate::control_plane::ControlPlane;
use crate::control_plane::objects::select;
use crate::gateway::Gateway;

const NAME: &str = "node";

pub struct Node<'a> {
    plane: &'a ControlPlane,
    pods: Mutex<BTreeMap<String, Process>>,
}

struct Process {
    gateway: Gateway,
    /// The pod's numbers for the HTTP and HTTPS ports.
    ports: [String; 2],
}

impl<'a> Node<'a> {
    pub fn new(plane: &'a ControlPlane) -> Self {
        plane.create(&json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": NAME}}));
        Self {
            plane,
            pods: Mutex::default(),
        }
    }

    /// Starts the new pods, and stops the deleted ones.
    pub fn sync(&self) {
        let list = self.plane.get("", "pod", "").unwrap();
        let mut running = self.pods.lock().unwrap();

        for pod in list["items"].as_array().unwrap() {
            let [namespace, name] = ["namespace", "name"].map(|it| select(&pod["metadata"], it));
            if pod["metadata"]["deletionTimestamp"].is_null() {
                running.entry(name).or_insert_with(|| self.start(pod));
            } else if let Some(mut process) = running.remove(&name) {
                process.gateway.end();
                self.plane
                    .kubectl(&["-n", &namespace, "delete", "pod", &name, "--force"]);
            }
        }
    }

    /// Returns the address that stands for a port of the pod, if the pod listens there.
    pub fn address(&self, pod: &str, port: &str) -> Option<SocketAddr> {
        let running = self.pods.lock().unwrap();
        let Process { gateway, ports } = running.get(pod)?;
        let index = ports.iter().position(|own| own == port)?;
        Some([gateway.http_address(), gateway.https_address()][index])
    }

    fn start(&self, pod: &Value) -> Process {
        let [namespace, name] = ["namespace", "name"].map(|it| select(&pod["metadata"], it));
        self.plane.create(&json!({
            "apiVersion": "v1", "kind": "Binding",
            "metadata": {"namespace": namespace, "name": name}, "target": {"name": NAME},
        }));

        let arguments =
            select(pod, "spec/containers/0/args/*").replace("$(POD_NAMESPACE)", &namespace);
        let (command, arguments) = arguments.split_once(' ').unwrap();
        let mut flags: BTreeMap<_, _> = arguments
            .split(' ')
            .map(|flag| flag.split_once('=').unwrap_or((flag, "true")))
            .map(|(flag, value)| (flag, value.to_owned()))
            .collect();

        let own_ports @ [http, https, admin] = ports::free();
        let ports = [
            flags
                .insert("--http-port", http.to_string())
                .unwrap_or("80".into()),
            flags
                .insert("--https-port", https.to_string())
                .unwrap_or("443".into()),
        ];
        let state = self.plane.path().join(&name);
        flags.extend([
            ("--admin-port", admin.to_string()),
            ("--admin-bind-address", "127.0.0.1".into()),
            ("--bind-address", "127.0.0.1".into()),
            ("--state-dir", state.display().to_string()),
            ("--workers", "1".into()),
        ]);

        // The stand-in chart has no account, so its pods act as the administrator.
        let mut config: Value =
            serde_saphyr::from_str(&fs::read_to_string(self.plane.kubeconfig()).unwrap()).unwrap();
        if let Some(account) = pod["spec"]["serviceAccountName"].as_str() {
            config["users"][0]["user"] = json!({"token": self.plane.token(&namespace, account)});
        }
        let kubeconfig = state.with_extension("kubeconfig");
        fs::write(&kubeconfig, config.to_string()).unwrap();

        let arguments: Vec<_> = flags
            .iter()
            .map(|(flag, value)| format!("{flag}={value}"))
            .collect();
        let variables = [("POD_NAMESPACE", &*namespace), ("POD_NAME", &*name)];
        let gateway = Gateway::launch(command, &kubeconfig, &arguments, own_ports, &variables);
        gateway.wait_until_ready();

        // Nothing connects to this address, but the EndpointSlice controller requires one.
        let address = format!("10.244.{}.{}", http / 256, http % 256);
        let status = json!({"status": {
            "phase": "Running", "podIP": address, "podIPs": [{"ip": address}],
            "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": "2020-01-01T00:00:00Z"}],
        }});
        self.plane
            .patch_status(&namespace, "pod", &name, &status.to_string());
        Process { gateway, ports }
    }
}

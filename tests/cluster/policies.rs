//! Transport policies with pods, policies and roots from the API server, and their status.

use std::net::{IpAddr, Ipv4Addr, TcpStream};
use std::sync::LazyLock;

use portcullis_testing::wire::Wire;
use portcullis_testing::{eventually, ports};

use super::backend::Backend;
use super::certificates::{Authority, Pair};
use super::control_plane::ControlPlane;
use super::gateway::Gateway;
use super::secrets::ingress;

const CRDS: &str = include_str!("crds.yaml");
const HOST: &str = "mesh.example.com";
const WEB: &str = "spiffe://cluster.local/ns/mesh/sa/web";

/// Only gateways with a mesh port enforce these kinds, so the shared control plane can have them.
pub fn apply_crds(plane: &ControlPlane) {
    plane.apply(CRDS);
    for kind in [
        "peerauthentications",
        "authorizationpolicies",
        "requestauthentications",
    ] {
        plane.expect_kind(&format!("{kind}.security.istio.io"), "v1");
    }
}

/// Creates the pod `web-0` with the label `app: web`.
pub fn apply_pod(plane: &ControlPlane, namespace: &str, annotation: &str, address: IpAddr) {
    plane.apply(&format!(
        "apiVersion: v1\nkind: Pod\n\
         metadata: {{ namespace: {namespace}, name: web-0, labels: {{ app: web }}, annotations: {{ {annotation} }} }}\n\
         spec: {{ serviceAccountName: web, containers: [{{ name: web, image: web }}] }}\n"
    ));
    let status = format!(
        r#"{{"status":{{"phase":"Running","podIP":"{address}","podIPs":[{{"ip":"{address}"}}]}}}}"#
    );
    plane.patch_status(namespace, "pod", "web-0", &status);
}

pub fn apply_policy(plane: &ControlPlane, namespace: &str, kind: &str, name: &str, spec: &str) {
    plane.apply(&format!(
        "apiVersion: security.istio.io/v1\nkind: {kind}\nmetadata: {{ namespace: {namespace}, name: {name} }}\n\
         spec: {spec}\n"
    ));
}

/// A gateway with a mesh port and one workload.
struct Mesh {
    gateway: Gateway,
    port: u16,
    web: Pair,
}

impl Mesh {
    fn start(plane: &ControlPlane, namespace: &str, flags: &[&str]) -> Self {
        // All gateways of a control plane read the same ConfigMap.
        static ROOTS: LazyLock<Authority> = LazyLock::new(Authority::new);
        let backend = Backend::start("mesh");
        plane.namespace(namespace);
        plane.apply("{ apiVersion: v1, kind: Namespace, metadata: { name: istio-system } }");
        let indented: String = ROOTS
            .pem()
            .lines()
            .map(|line| format!("    {line}\n"))
            .collect();
        plane.apply(&format!(
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {{ namespace: istio-system, name: istio-ca-root-cert }}\n\
             data:\n  root-cert.pem: |\n{indented}"
        ));
        plane.apply(&backend.manifest(namespace, "web"));
        plane.apply(&ingress(namespace, "web", HOST, "none").replace(
            "  tls: [{ hosts: [mesh.example.com], secretName: none }]\n",
            "",
        ));
        // Pod annotations are only used with the directory source, because in a cluster any user
        // can annotate their pods.
        apply_pod(
            plane,
            namespace,
            "portcullis.dev/authorization-policies: mesh/nothing",
            backend.address(),
        );
        let [port] = ports::free();
        let mesh_port = format!("--mesh-port={port}");
        let gateway = Gateway::start(&plane.kubeconfig(), &[&[&*mesh_port], flags].concat());
        Self {
            gateway,
            port,
            web: ROOTS.issue_workload(WEB),
        }
    }

    /// Returns the status of a request from a workload in the mesh.
    fn as_web(&self) -> Result<u16, String> {
        let failed = |error: std::io::Error| error.to_string();
        let tcp = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).map_err(failed)?;
        let mut wire = Wire::mutual(tcp, HOST, &self.web.certificate_pem, &self.web.key_pem)
            .map_err(failed)?;
        wire.send(format!("GET / HTTP/1.1\r\nhost: {HOST}\r\n\r\n"))
            .map_err(failed)?;
        if wire.fill().map_err(failed)? == 0 {
            return Err("no answer".into());
        }
        let answer = String::from_utf8_lossy(&wire.take(12)).into_owned();
        answer
            .get(9..12)
            .and_then(|status| status.parse().ok())
            .ok_or(answer)
    }

    #[track_caller]
    fn expect(&self, anonymous: u16, web: u16) {
        eventually("policy", || {
            let found = (self.gateway.http(HOST)?.status, self.as_web()?);
            if found == (anonymous, web) {
                Ok(())
            } else {
                Err(format!("{found:?}"))
            }
        });
    }
}

/// AuthorizationPolicies in a namespace of the shared control plane, and a gateway that writes
/// their status.
struct Policies {
    plane: &'static ControlPlane,
    namespace: &'static str,
    _mesh: Mesh,
}

impl Policies {
    fn start(namespace: &'static str) -> Self {
        let plane = ControlPlane::shared();
        apply_crds(plane);
        let [scope, lease] =
            ["watch-namespace", "election-id"].map(|flag| format!("--{flag}={namespace}"));
        Self {
            plane,
            namespace,
            _mesh: Mesh::start(plane, namespace, &[&scope, &lease]),
        }
    }

    fn apply(&self, name: &str, spec: &str) {
        apply_policy(
            self.plane,
            self.namespace,
            "AuthorizationPolicy",
            name,
            spec,
        );
    }

    /// Returns the condition's status, reason, generation and message.
    fn condition(&self, name: &str) -> String {
        let fields = ["status", "reason", "observedGeneration", "message"]
            .map(|field| format!("status/conditions/type=ZtunnelAccepted/{field}"));
        self.plane.fields(
            self.namespace,
            "authorizationpolicy",
            name,
            &fields.join(" "),
        )
    }

    #[track_caller]
    fn expect_condition(&self, name: &str, expected: &str) {
        eventually("condition", || match self.condition(name) {
            found if found.starts_with(expected) => Ok(()),
            found => Err(format!("{found:?} instead of {expected:?}")),
        });
    }
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn enforces_policies_while_their_kinds_exist() {
    let mut plane = ControlPlane::start_private();
    let mesh = Mesh::start(&plane, "mesh", &[]);
    mesh.expect(200, 200);
    assert_eq!(mesh.gateway.status()["policies"]["dangling"], 0);
    let diagnostics = mesh.gateway.general_diagnostics();
    let absent: Vec<_> = diagnostics
        .iter()
        .filter(|(_, reason, _)| reason == "KindNotFound")
        .collect();
    assert_eq!(absent.len(), 3, "{diagnostics:?}");
    assert!(
        absent.iter().all(|(severity, ..)| severity == "info"),
        "{absent:?}"
    );
    let is_absent = |gateway: &Gateway, kind: &str| {
        let status = gateway.status();
        status["sources"]
            .as_array()
            .unwrap()
            .iter()
            .any(|it| it["name"] == kind && it["absent"] == true)
    };
    assert!(
        is_absent(&mesh.gateway, "peerauthentications") && !is_absent(&mesh.gateway, "secrets")
    );

    apply_crds(&plane);
    apply_policy(
        &plane,
        "mesh",
        "PeerAuthentication",
        "strict",
        "{ selector: { matchLabels: { app: web } }, mtls: { mode: STRICT } }",
    );
    mesh.expect(403, 200);
    // The kinds are detected separately.
    eventually("all kinds are there", || {
        let diagnostics = mesh.gateway.general_diagnostics();
        if diagnostics
            .iter()
            .any(|(_, reason, _)| reason == "KindNotFound")
        {
            Err(format!("{diagnostics:?}"))
        } else {
            Ok(())
        }
    });
    assert!(!is_absent(&mesh.gateway, "peerauthentications"));

    let only = |principal: &str| {
        format!(
            "{{ action: ALLOW, rules: [{{ from: [{{ source: {{ principals: [\"{principal}\"] }} }}] }}] }}"
        )
    };
    apply_policy(
        &plane,
        "mesh",
        "AuthorizationPolicy",
        "callers",
        &only("cluster.local/ns/mesh/sa/job"),
    );
    mesh.expect(403, 403);
    apply_policy(
        &plane,
        "mesh",
        "AuthorizationPolicy",
        "callers",
        &only("cluster.local/ns/mesh/sa/web"),
    );
    mesh.expect(403, 200);

    // The last known policies apply during an outage.
    plane.kill_api_server();
    eventually("the watch is not down", || {
        if mesh
            .gateway
            .general_diagnostics()
            .iter()
            .any(|(_, reason, _)| reason == "NotWatched")
        {
            Ok(())
        } else {
            Err("it is up".into())
        }
    });
    mesh.expect(403, 200);
    plane.start_api_server();

    plane.kubectl(&[
        "-n",
        "mesh",
        "label",
        "pod",
        "web-0",
        "app=other",
        "--overwrite",
    ]);
    plane.delete("mesh", "authorizationpolicy", "callers");
    mesh.expect(200, 200);
    plane.kubectl(&[
        "-n",
        "mesh",
        "label",
        "pod",
        "web-0",
        "app=web",
        "--overwrite",
    ]);
    mesh.expect(403, 200);
    plane.kubectl(&["delete", "crd", "peerauthentications.security.istio.io"]);
    mesh.expect(200, 200);
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn writes_conditions_of_policies() {
    let policies = Policies::start("conditions");
    policies.apply(
        "plain",
        "{ rules: [{ to: [{ operation: { ports: [\"80\"] } }] }] }",
    );
    policies.apply(
        "allow",
        "{ rules: [{ to: [{ operation: { methods: [GET], paths: [/a] } }] }] }",
    );
    policies.apply(
        "deny",
        "{ action: DENY, rules: [{ from: [{ source: { namespaces: [bad] } }], to: [{ operation: { methods: [GET], ports: [\"80\"] } }] }] }",
    );
    policies.apply(
        "by-method",
        "{ action: DENY, rules: [{ to: [{ operation: { methods: [GET] } }] }] }",
    );
    policies.expect_condition("plain", "True Accepted 1 only the gateway");
    let http = |attributes: &str| {
        format!(
            "True UnsupportedValue 1 ztunnel does not support HTTP attributes (found: {attributes}). In ambient \
             mode you must use a waypoint proxy to enforce HTTP rules. "
        )
    };
    let allow = "Within an ALLOW policy, rules matching HTTP attributes are omitted.";
    policies.expect_condition("allow", &(http("methods, paths") + allow));
    let deny = "In a DENY policy they match every connection";
    policies.expect_condition("deny", &(http("methods") + deny));
    policies.expect_condition("by-method", &(http("methods") + deny));

    policies.apply(
        "allow",
        "{ rules: [{ to: [{ operation: { ports: [\"80\"] } }] }] }",
    );
    policies.expect_condition("allow", "True Accepted 2 only the gateway");
    let managers = "metadata/managedFields/subresource=status/manager";
    assert_eq!(
        policies
            .plane
            .fields("conditions", "authorizationpolicy", "allow", managers),
        "portcullis"
    );
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn keeps_conditions_of_other_controllers() {
    let policies = Policies::start("controllers");
    policies.apply("theirs", "{ rules: [{}] }");
    policies.expect_condition("theirs", "True Accepted 1 only the gateway");
    let theirs = r#"{"status":{"conditions":[{"type":"ZtunnelAccepted","status":"True","reason":"Accepted","message":"theirs"}]}}"#;
    policies.plane.kubectl(&[
        "-n",
        "controllers",
        "patch",
        "authorizationpolicy",
        "theirs",
        "--subresource=status",
        "--type=merge",
        "--field-manager=istiod",
        "-p",
        theirs,
    ]);
    // Once this condition is written, the other one has been checked again.
    policies.apply("ours", "{ rules: [{}] }");
    policies.expect_condition("ours", "True Accepted 1 only the gateway");
    assert_eq!(policies.condition("theirs"), "True Accepted theirs");
}

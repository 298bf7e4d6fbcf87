//! Reads and writes objects without kubectl, which takes far more CPU time to start than a request
//! does.
//!
//! Kinds are singular and in lower case, as for kubectl. The namespace of a cluster-scoped object
//! is ignored.

use std::path::Path;

use http::Method;
use kube::core::{ApiResource, GroupVersionKind};
use portcullis_kube::{Api, connect};
use portcullis_testing::eventually;
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};

use super::ControlPlane;

const JSON: &str = "application/json";
const MERGE_PATCH: &str = "application/merge-patch+json";

pub struct Connection {
    api: Api,
    runtime: Runtime,
}

impl Connection {
    pub fn new(kubeconfig: &Path) -> Self {
        portcullis_certs::crypto::install_provider();
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        Self {
            api: runtime.block_on(connect(Some(kubeconfig))).unwrap(),
            runtime,
        }
    }
}

impl ControlPlane {
    pub fn get_raw(&self, path: &str) -> Result<String, String> {
        let Connection { api, runtime } = &self.connection;
        let body = runtime
            .block_on(api.get(path))
            .map_err(|error| format!("{path}: {error}"))?;
        Ok(String::from_utf8_lossy(&body).into_owned())
    }

    fn write(
        &self,
        method: Method,
        path: &str,
        media_type: &'static str,
        body: &str,
    ) -> Result<Value, String> {
        let Connection { api, runtime } = &self.connection;
        let response =
            runtime.block_on(api.write(method, path, media_type, body.to_owned().into()));
        Ok(serde_json::from_slice(&response.map_err(|error| format!("{path}: {error}"))?).unwrap())
    }

    /// Returns an object, or a list if `name` is empty or a query such as `?labelSelector=a=b`.
    pub fn get(&self, namespace: &str, kind: &str, name: &str) -> Result<Value, String> {
        Ok(serde_json::from_str(&self.get_raw(&path(namespace, kind, name))?).unwrap())
    }

    pub fn is_missing(&self, namespace: &str, kind: &str, name: &str) -> bool {
        self.get(namespace, kind, name)
            .is_err_and(|error| error.ends_with("(HTTP 404)"))
    }

    /// Returns some of an object's fields. See [`select`] for the syntax of `fields`.
    #[track_caller]
    pub fn fields(&self, namespace: &str, kind: &str, name: &str, fields: &str) -> String {
        select(&self.get(namespace, kind, name).unwrap(), fields)
    }

    /// Waits until the object exists and its [`fields`](Self::fields) have these values.
    #[track_caller]
    pub fn expect(&self, namespace: &str, kind: &str, name: &str, fields: &str, expected: &str) {
        eventually(
            &format!("{fields} of {kind} {namespace}/{name}"),
            || match select(&self.get(namespace, kind, name)?, fields) {
                found if found == expected => Ok(()),
                found => Err(format!("{found:?} instead of {expected:?}")),
            },
        );
    }

    /// Waits for an Event that `kubectl describe` would show, that is, one with the object's kind,
    /// name and uid.
    #[track_caller]
    pub fn expect_event(&self, namespace: &str, kind: &str, name: &str, reason: &str) {
        let object = self.get(namespace, kind, name).unwrap();
        let [kind, uid] = ["kind", "metadata/uid"].map(|field| select(&object, field));
        let query = format!(
            "?fieldSelector=reason={reason},involvedObject.kind={kind},involvedObject.uid={uid},\
             involvedObject.namespace={namespace},involvedObject.name={name}"
        );
        self.expect(namespace, "event", &query, "items/0/reason", reason);
    }

    /// Applies each YAML document on the server side.
    #[track_caller]
    pub fn apply(&self, manifest: &str) {
        if let Err(error) = self.apply_with("", manifest) {
            panic!("{error}\n{manifest}");
        }
    }

    pub fn dry_run(&self, manifest: &str) -> Result<(), String> {
        self.apply_with("&dryRun=All", manifest)
    }

    fn apply_with(&self, parameters: &str, manifest: &str) -> Result<(), String> {
        for document in manifest.split("\n---\n") {
            for object in serde_saphyr::from_multiple::<Value>(document).unwrap() {
                let (collection, name) = (collection_of(&object), select(&object, "metadata/name"));
                let path = format!(
                    "{collection}/{name}?fieldManager=test&force=true&fieldValidation=Strict{parameters}"
                );
                self.write(
                    Method::PATCH,
                    &path,
                    "application/apply-patch+yaml",
                    document,
                )?;
            }
        }
        Ok(())
    }

    #[track_caller]
    pub fn create(&self, object: &Value) -> Value {
        self.write(
            Method::POST,
            &collection_of(object),
            JSON,
            &object.to_string(),
        )
        .unwrap()
    }

    /// Sends a JSON merge patch.
    #[track_caller]
    pub fn patch(&self, namespace: &str, kind: &str, name: &str, patch: &str) {
        self.write(
            Method::PATCH,
            &path(namespace, kind, name),
            MERGE_PATCH,
            patch,
        )
        .unwrap();
    }

    #[track_caller]
    pub fn patch_status(&self, namespace: &str, kind: &str, name: &str, patch: &str) {
        self.patch(namespace, kind, &format!("{name}/status"), patch);
    }

    #[track_caller]
    pub fn delete(&self, namespace: &str, kind: &str, name: &str) {
        self.write(Method::DELETE, &path(namespace, kind, name), JSON, "{}")
            .unwrap();
    }

    /// Creates a namespace. Fails if another test uses the same name.
    #[track_caller]
    pub fn namespace(&self, name: &str) {
        self.create(
            &json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": name } }),
        );
    }

    /// Creates a ServiceAccount.
    #[track_caller]
    pub fn account(&self, namespace: &str, name: &str) {
        let metadata = json!({ "namespace": namespace, "name": name });
        self.create(&json!({ "apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata }));
    }

    /// Requests a token for the API server.
    #[track_caller]
    pub fn token(&self, namespace: &str, account: &str) -> String {
        let path = path(namespace, "serviceaccount", account) + "/token";
        select(
            &self.write(Method::POST, &path, JSON, "{}").unwrap(),
            "status/token",
        )
    }

    /// Waits until API discovery has the kind of the CRD `name`.
    #[track_caller]
    pub fn expect_kind(&self, name: &str, version: &str) {
        let (plural, group) = name.split_once('.').unwrap();
        eventually(name, || {
            match self.get_raw(&format!("/apis/{group}/{version}"))? {
                kinds if kinds.contains(&format!("{plural:?}")) => Ok(()),
                kinds => Err(kinds),
            }
        });
    }
}

/// Returns the values at the paths in `fields`. Both paths and values are separated by spaces. In
/// an array, a path segment is an index, `*` or a filter: `status/conditions/type=Ready/reason`.
pub fn select(object: &Value, fields: &str) -> String {
    let values = fields.split(' ').flat_map(|path| {
        path.split('/').fold(vec![object], |found, segment| {
            found
                .into_iter()
                .flat_map(|value| children(value, segment))
                .collect()
        })
    });
    let texts = values.map(|value| {
        value
            .as_str()
            .map_or_else(|| value.to_string(), str::to_owned)
    });
    texts.collect::<Vec<_>>().join(" ")
}

fn children<'a>(value: &'a Value, segment: &str) -> Vec<&'a Value> {
    let items = value.as_array().into_iter().flatten();
    match segment.split_once('=') {
        Some((key, expected)) => items.filter(|item| select(item, key) == expected).collect(),
        None if segment == "*" => items.collect(),
        None => Vec::from_iter(value.pointer(&format!("/{segment}"))),
    }
}

fn path(namespace: &str, kind: &str, name: &str) -> String {
    let api_version = match kind {
        "configmap" | "event" | "namespace" | "node" | "pod" | "secret" | "service"
        | "serviceaccount" => "v1",
        "authorizationpolicy" => "security.istio.io/v1",
        "clusterrolebinding" | "rolebinding" => "rbac.authorization.k8s.io/v1",
        "clustertrustbundle" | "podcertificaterequest" => "certificates.k8s.io/v1",
        "deployment" => "apps/v1",
        "endpointslice" => "discovery.k8s.io/v1",
        "gateway" | "gatewayclass" | "httproute" | "listenerset" => "gateway.networking.k8s.io/v1",
        "ingress" | "ingressclass" | "networkpolicy" => "networking.k8s.io/v1",
        "job" => "batch/v1",
        "lease" => "coordination.k8s.io/v1",
        "validatingwebhookconfiguration" => "admissionregistration.k8s.io/v1",
        _ => panic!("unknown kind {kind}: add its API version here"),
    };
    format!("{}/{name}", collection(api_version, namespace, kind))
}

fn collection_of(object: &Value) -> String {
    let namespace = object["metadata"]["namespace"]
        .as_str()
        .unwrap_or("default");
    collection(
        &select(object, "apiVersion"),
        namespace,
        &select(object, "kind").to_lowercase(),
    )
}

/// Returns the API path of a collection. An empty `namespace` selects all namespaces.
fn collection(api_version: &str, namespace: &str, kind: &str) -> String {
    const CLUSTER_SCOPED: &[&str] = &[
        "clusterrole",
        "clusterrolebinding",
        "clustertrustbundle",
        "customresourcedefinition",
        "gatewayclass",
        "ingressclass",
        "namespace",
        "node",
        "subjectaccessreview",
        "tokenreview",
        "validatingwebhookconfiguration",
    ];
    let root = if api_version == "v1" { "api" } else { "apis" };
    let plural = ApiResource::from_gvk(&GroupVersionKind::gvk("", "", kind)).plural;
    if namespace.is_empty() || CLUSTER_SCOPED.contains(&kind) {
        format!("/{root}/{api_version}/{plural}")
    } else {
        format!("/{root}/{api_version}/namespaces/{namespace}/{plural}")
    }
}

//! Has the API server validate the manifest mistakes that `tests/it/properties/slips.rs` tests the
//! gateway with. With `PORTCULLIS_RECORD=1`, the test records the server's verdicts instead of
//! checking them.

#[path = "../support/slips.rs"]
mod setups;

use std::cell::RefCell;
use std::collections::HashSet;
use std::process::Command;
use std::{env, fs};

use http::Method;
use kube::core::{ApiResource, GroupVersionKind};
use portcullis_kube::{Api, ApiError, connect};
use portcullis_testing::eventually;
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};

use self::setups::{SETUPS, fill, verdicts};
use super::control_plane::ControlPlane;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

#[test]
#[ignore = "requires a control plane and Go: cargo xtask test cluster"]
fn recorded_verdicts_match_the_api_server() {
    let plane = ControlPlane::start_private();
    let resources: Vec<_> = SETUPS
        .iter()
        .map(|setup| resource(&setup.manifest()))
        .map(|kind| format!("{}.{}", kind.plural, kind.group))
        .collect();
    create_crds(
        &plane,
        "e2e/gatewayapi/crds.sh",
        &["experimental"],
        &resources,
    );
    create_crds(&plane, "e2e/mesh/crds.sh", &[], &resources);
    let judge = Judge::new(&plane);

    for setup in SETUPS.iter() {
        for document in setup.context.iter().chain([&setup.manifest()]) {
            let refusal = eventually("the kind is served", || judge.refusal(document, document));
            assert_eq!(refusal, None, "{}:\n{document}", setup.name);
        }
    }

    let record = verdicts::render(|setup, slip| {
        let refusal = judge.refusal(&setup.manifest(), &slip.manifest);
        refusal.expect(&slip.manifest).is_some()
    });
    if env::var_os("PORTCULLIS_RECORD").is_some() {
        fs::write(verdicts::path(), &record).unwrap();
    }

    let recorded = fs::read_to_string(verdicts::path()).unwrap();
    let remedy = format!("run `{}`", verdicts::HOW_TO_RECORD);
    for (number, (now, before)) in (1..).zip(record.lines().zip(recorded.lines())) {
        assert_eq!(now, before, "verdicts.txt:{number} is outdated: {remedy}");
    }
    assert_eq!(record.len(), recorded.len(), "{remedy}");
}

/// Creates the CRDs from the output of `script` that have one of these names.
pub fn create_crds(plane: &ControlPlane, script: &str, arguments: &[&str], names: &[String]) {
    let output = Command::new(format!("{ROOT}/{script}"))
        .args(arguments)
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );

    let kinds: Vec<_> = names
        .iter()
        .map(|name| format!("\n  name: {name}\n"))
        .collect();
    let crds = String::from_utf8(output.stdout).unwrap();
    let crds: Vec<_> = crds
        .split("\n---\n")
        .filter(|crd| kinds.iter().any(|kind| crd.contains(kind)))
        .collect();
    plane.kubectl_with(
        &["create", "--validate=false", "-f", "-"],
        &crds.join("\n---\n"),
    );
}

/// Returns a stand-in for a value that a running gateway would supply. The API server refuses
/// loopback addresses in an EndpointSlice, although a folder allows them.
fn sample(name: &str) -> String {
    match name {
        "N" => "1",
        "IP" | "LOCALHOST" => "10.0.0.1",
        "CA" | "CERTIFICATE" | "KEY" => "-----BEGIN DATA-----\nMIIB\nAQAB\n-----END DATA-----",
        "USERS" => "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=",
        "JWKS" => r#"{"keys":[]}"#,
        port if port.ends_with("PORT") => "40000",
        other => panic!("no value for ${other}"),
    }
    .into()
}

fn parse(template: &str) -> Option<Value> {
    serde_saphyr::from_str(&fill(template, sample)).ok()
}

fn resource(correct: &str) -> ApiResource {
    let object = parse(correct).expect(correct);
    let api_version = object["apiVersion"].as_str().unwrap();
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let kind = object["kind"].as_str().unwrap();
    ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind))
}

fn namespace(template: &str) -> Option<String> {
    Some(parse(template)?["metadata"]["namespace"].as_str()?.into())
}

struct Judge {
    api: Api,
    runtime: Runtime,
    namespaces: RefCell<HashSet<String>>,
}

impl Judge {
    fn new(plane: &ControlPlane) -> Self {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        let kubeconfig = plane.kubeconfig();
        Self {
            api: runtime.block_on(connect(Some(&kubeconfig))).unwrap(),
            runtime,
            namespaces: RefCell::default(),
        }
    }

    /// Sends `varied` to the collection for the `correct` manifest's kind, and returns the reason
    /// why it is invalid. Returns an error if the response says nothing about validity.
    fn refusal(&self, correct: &str, varied: &str) -> Result<Option<String>, String> {
        let kind = resource(correct);
        let root = if kind.group.is_empty() { "api" } else { "apis" };
        let mut path = format!("/{root}/{}", kind.api_version);

        // Another namespace is a valid choice, if a namespace can have that name.
        if let Some(intended) = namespace(correct) {
            let name = namespace(varied).unwrap_or(intended);
            if let Some(refusal) = self.create_namespace(&name)? {
                return Ok(Some(refusal));
            }
            path = format!("{path}/namespaces/{name}");
        }

        let path = format!("{path}/{}?dryRun=All&fieldValidation=Strict", kind.plural);
        self.post(&path, fill(varied, sample))
    }

    fn create_namespace(&self, name: &str) -> Result<Option<String>, String> {
        if self.namespaces.borrow().contains(name) {
            return Ok(None);
        }

        let object = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
        let refusal = self.post("/api/v1/namespaces", object.to_string())?;
        if refusal.is_none() {
            self.namespaces.borrow_mut().insert(name.into());
        }
        Ok(refusal)
    }

    fn post(&self, path: &str, text: String) -> Result<Option<String>, String> {
        let request = self
            .api
            .write(Method::POST, path, "application/yaml", text.into());
        match self.runtime.block_on(request) {
            // The server detects a name conflict only after it has validated the object.
            Ok(_) | Err(ApiError::Refused { code: 409, .. }) => Ok(None),
            Err(ApiError::Refused {
                code: 400 | 422,
                message,
                ..
            }) => Ok(Some(message)),
            Err(other) => Err(format!("{path}: {other}")),
        }
    }
}

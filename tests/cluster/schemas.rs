//! Compares the gateway's tables of fields and versions with a real API server's schemas.

use std::collections::BTreeSet;

use portcullis_store::objects::{Kind, known_fields};
use portcullis_testing::eventually;
use serde_json::Value;

use super::control_plane::ControlPlane;
use super::slips::create_crds;

#[test]
#[ignore = "requires a control plane and Go: cargo xtask test cluster"]
fn tables_cover_every_api_server_field_and_version() {
    let plane = ControlPlane::start_private();
    // This API server has ClusterTrustBundles only behind a feature gate.
    let kinds: Vec<_> = Kind::with_api()
        .filter(|kind| *kind != Kind::ClusterTrustBundle)
        .collect();
    let resources: Vec<_> = kinds.iter().map(|kind| resource(*kind)).collect();
    create_crds(
        &plane,
        "e2e/gatewayapi/crds.sh",
        &["experimental"],
        &resources,
    );
    create_crds(&plane, "e2e/mesh/crds.sh", &[], &resources);

    let mut differences = Vec::new();
    for kind in &kinds {
        differences.extend(compare_fields(&plane, *kind));
    }

    let crds: Value = serde_json::from_str(&plane.kubectl(&["get", "crds", "-o=json"])).unwrap();
    for crd in crds["items"].as_array().unwrap() {
        let spec = &crd["spec"];
        let kind = kinds
            .iter()
            .find(|kind| spec["names"]["kind"] == kind.as_str())
            .unwrap();
        for version in spec["versions"].as_array().unwrap() {
            let [group, name] = [&spec["group"], &version["name"]].map(|it| it.as_str().unwrap());
            if version["served"] == true && !kind.is_read_in(&format!("{group}/{name}")) {
                differences.push(format!("{kind} is not read in {name}"));
            }
        }
    }
    assert!(differences.is_empty(), "{differences:#?}");
}

/// Returns the resource name, such as `httproutes.gateway.networking.k8s.io`.
fn resource(kind: Kind) -> String {
    let group = kind.api_versions()[0].split('/').next().unwrap();
    format!("{}.{group}", kind.plural())
}

/// Returns the fields that the server has and the table lacks, and the sections that only the table
/// has.
fn compare_fields(plane: &ControlPlane, kind: Kind) -> Vec<String> {
    let version = kind.api_versions()[0];
    let root = if version.contains('/') { "apis" } else { "api" };
    let url = format!("/openapi/v3/{root}/{version}");
    let (schemas, name) = eventually("the schema is published", || {
        let document = plane.try_kubectl(&["get", "--raw", &url], "").ok()?;
        let schemas =
            serde_json::from_str::<Value>(&document).ok()?["components"]["schemas"].take();
        let suffix = format!(".{kind}");
        let name = schemas
            .as_object()?
            .keys()
            .find(|name| name.ends_with(&suffix))?
            .clone();
        Some((schemas, name))
    });

    let mut differences = Vec::new();
    for (path, known) in known_fields(kind) {
        let mut schema = &schemas[&name];
        for key in path.split('.').filter(|key| !key.is_empty()) {
            schema = mapping(&schemas, &schema["properties"][key]);
        }

        let Some(properties) = schema["properties"].as_object() else {
            // The gateway uses the HTTPRoute fields for a GRPCRoute's rules and filters.
            if kind != Kind::GrpcRoute {
                differences.push(format!("{kind}: the server has no {path}"));
            }
            continue;
        };
        let known: BTreeSet<_> = known.into_iter().collect();
        for field in properties
            .keys()
            .filter(|field| !known.contains(field.as_str()))
        {
            differences.push(format!("{kind}: the table of {path:?} lacks {field}"));
        }
    }
    differences
}

/// Follows references and lists to the schema of a mapping.
fn mapping<'a>(schemas: &'a Value, mut schema: &'a Value) -> &'a Value {
    loop {
        schema = if let Some(reference) = schema["$ref"].as_str() {
            &schemas[reference.rsplit('/').next().unwrap()]
        } else if schema["allOf"].is_array() {
            &schema["allOf"][0]
        } else if schema["items"].is_object() {
            &schema["items"]
        } else {
            return schema;
        };
    }
}

//! Opens the folders that sites serve, as the gateway would.

use std::path::{Path, PathBuf};

use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, ObjectRef, Reason};
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::{ObjectName, site_name};
use portcullis_proxy::files::folder::{FolderFault, PublicFolder};
use portcullis_snapshot::backends::clusters::Endpoint;

use crate::examine::OfflineGateway;

/// Returns the problem of each folder. `own` has the paths of the gateway's configuration and state.
pub fn problems(examined: &OfflineGateway, own: &[PathBuf]) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    for cluster in examined.compiled.snapshot.clusters.0.values() {
        let Some(Endpoint::Folder(path)) = cluster.endpoints.first().map(|it| &**it) else {
            continue;
        };
        let Err(fault) = PublicFolder::open(Path::new(&**path), own) else {
            continue;
        };

        // Like a Service without endpoints, the folder may be missing only here, or only until a build.
        let message = format!("The folder {path} {fault}.");
        let finding = match fault {
            FolderFault::Overlaps(_) | FolderFault::NotAFolder => {
                Finding::error(Reason::FolderUnusable, message)
            }
            _ => Finding::warning(Reason::FolderUnusable, message),
        };

        let service = &cluster.key.service;
        let (object, field) = match service.site() {
            Some(key) => {
                let site = ObjectName::new(service.namespace.clone(), site_name(key));
                (ObjectRef::new(Kind::Ingress, &site), "files")
            }
            None => (ObjectRef::new(Kind::Service, service), "spec.externalName"),
        };
        let diagnostic = finding.with_effect(Effect::UNAVAILABLE).at(object, field);
        found.push(examined.origins.locate(diagnostic));
    }
    found
}

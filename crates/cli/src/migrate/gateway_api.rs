//! `portcullis migrate --to gateway-api`: prints Gateway API objects that serve the same requests
//! as the Ingresses.
//!
//! The input is the compiled snapshot, in which conflicts, aliases, default backends and canaries
//! are resolved. A host is converted completely or not at all: without one of its paths, a shorter
//! path could expose the requests.

mod backend_tls;
mod documents;
mod existing;
mod hosts;
mod requests;
mod rules;
mod self_check;
mod shared_hosts;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::process::ExitCode;

use clap::{Args, ValueEnum};
use documents::{ConvertedObjects, RouteOrigins};
use hosts::Converter;
use portcullis_base::diagnostics::{Diagnostic, Reason, Severity};
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::{ObjectName, is_label, is_subdomain};
use portcullis_compile::is_served;
use requests::ServedExamples;

use super::compatibility::CompatibilityChecker;
use super::controller::NginxController;
use super::examples::losses;
use super::served::sorted_hosts;
use super::verdict::Compatibility;
use crate::examine::OfflineGateway;
use crate::output::EscapedText;

#[derive(Debug, Args)]
pub(super) struct ConvertArgs {
    /// Print equivalent objects for another API instead of the report
    #[arg(long, value_enum, value_name = "API", conflicts_with = "output")]
    pub to: Option<TargetApi>,
    /// With --to: the Gateway to create
    #[arg(long, value_name = "NAMESPACE/NAME", default_value = "portcullis/portcullis", value_parser = object_name, requires = "to")]
    gateway: ObjectName,
    /// With --to: the Gateway's GatewayClass
    #[arg(
        long,
        value_name = "NAME",
        default_value = "portcullis",
        requires = "to"
    )]
    gateway_class: String,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum TargetApi {
    GatewayApi,
}

fn object_name(text: &str) -> Result<ObjectName, &'static str> {
    let parts = text
        .split_once('/')
        .filter(|(namespace, name)| is_label(namespace) && is_subdomain(name));
    parts
        .map(|(namespace, name)| ObjectName::new(namespace, name))
        .ok_or("expected NAMESPACE/NAME")
}

impl ConvertArgs {
    /// Converts each host, prints the objects to standard output, and then verifies them. Problems
    /// go to standard error.
    pub fn run(
        self,
        examined: OfflineGateway,
        controller: &NginxController,
        unread: &[Diagnostic],
        reads_cluster: bool,
    ) -> anyhow::Result<ExitCode> {
        // An unreadable file or Ingress may contain paths of any host, so no host could be
        // converted completely. An error without an object is about a whole file. Objects of other
        // kinds contain no paths.
        if let Some(unread) = unread.iter().find(|error| {
            error
                .object
                .as_ref()
                .is_none_or(|object| object.kind == Kind::Ingress)
        }) {
            anyhow::bail!("{unread}");
        }

        // A site file is a short form of Ingresses for a single machine. The objects generated from
        // it have names that no API server accepts.
        if let Some(site) = examined.store.routes().find_map(|set| set.name().site()) {
            anyhow::bail!(
                "site {site} is no Ingress: convert the output of portcullis expand FILE instead"
            );
        }

        let snapshot = &examined.compiled.snapshot;
        let hosts = sorted_hosts(snapshot);
        let class = &snapshot.settings.ingress_class;
        anyhow::ensure!(
            !hosts.is_empty(),
            "no Ingress of class {class} found: check the paths and --ingress-class"
        );

        existing::check_gateway(&examined, &self.gateway, &self.gateway_class)?;

        // These are the Ingresses that the migration report refuses. The output cannot serve them
        // either.
        let refusals = refusals(&examined, controller)?;
        let converter = Converter::new(&examined, &refusals);
        let mut documents = ConvertedObjects::new(&examined, self.gateway, &self.gateway_class);
        let mut code = ExitCode::SUCCESS;
        let mut converted_hosts = HashMap::new();
        let mut origins = RouteOrigins::new();
        for host in hosts {
            let converted = match converter.convert(host) {
                Ok(converted) => converted,
                Err(reason) => {
                    errln!("error: host {} is not converted: {reason}", host.pattern);
                    code = ExitCode::FAILURE;
                    continue;
                }
            };
            for warning in &converted.warnings {
                errln!("warning: host {}: {warning}", host.pattern);
            }

            // Manifests often lack their Secrets, so only a cluster proves that one does not exist.
            let missing = converted.missing_secret(&examined.store);
            if reads_cluster && let Some(secret) = missing {
                errln!(
                    "error: host {} would lose HTTPS: create Secret {secret}, or remove its name \
                     from spec.tls",
                    host.pattern
                );
                code = ExitCode::FAILURE;
            }
            converted_hosts.insert(&host.pattern, missing.is_some());
            origins.extend(documents.add(&host.pattern, converted)?);
        }
        warn_about_skipped(&examined);
        if snapshot.settings.is_nginx() {
            errln!(
                "warning: routes do not follow X-Accel-Redirect, and pass it to the client: if a \
                 backend sends that header, keep its Ingress"
            );
        }

        let yaml = documents.into_yaml()?;
        EscapedText::document(&yaml).print()?;

        // A host that is not converted has its own error, which the refusals would repeat.
        if code == ExitCode::SUCCESS && !refusals.is_empty() {
            for (ingress, reason) in &refusals {
                errln!("error: Ingress {ingress} is refused: {reason}");
            }
            code = ExitCode::FAILURE;
        }

        let errors = examined
            .diagnostics
            .iter()
            .filter(|found| found.severity == Severity::Error);
        let mut input_errors: BTreeSet<_> = errors.map(|error| error.reason).collect();
        // An error that the input already has is no fault of the conversion. A Secret that an
        // Ingress does not list for any of its hosts causes no error there, but does on a listener,
        // so its reason is added.
        if converted_hosts.values().any(|lacks_secret| *lacks_secret) {
            input_errors.insert(Reason::SecretNotFound);
        }
        let examples = ServedExamples::new(&examined, controller, &converted_hosts);

        // The output is compiled in place of the Ingresses, and must handle the example requests in
        // the same way.
        let (output, mut problems) =
            self_check::compile_output(examined, &yaml, &self.gateway_class);
        self_check::downgrade_inherited_errors(&mut problems, &input_errors);
        self_check::print(&problems);
        if problems
            .iter()
            .any(|found| found.severity == Severity::Error)
        {
            code = ExitCode::FAILURE;
        }

        if let Some(example) = examples.dropped_redirect(&output) {
            errln!(
                "warning: paths without a rule, such as {}, get 404 instead of a redirect to HTTPS",
                example.url()
            );
        }
        for change in examples.changes(&output, &origins) {
            errln!("error: in the output: {change}: correct its routes, or keep its Ingresses");
            code = ExitCode::FAILURE;
        }
        Ok(code)
    }
}

fn warn_about_skipped(examined: &OfflineGateway) {
    let store = &examined.store;
    let settings = &examined.compiled.snapshot.settings;
    let skipped = store
        .routes()
        .filter(|set| !is_served(store, settings, set));
    if let Some(name) = skipped.map(|set| set.name()).min() {
        errln!(
            "warning: Ingresses without the class {}, such as {name}, are not converted",
            settings.ingress_class
        );
    }
}

/// Returns the first reason for each Ingress that the migration report refuses, keyed by
/// `namespace/name`. The output cannot serve what the gateway already refuses as an Ingress.
fn refusals(
    examined: &OfflineGateway,
    controller: &NginxController,
) -> anyhow::Result<BTreeMap<String, String>> {
    let mut refusals = BTreeMap::new();
    if !examined.compiled.snapshot.settings.is_nginx() {
        return Ok(refusals);
    }

    let losses = losses::find(examined, controller)?;
    let (mut reports, _) = CompatibilityChecker::new(examined, controller, &[]).check_all(losses);
    reports.retain(|report| report.compatibility == Compatibility::Refused);
    for report in &reports {
        if let Some(row) = report.differences.first() {
            refusals.insert(report.name(), row.line());
        }
    }
    Ok(refusals)
}

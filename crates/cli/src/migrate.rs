//! `portcullis migrate PATH…`: reports what changes for each Ingress when Portcullis replaces
//! ingress-nginx.
//!
//! Annotations are read by the same code as in the gateway. `differences` lists behavior that
//! differs by design.
//!
//! `installation` derives the gateway's settings from the ingress-nginx installation and compiles
//! the input. `compatibility` then assesses each Ingress, and `report` prints the result. `chart`
//! writes the values for the new release, and `steps` lists the commands of the move.

mod causes;
mod chart;
mod compare;
mod compatibility;
mod controller;
mod deployed;
mod differences;
mod discovery;
mod examples;
mod fail_closed;
mod gateway_api;
mod input;
mod installation;
mod network_policies;
mod policies;
mod release;
mod report;
mod same_in_nginx;
mod scalars;
mod scope;
mod served;
mod services;
mod settings;
mod steps;
mod tls;
mod unread;
mod verdict;
mod workload;

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use chart::{ChartValues, LoadBalancer};
use clap::{Args, Subcommand, ValueEnum};
use compatibility::CompatibilityChecker;
use input::MigrationInput;
use installation::Installation;
use network_policies::PolicyProblem;
use portcullis_base::diagnostics::{Diagnostic, Reason};
use portcullis_daemon::runtime;
use release::Tools;
use report::{Invocation, MigrationReport, relevant_differences};
use steps::{Move, Step};
use tokio::task::LocalSet;

use self::differences::GENERAL;
use super::examine::OfflineGateway;
use super::manifests::ManifestPaths;
use super::output::{EscapedText, colors, exit_code};

/// Report what would change for your Ingresses if you moved from ingress-nginx
///
/// Exits with 1 if an Ingress or a setting is refused, if a NetworkPolicy must change, if a backend
/// handshake fails, or if part of the input can't be read. With --to, exits with 1 if a host is not
/// converted, or if the conversion causes an error or changes the response to a request.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct MigrateArgs {
    #[command(subcommand)]
    command: Option<MigrateCommand>,
    /// Files or folders containing Ingresses, the objects they refer to, and the ingress-nginx
    /// Deployment; use - for standard input
    #[arg(
        required_unless_present = "cluster",
        conflicts_with = "cluster",
        value_name = "PATH"
    )]
    paths: Vec<PathBuf>,
    /// Read the objects from kubectl's current cluster, without changing anything
    #[arg(long)]
    cluster: bool,
    /// Kubeconfig file for --cluster
    #[arg(long, value_name = "FILE", requires = "cluster")]
    kubeconfig: Option<PathBuf>,
    /// Values file for the ingress-nginx chart
    #[arg(long, value_name = "FILE")]
    values: Option<PathBuf>,
    /// Create a values file that installs Portcullis alongside ingress-nginx, and print the
    /// commands that move the traffic
    #[arg(long, value_name = "FILE")]
    write_values: Option<PathBuf>,
    /// Give Portcullis a load balancer like that of ingress-nginx, instead of keeping the old one
    #[arg(long)]
    new_load_balancer: bool,
    /// IngressClass that ingress-nginx serves [default: read from its Deployment, or nginx]
    #[arg(long, value_name = "NAME")]
    ingress_class: Option<String>,
    /// Controller name in that IngressClass [default: read from the ingress-nginx Deployment, or
    /// k8s.io/ingress-nginx]
    #[arg(long, value_name = "NAME")]
    controller_class: Option<String>,
    /// Output format
    #[arg(long, value_enum, default_value_t = MigrateFormat::Text)]
    output: MigrateFormat,
    #[command(flatten)]
    tls: tls::TlsArgs,
    #[command(flatten)]
    convert: gateway_api::ConvertArgs,
}

#[derive(Debug, Subcommand)]
enum MigrateCommand {
    Compare(compare::CompareArgs),
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum MigrateFormat {
    Text,
    Markdown,
    Json,
}

impl MigrateArgs {
    /// Prints the report to standard output.
    ///
    /// # Errors
    /// The cluster or the values cannot be read, or the output cannot be written.
    pub fn run(self) -> anyhow::Result<ExitCode> {
        if let Some(MigrateCommand::Compare(args)) = self.command {
            return args.run();
        }

        let runtime = runtime::current_thread()?;
        let (installation, examined) = LocalSet::new().block_on(&runtime, self.read())?;
        let (values, left_out) = ChartValues::for_portcullis(&installation, self.load_balancer())?;
        if let Some(file) = &self.write_values {
            let values = values.to_yaml()?;
            let written =
                File::create_new(file).and_then(|mut file| file.write_all(values.as_bytes()));
            written.with_context(|| format!("cannot create {}", file.display()))?;
        }

        // These diagnostics are about something that looks like an access restriction but has no
        // effect.
        let unenforced: Vec<_> = examined
            .diagnostics
            .iter()
            .filter(|diagnostic| is_unenforced(diagnostic))
            .cloned()
            .collect();
        let unread = unread::unread(&examined, self.values.as_deref());

        // A conversion prints manifests instead of the report, so the warnings go to standard
        // error.
        if self.convert.to.is_some() {
            for diagnostic in &unenforced {
                errln!("warning: {diagnostic}");
            }
            return self
                .convert
                .run(examined, &installation.controller, &unread, self.cluster);
        }

        let controller = &installation.controller;
        let mut differences = installation.differences.clone();
        differences.extend(left_out);
        differences.extend(installation.exposures(&examined));
        differences.extend(settings::object_problems(&examined));
        differences.extend(settings::forwarding_differences(
            &examined.compiled.snapshot.settings,
        ));
        differences.extend(tls::check_cipher_groups(controller));
        let peers = runtime.block_on(self.tls.run(&examined.compiled.snapshot))?;
        let losses = examples::losses::find(&examined, controller)?;
        let (ingresses, skipped) =
            CompatibilityChecker::new(&examined, controller, &differences).check_all(losses);
        let causes = causes::count(&ingresses);
        let report = MigrationReport {
            relevant: relevant_differences(&examined, controller, &ingresses),
            causes,
            ingresses,
            skipped,
            settings: differences,
            general: GENERAL,
            unread,
            unenforced,
            peers,
            network_policies: self.policy_problems(&installation, &values),
            steps: self.steps(&installation, &examined),
        };

        let text = match self.output {
            MigrateFormat::Text => report.to_text(&self.invocation(&installation), colors()),
            MigrateFormat::Markdown => EscapedText::document(&report.to_markdown()),
            MigrateFormat::Json => EscapedText::json(&report)?,
        };
        text.print()?;
        Ok(exit_code(!report.is_failure()))
    }

    fn load_balancer(&self) -> LoadBalancer {
        if self.new_load_balancer {
            LoadBalancer::New
        } else {
            LoadBalancer::Keep
        }
    }

    fn tools(&self) -> Tools<'_> {
        Tools {
            kubeconfig: self.kubeconfig.as_deref(),
        }
    }

    fn policy_problems(
        &self,
        installation: &Installation,
        values: &ChartValues,
    ) -> Vec<PolicyProblem> {
        let Some(deployed) = &installation.deployed else {
            return Vec::new();
        };
        let release = &installation.release;
        let labels = values.pod_labels(release);
        deployed
            .network_policies
            .problems(&labels, release, self.tools())
    }

    /// Returns no steps unless values are written, and the input shows how traffic arrives.
    fn steps(&self, installation: &Installation, examined: &OfflineGateway) -> Vec<Step> {
        let (Some(values_file), Some(deployed)) = (&self.write_values, &installation.deployed)
        else {
            return Vec::new();
        };
        if !deployed.has_traffic() {
            return Vec::new();
        }

        let host = served::example_host(&examined.compiled.snapshot);
        let planned = Move {
            installation,
            deployed,
            load_balancer: self.load_balancer(),
            values_file,
            host: host.as_deref().unwrap_or("HOST"),
            tools: self.tools(),
        };
        planned.steps()
    }

    fn invocation<'a>(&'a self, installation: &'a Installation) -> Invocation<'a> {
        let arguments = std::env::args_os().skip(1);
        Invocation {
            arguments: arguments
                .map(|word| word.to_string_lossy().into())
                .collect(),
            reads_cluster: self.cluster,
            written_values: self.write_values.as_deref(),
            has_values: installation.has_values,
            release: &installation.release.name,
        }
    }

    async fn read(&self) -> anyhow::Result<(Installation, OfflineGateway)> {
        let values = self.values.as_deref().map(ChartValues::read).transpose()?;
        let input = if self.cluster {
            MigrationInput::Cluster(portcullis_kube::connect(self.kubeconfig.as_deref()).await?)
        } else {
            MigrationInput::Folders(ManifestPaths::open(self.paths.clone())?)
        };
        let class = self.ingress_class.clone();
        let controller = self.controller_class.clone();
        let mut installation = Installation::read(&input, values, class, controller).await?;

        // A conversion can also be for a gateway that has never replaced ingress-nginx.
        if self.convert.to.is_some() && !installation.is_known() {
            let settings = &mut installation.settings;
            settings.ingress_nginx_behavior = Some(settings.controller_class.contains("nginx"));
        }

        let policies = match &input {
            MigrationInput::Cluster(api) => policies::in_cluster(api).await,
            MigrationInput::Folders(_) => Vec::new(),
        };
        let mut examined = installation.examine(input).await?;
        if self.controller_class.is_some() {
            installation::check_controller_class(&examined)?;
        }
        examined.diagnostics.extend(policies);
        Ok((installation, examined))
    }
}

/// Returns whether the diagnostic is about something that looks like a restriction, but has no
/// effect.
fn is_unenforced(diagnostic: &Diagnostic) -> bool {
    matches!(
        diagnostic.reason,
        Reason::MisplacedAnnotation
            | Reason::EmptyAnnotation
            | Reason::GuardOutranked
            | Reason::UnenforcedGuard
            | Reason::UnenforcedPolicy
    )
}

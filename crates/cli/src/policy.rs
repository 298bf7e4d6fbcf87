//! `portcullis policy`: compiles, evaluates and explains mTLS policies from files, using the
//! gateway's own code.
//!
//! Results go to standard output, diagnostics to standard error. Exit codes: 0 for success, even if
//! a connection is denied; 1 for an error in the input; 2 for wrong usage.

mod denials;
mod evaluate;
mod explain;
mod input;
mod origin;
mod workload;
pub(crate) mod ztunnel_log;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use portcullis_base::diagnostics::{Diagnostic, Severity};
use portcullis_compile::mesh::policies::{CompiledPolicies, MeshSettings, compile_policies};
use portcullis_snapshot::mesh::policies::STATIC_STRICT;
use portcullis_store::objects::{ObjectName, policy_document};
use serde_json::{Value, json};

use self::input::{PodHandling, PolicyDocuments};
use self::workload::WorkloadArgs;
use super::output::{EscapedText, OutputFormat, exit_code, printable_yaml, wrong_usage};

/// Compile, evaluate and explain mTLS policies.
#[derive(Args, Debug)]
pub struct PolicyArgs {
    #[command(subcommand)]
    command: PolicyCommand,

    /// Output format.
    #[arg(long, global = true, value_enum, default_value_t = OutputFormat::Text)]
    output: OutputFormat,
}

#[derive(Subcommand, Debug)]
enum PolicyCommand {
    /// Convert PeerAuthentications and AuthorizationPolicies to Authorization documents.
    Compile(CompileArgs),
    /// Evaluate connections and print the policy and reason behind each decision.
    Evaluate(evaluate::EvaluateArgs),
    /// Explain which connections a workload accepts, and which object decides that.
    Explain(PolicyExplainArgs),
}

#[derive(Args, Debug)]
struct PolicyInput {
    /// YAML or JSON file, a directory of such files, or '-' for standard input. Default: standard
    /// input.
    #[arg(short = 'f', long = "file", value_name = "PATH")]
    files: Vec<PathBuf>,

    /// Root namespace, whose policies apply to the whole mesh.
    #[arg(long, value_name = "NAME", default_value = "istio-system")]
    root_namespace: String,

    /// Mesh trust domain; `cluster.local` in a principal also refers to it.
    #[arg(long, value_name = "NAME", default_value = "cluster.local")]
    trust_domain: String,

    /// Trust domain alias; can be repeated.
    #[arg(long = "trust-domain-alias", value_name = "NAME")]
    trust_domain_aliases: Vec<String>,
}

#[derive(Args, Debug)]
struct CompileArgs {
    #[command(flatten)]
    input: PolicyInput,

    #[command(flatten)]
    workload: WorkloadArgs,

    /// Also print the static STRICT policy, which is always the same.
    #[arg(long)]
    with_static: bool,
}

#[derive(Args, Debug)]
struct PolicyExplainArgs {
    #[command(flatten)]
    input: PolicyInput,

    #[command(flatten)]
    workload: WorkloadArgs,
}

impl PolicyArgs {
    /// Runs the command.
    ///
    /// # Errors
    /// A file cannot be read, or the output cannot be written.
    pub fn run(self) -> anyhow::Result<ExitCode> {
        match self.command {
            PolicyCommand::Compile(args) => compile(args, self.output),
            PolicyCommand::Evaluate(args) => evaluate::run(args, self.output),
            PolicyCommand::Explain(args) => explain(args, self.output),
        }
    }
}

fn compile(args: CompileArgs, output: OutputFormat) -> anyhow::Result<ExitCode> {
    match &args.workload.workload {
        Some(workload) => print_keys(&args, workload, output),
        None if args.workload.has_labels() => Ok(wrong_usage("--labels requires --workload")),
        None => print_documents(&args, output),
    }
}

/// `policy compile`: prints the valid policies as compiled documents, and reports the others.
fn print_documents(args: &CompileArgs, output: OutputFormat) -> anyhow::Result<ExitCode> {
    let documents = args.input.read("")?;
    let policies = documents.compile(&args.input.mesh());

    // The static STRICT policy is the same for any input, so it is printed only on request. An
    // invalid policy is compiled to a deny-all stand-in, which is reported instead.
    let printed = policies.authorizations().values().filter(|policy| {
        (args.with_static || *policy.name.name != *STATIC_STRICT)
            && !policies.is_refused(&policy.name)
    });
    let printed = printed.map(|policy| &**policy);

    match output {
        OutputFormat::Text => {
            let mut yaml = Vec::new();
            for policy in printed {
                yaml.push(printable_yaml(
                    policy_document::to_yaml([policy])?,
                    &policy_document::to_value(policy),
                )?);
            }
            print(&EscapedText::document(&yaml.join("---\n")))?;
        }
        OutputFormat::Json => {
            let printed: Vec<_> = printed.map(policy_document::to_value).collect();
            print_json(json!({ "policies": printed }), &documents, &policies)?;
        }
    }

    if !documents.authorizations.is_empty() {
        errln!("info: Authorization documents are already compiled and are not printed");
    }
    Ok(report(&documents, &policies))
}

/// `policy compile --workload`: prints the names of the compiled policies that the workload
/// references.
fn print_keys(
    args: &CompileArgs,
    workload: &ObjectName,
    output: OutputFormat,
) -> anyhow::Result<ExitCode> {
    let documents = args.input.read(args.workload.default_namespace())?;
    let policies = documents.compile(&args.input.mesh());
    let keys = policies.keys(&workload.namespace, args.workload.labels());
    let keys: Vec<_> = keys.iter().map(ToString::to_string).collect();
    match output {
        OutputFormat::Text => print(&keys.iter().collect())?,
        OutputFormat::Json => print_json(json!({ "keys": keys }), &documents, &policies)?,
    }
    Ok(report(&documents, &policies))
}

fn explain(args: PolicyExplainArgs, output: OutputFormat) -> anyhow::Result<ExitCode> {
    let documents = args.input.read(args.workload.default_namespace())?;
    let mesh = args.input.mesh();
    let policies = documents.compile(&mesh);
    let workload = match args.workload.select(&documents, &mesh) {
        Ok(workload) => workload,
        Err(ambiguous) => return Ok(wrong_usage(&ambiguous)),
    };

    let applicable = workload.policies(&documents, &policies);
    match output {
        OutputFormat::Text => print(&explain::explain(&policies, &workload, &applicable))?,
        OutputFormat::Json => print_json(
            explain::to_json(&policies, &workload, &applicable),
            &documents,
            &policies,
        )?,
    }
    Ok(report(&documents, &policies))
}

impl PolicyInput {
    fn read(&self, default_namespace: &str) -> anyhow::Result<PolicyDocuments> {
        input::read(&self.files, default_namespace, PodHandling::Ignore)
    }

    fn is_stdin(&self) -> bool {
        self.files.is_empty() || self.files.iter().any(|path| path.as_os_str() == "-")
    }

    fn mesh(&self) -> MeshSettings {
        MeshSettings {
            root_namespace: self.root_namespace.clone(),
            trust_domain: self.trust_domain.clone(),
            trust_domain_aliases: self.trust_domain_aliases.clone(),
        }
    }
}

impl PolicyDocuments {
    fn compile(&self, mesh: &MeshSettings) -> CompiledPolicies {
        compile_policies(
            mesh,
            &self.peer_authentications,
            &self.authorization_policies,
        )
    }
}

fn diagnostics(documents: &PolicyDocuments, policies: &CompiledPolicies) -> Vec<Diagnostic> {
    let from_compiler = policies
        .diagnostics
        .iter()
        .map(|diagnostic| documents.with_file(diagnostic));
    documents
        .diagnostics
        .iter()
        .cloned()
        .chain(from_compiler)
        .collect()
}

/// Prints the JSON object `result`, with the diagnostics added.
fn print_json(
    mut result: Value,
    documents: &PolicyDocuments,
    policies: &CompiledPolicies,
) -> anyhow::Result<()> {
    result["diagnostics"] = serde_json::to_value(diagnostics(documents, policies))?;
    print(&EscapedText::json(&result)?)
}

/// Prints all diagnostics. The exit code is 1 if there is an error.
fn report(documents: &PolicyDocuments, policies: &CompiledPolicies) -> ExitCode {
    let all = diagnostics(documents, policies);
    for diagnostic in &all {
        print_diagnostic(diagnostic);
    }
    exit_code(
        all.iter()
            .all(|diagnostic| diagnostic.severity != Severity::Error),
    )
}

fn print_diagnostic(diagnostic: &Diagnostic) {
    let severity = match diagnostic.severity {
        Severity::Error => "error",
        Severity::Warning => "warning",
        Severity::Info => "info",
    };
    errln!("{severity}: {diagnostic}");
}

/// Prints to standard output. Returns an error if the reader exits early.
fn print(text: &EscapedText) -> anyhow::Result<()> {
    Ok(text.print_completely()?)
}

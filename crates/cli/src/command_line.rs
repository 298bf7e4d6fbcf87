//! Parses the command line and runs its command.

mod groups;
#[cfg(test)]
mod reference;

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use portcullis_telemetry::version;

use super::arguments::{arguments, is_plugin};
use super::output::{WRONG_USAGE, print_error, wrong_usage};
use super::{
    ca, certs, changes, check, diff, expand, explain, generation, grants, handshakes, hosts,
    manual, migrate, mistakes, own_container, policy, problems, proxy, restart, serve, status,
    tickets, trust,
};
use crate::demo_command as demo;

/// A TLS ingress gateway with dynamic certificates
#[derive(Parser)]
#[command(
    name = "portcullis",
    version = version::full(),
    bin_name = "portcullis",
    after_help = "Examples:
  portcullis proxy app.localhost 3000    Add HTTPS to your server on port 3000
  portcullis serve site --local-ca       Serve the manifests in ./site"
)]
struct Cli {
    #[command(subcommand)]
    command: CliCommand,
}

#[derive(Subcommand)]
enum CliCommand {
    Proxy(proxy::ProxyArgs),
    Trust(trust::TrustArgs),
    Serve(Box<serve::Serve>),
    #[command(hide = true)]
    Generation(Box<generation::GenerationArgs>),
    Demo(demo::Demo),
    Check(check::Check),
    Diff(diff::DiffArgs),
    Expand(expand::ExpandArgs),
    Migrate(Box<migrate::MigrateArgs>),
    /// Compile, evaluate and explain mTLS policies
    Policy(policy::PolicyArgs),
    /// Run and inspect the workload CA
    Ca(ca::CaArgs),
    Certs(certs::CertsArgs),
    Hosts(hosts::HostsArgs),
    Problems(problems::ProblemsArgs),
    Changes(changes::ChangesArgs),
    Handshakes(handshakes::HandshakesArgs),
    Explain(explain::ExplainRequestArgs),
    Status(status::StatusArgs),
    Grants(grants::GrantsArgs),
    Restart(restart::RestartArgs),
    Tickets(tickets::TicketsArgs),
    Completions(manual::CompletionsArgs),
    Man(manual::ManArgs),
}

/// Hides the values of environment variables in the help, which would print them without escaping.
fn hide_env_values(command: clap::Command) -> clap::Command {
    let hide = |arg: clap::Arg| {
        if arg.get_env().is_some() {
            arg.hide_env_values(true)
        } else {
            arg
        }
    };
    command.mut_args(hide).mut_subcommands(hide_env_values)
}

/// Parses the arguments. An `Err` is the exit code: the help, version or advice has already been
/// printed.
fn parse() -> Result<CliCommand, ExitCode> {
    let arguments = arguments();
    if let Some(advice) = super::arguments::misuse_of_plugin(&arguments) {
        return Err(wrong_usage(advice));
    }

    let mut definition = own_container::with_defaults(hide_env_values(Cli::command()), &arguments);
    definition = groups::with_grouped_help(definition);
    if is_plugin(&arguments) {
        definition = definition.bin_name("kubectl portcullis");
    }
    let matches = definition.try_get_matches_from_mut(&arguments);
    let error = match matches.and_then(|mut matches| Cli::from_arg_matches_mut(&mut matches)) {
        Ok(cli) => return Ok(cli.command),
        Err(error) => error,
    };

    if let Some(advice) = mistakes::single_dash(&definition, &arguments) {
        return Err(wrong_usage(advice));
    }
    if !error.use_stderr() {
        // This is the help or the version. The reader may exit early, so a write error is ignored.
        let _ = error.print();
        return Err(ExitCode::SUCCESS);
    }
    mistakes::describe(error).print_to_stderr();
    Err(ExitCode::from(WRONG_USAGE))
}

/// Runs one command and prints its error. This is the program's entry point.
pub fn run() -> ExitCode {
    // This comes first, because it does not split huge pages that the heap already has.
    portcullis_net::memory::disable_huge_pages();
    portcullis_net::memory::reuse_large_allocations();

    // The command still runs after a failure, because most of its work does not depend on this.
    if let Err(error) = portcullis_net::secure_execution::undo_side_effects() {
        print_error(&anyhow::Error::new(error).context(
            "cannot use the binary's file capability, so TMPDIR is ignored: mount /proc, and allow \
             the capset and prctl system calls",
        ));
    }

    let command = match parse() {
        Ok(command) => command,
        Err(code) => return code,
    };
    // `serve` only runs the supervisor, which starts the gateway as a child process and does not
    // use TLS. Skipping the provider saves its memory.
    if !matches!(command, CliCommand::Serve(_)) {
        portcullis_certs::crypto::install_provider();
    }

    let result = match command {
        CliCommand::Proxy(args) => args.run(),
        CliCommand::Trust(args) => args.run(),
        CliCommand::Serve(args) => args.run(),
        CliCommand::Generation(args) => args.run(),
        CliCommand::Demo(args) => args.run(),
        CliCommand::Check(args) => args.run(),
        CliCommand::Diff(args) => args.run(),
        CliCommand::Expand(args) => args.run(),
        CliCommand::Migrate(args) => args.run(),
        CliCommand::Policy(args) => args.run(),
        CliCommand::Ca(args) => args.run(),
        CliCommand::Certs(args) => args.run(),
        CliCommand::Handshakes(args) => args.run(),
        CliCommand::Hosts(args) => args.run(),
        CliCommand::Problems(args) => args.run(),
        CliCommand::Changes(args) => args.run(),
        CliCommand::Explain(args) => args.run(),
        CliCommand::Status(args) => args.run(),
        CliCommand::Grants(args) => args.run(),
        CliCommand::Restart(args) => args.run(),
        CliCommand::Tickets(args) => args.run(),
        CliCommand::Completions(args) => args.run(&Cli::command()),
        CliCommand::Man(args) => args.run(Cli::command()),
    };
    result.unwrap_or_else(|error| {
        print_error(&error);
        ExitCode::FAILURE
    })
}

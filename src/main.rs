//! The `portcullis` command.

use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use portcullis::cli::arguments::arguments;
use portcullis::cli::{
    ca, certs, check, demo, diff, explain, generation, hosts, manual, migrate, policy, problems, proxy,
    restart, serve, status, tickets, trust,
};
use portcullis_base::causes::with_causes;

#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// A TLS ingress gateway with dynamic certificates
#[derive(Parser)]
#[command(version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Proxy(proxy::ProxyArgs),
    Trust(trust::TrustArgs),
    Serve(Box<serve::Serve>),
    // Older supervisors start this program with the old name.
    #[command(hide = true, alias = "worker")]
    Generation(Box<generation::GenerationArgs>),
    Demo(demo::Demo),
    Check(check::Check),
    Diff(diff::DiffArgs),
    Migrate(Box<migrate::MigrateArgs>),
    /// Compile, evaluate and explain mTLS policies
    Policy(policy::PolicyArgs),
    /// Run and inspect the workload CA
    Ca(ca::CaArgs),
    Certs(certs::CertsArgs),
    Hosts(hosts::HostsArgs),
    Problems(problems::ProblemsArgs),
    Explain(explain::ExplainArgs),
    Status(status::StatusArgs),
    Restart(restart::RestartArgs),
    Tickets(tickets::TicketsArgs),
    Completions(manual::CompletionsArgs),
    Man(manual::ManArgs),
}

fn main() -> ExitCode {
    let command = Cli::parse_from(arguments()).command;
    // The supervisor does not use TLS, and saves the memory.
    if !matches!(command, Command::Serve(_)) {
        portcullis_certs::crypto::install_provider();
    }
    let result = match command {
        Command::Proxy(args) => args.run(),
        Command::Trust(args) => args.run(),
        Command::Serve(args) => args.run(),
        Command::Generation(args) => args.run(),
        Command::Demo(args) => args.run(),
        Command::Check(args) => args.run(),
        Command::Diff(args) => args.run(),
        Command::Migrate(args) => args.run(),
        Command::Policy(args) => args.run(),
        Command::Ca(args) => args.run(),
        Command::Certs(args) => args.run(),
        Command::Hosts(args) => args.run(),
        Command::Problems(args) => args.run(),
        Command::Explain(args) => args.run(),
        Command::Status(args) => args.run(),
        Command::Restart(args) => args.run(),
        Command::Tickets(args) => args.run(),
        Command::Completions(args) => args.run(&Cli::command()),
        Command::Man(args) => args.run(Cli::command()),
    };
    result.unwrap_or_else(|error| {
        eprintln!("error: {}", with_causes(&error));
        ExitCode::FAILURE
    })
}

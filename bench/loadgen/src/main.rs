//! Load generator, backend and certificate generator. The harness passes the command as one JSON argument.

mod backend;
mod browser;
mod certificates;
mod client;
mod credentials;
mod head;
mod load;
mod payload;
mod schedule;
mod tally;

use std::process::ExitCode;

use anyhow::{Context, Result};

#[derive(serde::Deserialize)]
#[serde(rename_all = "lowercase")]
enum Command {
    Certificates(certificates::Options),
    Backend(backend::Options),
    Load(load::Options),
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let Err(error) = run().await else {
        return ExitCode::SUCCESS;
    };
    eprintln!("{error:#}");
    ExitCode::FAILURE
}

async fn run() -> Result<()> {
    let command = std::env::args()
        .nth(1)
        .context("expected a command in JSON; use cargo xtask bench compare")?;
    match serde_json::from_str(&command)? {
        Command::Certificates(options) => certificates::generate(&options),
        Command::Backend(options) => backend::run(options).await,
        Command::Load(options) => {
            tokio::task::LocalSet::new()
                .run_until(load::run(options))
                .await
        }
    }
}

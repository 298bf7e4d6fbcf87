//! Prints a report of a running gateway once, or whenever it changes.

use std::io;
use std::thread::sleep;
use std::time::Duration;

use clap::Args;
use serde_json::Value;

use super::admin::{AdminArgs, AdminError, Output};
use super::output::Text;

const INTERVAL: Duration = Duration::from_secs(2);

#[derive(Args, Clone, Debug)]
pub struct WatchArgs {
    #[command(flatten)]
    pub admin: AdminArgs,
    /// Print again after each change, until interrupted; JSON has one line each time
    #[arg(short, long)]
    pub watch: bool,
}

impl WatchArgs {
    /// Returns the last answer. After the first one, a watch continues while the gateway does not respond.
    pub(super) fn print(&self, path: &str, table: impl Fn(&Value) -> Text) -> Result<Value, AdminError> {
        let mut answer = self.admin.get(path)?;
        if !self.watch {
            self.admin.print(&answer, table)?;
            return Ok(answer);
        }
        let mut shown = Text::default();
        loop {
            let text = match self.admin.output {
                Output::Json => Text::json_line(&answer)?,
                Output::Table => {
                    let mut text = table(&answer).on_cleared_screen();
                    text.line("");
                    text
                }
            };
            if text != shown {
                match text.print_completely() {
                    Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(answer),
                    written => written?,
                }
                shown = text;
            }
            answer = loop {
                sleep(INTERVAL);
                match self.admin.get(path) {
                    Ok(answer) => break answer,
                    Err(error) if !shown.is_empty() => errln!("error: {error}"),
                    Err(_) => {}
                }
                shown = Text::default();
            };
        }
    }
}

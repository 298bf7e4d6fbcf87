//! The `portcullis` command.

use std::process::ExitCode;

#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    portcullis::telemetry::version::set_commit(env!("BUILD_COMMIT"));
    portcullis::cli::command_line::run()
}

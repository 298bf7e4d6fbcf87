//! The `portcullis` command.

use std::process::ExitCode;

#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    // This call is here because `.ci/link-static` recompiles only this file for a static link.
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    portcullis_net::name_services::use_only_built_in();

    portcullis_telemetry::version::set_commit(env!("BUILD_COMMIT"));
    portcullis_cli::command_line::run()
}

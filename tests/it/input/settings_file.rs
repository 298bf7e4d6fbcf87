//! A settings file that becomes empty, as after `render > settings.yaml` has failed.

use portcullis_testing::backend::Backend;
use portcullis_testing::eventually;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::launcher::portcullis;

fn status(gateway: &Gateway) -> u16 {
    gateway.client().get("a.example", "/").status
}

fn wait_for_problem(gateway: &Gateway) {
    eventually("the problem", || {
        let problems = gateway.api("problems").to_string();
        problems.contains("the file is empty: restore its contents, or write {}")
    });
}

#[test]
fn emptied_file_keeps_settings_across_restarts_and_crashes() {
    let backend = Backend::echo();
    let gateway = Gateway::with(&backend, &["whitelist-source-range: 192.0.2.0/24"]);
    assert_eq!(status(&gateway), 403);

    gateway.folder.write("settings.yaml", "");
    wait_for_problem(&gateway);
    assert_eq!(status(&gateway), 403);

    gateway.crash();
    wait_for_problem(&gateway);
    assert_eq!(status(&gateway), 403);

    gateway.hang_up();
    gateway.until("the restart to fail", |status| {
        let error = status["last_restart_error"].as_str();
        error.is_some_and(|error| error.contains("the file is empty"))
    });
    assert_eq!(status(&gateway), 403);

    gateway.folder.write("settings.yaml", "{}");
    eventually("the allowlist to end", || status(&gateway) == 200);
}

#[test]
fn a_gateway_starts_and_restarts_with_an_empty_file() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    gateway.folder.write("settings.yaml", "");

    let gateway = gateway.stop_and_start();
    gateway.restart();
    assert_eq!(status(&gateway), 200);
    assert!(gateway.api("status")["settings"]["error"].is_null());
}

#[test]
fn a_start_refuses_a_file_that_was_emptied() {
    let state = tempfile::tempdir().unwrap();
    let state = state.path().to_str().unwrap();
    let mut gateway = Setup::new()
        .variable("PORTCULLIS_STATE_DIR", state)
        .setting("whitelist-source-range: 192.0.2.0/24")
        .start();
    gateway.terminate();
    gateway.wait();

    gateway.folder.write("settings.yaml", "");
    let output = portcullis()
        .args(["serve", "--state-dir", state, "--settings"])
        .args([gateway.path("settings.yaml"), gateway.path("manifests")])
        .output()
        .unwrap();
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && log.contains("the file is empty"),
        "{log}"
    );
}

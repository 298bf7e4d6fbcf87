//! What the commands say about a gateway that cannot reach its API server.

use std::net::TcpStream;

use portcullis_testing::backend::refusing_address;
use portcullis_testing::eventually;
use serde_json::json;

use crate::cli::explain::run_against;
use crate::fixtures::gateway::Setup;

#[test]
fn commands_fail_and_say_once_why_the_gateway_is_starting() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("kubeconfig");
    let kubeconfig = json!({
        "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c"}}],
        "clusters": [{"name": "c", "cluster": {"server": format!("http://{}", refusing_address())}}],
        "users": [{"name": "c", "user": {}}],
    });
    std::fs::write(&file, kubeconfig.to_string()).unwrap();
    let gateway = Setup::new()
        .setting("source: kubernetes")
        .setting(&format!("kubeconfig: {}", file.display()))
        .spawn();
    eventually("the failed watches", || {
        TcpStream::connect(gateway.admin).is_ok()
            && gateway.admin("/readyz").contains(" resources (")
    });
    let reason = gateway.admin("/readyz");
    assert_eq!(reason.matches("cannot be reached").count(), 1, "{reason}");

    for command in [
        &["hosts"][..],
        &["hosts", "--routes"],
        &["explain", "a.example"],
    ] {
        let (code, output, error) = run_against(&gateway, command);
        assert_eq!((code, output.as_str()), (1, ""), "{command:?}");
        assert!(
            error.starts_with("error: the gateway is starting: waiting for")
                && error.contains("the API server cannot be reached"),
            "{error}"
        );
    }
}

//! Checks of the container image that do not require building it (see `e2e/image/run.sh`): copied
//! files, consistency with the manifests and the chart, and the capability for low ports.

use std::fs;
use std::path::Path;

use portcullis_net::listen::bind;
use portcullis_net::secure_execution::undo_side_effects;
use rustix::thread::{CapabilitySet, capabilities, set_capabilities};
use serde_json::Value;

use crate::fixtures::network::Network;

fn text(file: &str) -> String {
    fs::read_to_string(file).unwrap_or_else(|error| panic!("{file}: {error}"))
}

fn yaml(file: &str) -> Value {
    serde_saphyr::from_str(&text(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
}

/// Returns the arguments of each single-line `instruction`.
fn instructions<'a>(containerfile: &'a str, instruction: &str) -> Vec<&'a str> {
    containerfile
        .lines()
        .filter_map(|line| line.strip_prefix(instruction)?.strip_prefix(' '))
        .collect()
}

/// Returns the arguments of the only `instruction` in the last stage.
fn image_instruction<'a>(containerfile: &'a str, instruction: &str) -> &'a str {
    let (_, stage) = containerfile.rsplit_once("\nFROM ").expect("stages");
    match instructions(stage, instruction)[..] {
        [arguments] => arguments,
        ref others => panic!("{instruction}: {others:?}"),
    }
}

#[test]
fn copied_files_exist() {
    let file = text("Containerfile");
    let mut copied = 0;
    for arguments in instructions(&file, "COPY")
        .into_iter()
        .filter(|all| !all.starts_with("--from="))
    {
        let (sources, _) = arguments.rsplit_once(' ').expect("a destination");
        for source in sources.split(' ') {
            assert!(Path::new(source).exists(), "{source}");
            copied += 1;
        }
    }
    assert!(copied >= 3, "{copied}");
}

#[test]
fn the_image_matches_the_manifests() {
    let file = text("Containerfile");
    let deployment = yaml("config/kubernetes/deployment.yaml");
    let pod = &deployment["spec"]["template"]["spec"];
    let values = yaml("config/helm/portcullis/values.yaml");
    let chart = &values["controller"];

    let user = |context: &Value| format!("{}:{}", context["runAsUser"], context["runAsGroup"]);
    assert_eq!(
        image_instruction(&file, "USER"),
        user(&pod["securityContext"])
    );
    assert_eq!(image_instruction(&file, "USER"), user(&chart["image"]));

    let exposed: Vec<_> = image_instruction(&file, "EXPOSE").split(' ').collect();
    let ports = pod["containers"][0]["ports"].as_array().unwrap().iter();
    assert_eq!(
        exposed,
        ports
            .map(|port| port["containerPort"].to_string())
            .collect::<Vec<_>>()
    );
    let ports = [
        &chart["containerPort"]["http"],
        &chart["containerPort"]["https"],
        &chart["metrics"]["port"],
    ];
    assert_eq!(exposed, ports.map(Value::to_string));

    // Container arguments start with a subcommand, so the entry point must be the executable.
    assert_eq!(
        image_instruction(&file, "ENTRYPOINT"),
        r#"["/usr/bin/portcullis"]"#
    );
    assert!(
        image_instruction(&file, "ENV")
            .split(' ')
            .any(|variable| variable == "PATH=/usr/bin")
    );
    for file in [
        "config/kubernetes/deployment.yaml",
        "config/kubernetes/optional/session-tickets.yaml",
        "config/helm/portcullis/templates/controller.yaml",
        "config/helm/portcullis/templates/session-tickets.yaml",
    ] {
        let text = text(file);
        assert!(text.contains("args:"), "{file}");
        assert!(!text.contains("command:"), "{file}");
    }
}

/// The image is built before each release, which shows that this compiler version is sufficient.
#[test]
fn the_image_is_built_with_the_oldest_supported_compiler() {
    let oldest = env!("CARGO_PKG_RUST_VERSION");
    assert_eq!(
        instructions(&text("Containerfile"), "ARG")[0],
        format!("RUST={oldest}")
    );

    for readme in ["README.md", "crates/certs/README.md"] {
        assert!(
            text(readme).contains(&format!("Rust {oldest} or later")),
            "{readme}"
        );
    }
}

/// Container runtimes give non-root users permitted capabilities, but no effective ones.
#[test]
#[ignore = "requires root and iproute2: cargo xtask test it"]
fn binds_low_ports_with_a_permitted_capability() {
    let right = CapabilitySet::NET_BIND_SERVICE;
    let network = Network::new(&["gateway"]);
    network.on("gateway", || {
        let mut sets = capabilities(None).unwrap();
        assert!(sets.permitted.contains(right), "needs root");
        sets.effective.remove(right);
        set_capabilities(None, sets).unwrap();
        undo_side_effects().unwrap();
        assert_eq!(bind(([127, 0, 0, 1], 443).into(), 2).unwrap().len(), 2);

        sets.permitted.remove(right);
        set_capabilities(None, sets).unwrap();
        undo_side_effects().unwrap();
        let refused = bind(([127, 0, 0, 1], 80).into(), 1).unwrap_err();
        assert_eq!(refused.kind(), std::io::ErrorKind::PermissionDenied);
    });
}

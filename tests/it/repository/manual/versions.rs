//! The table of compatible versions matches the versions that the tests pin.

use std::fs;

use super::markdown::Page;

/// Each entry has a table row, the file with its version, and the text before that version.
const PINS: [(&str, &str, &str); 19] = [
    (
        "Kubernetes",
        "e2e/tools/controlplane/build.sh",
        "kubernetes=",
    ),
    (
        "Kubernetes",
        "e2e/tools/controlplane/go.mod",
        "k8s.io/kubernetes v",
    ),
    ("Kubernetes node", "e2e/tools/node/build.sh", "kubernetes="),
    (
        "Gateway API",
        "e2e/gatewayapi/go.mod",
        "sigs.k8s.io/gateway-api v",
    ),
    ("Helm", "e2e/tools/helm/go.mod", "helm.sh/helm/v4 v"),
    ("Helm", ".ci/run", "kubernetes-helm="),
    (
        "Pebble",
        "e2e/tools/pebble/go.mod",
        "letsencrypt/pebble/v2 v",
    ),
    ("Lexicon", "e2e/tools/lexicon/build.sh", "dns-lexicon~="),
    ("Vault", "e2e/tools/vault/build.sh", "vault="),
    (
        "oauth2-proxy",
        "e2e/tools/oauth2-proxy/build.sh",
        "version=v",
    ),
    ("oauth2-proxy", ".ci/run", "oauth2-proxy="),
    (
        "oidc-provider",
        "tests/page/package.json",
        "\"oidc-provider\": \"",
    ),
    ("h2spec", "e2e/tools/h2spec/go.mod", "summerwind/h2spec v"),
    (
        "gRPC-Go",
        "tests/clients/go/go.mod",
        "google.golang.org/grpc v",
    ),
    ("quic-go", "tests/clients/go/go.mod", "quic-go/quic-go v"),
    (
        "aioquic",
        "tests/clients/python/requirements.txt",
        "aioquic==",
    ),
    ("Node.js", "tests/page/package.json", "\"node\": "),
    ("Java", "tests/clients/lint.sh", "javac --release "),
    ("go-spiffe", "tests/clients/go/go.mod", "go-spiffe/v2 v"),
];

fn numbers(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter: char| !letter.is_ascii_digit() && letter != '.')
        .filter(|part| !part.is_empty())
}

fn pinned(program: &str) -> Vec<String> {
    let version = |file, before| {
        let text = fs::read_to_string(file).unwrap();
        numbers(text.split_once(before).expect(file).1)
            .next()
            .unwrap()
            .to_owned()
    };
    PINS.iter()
        .filter(|pin| pin.0 == program)
        .map(|(_, file, before)| version(*file, *before))
        .collect()
}

#[test]
fn the_versions_in_ci_are_the_pinned_ones() {
    let page = Page::read("docs/compatibility.md");
    let rows = page
        .text
        .lines()
        .map(|line| line.split('|').map(str::trim).collect::<Vec<_>>());
    let in_ci: Vec<_> = rows.filter(|cells| cells.get(3) == Some(&"yes")).collect();
    for cells in &in_ci {
        assert_eq!(
            numbers(cells[2]).collect::<Vec<_>>(),
            pinned(cells[1]),
            "{}",
            cells[1]
        );
    }
    for (program, ..) in PINS {
        assert!(
            in_ci.iter().any(|cells| cells[1] == program),
            "no row for {program}"
        );
    }
}

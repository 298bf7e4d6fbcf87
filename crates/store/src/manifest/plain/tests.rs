use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;

use super::super::compare_parsers;
use super::{MAX_COMPARED, parse};

const MANIFESTS: &[&str] = &[
    "---
# A comment.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: { name: app, annotations: {}, labels: {\"a b\": 'c: #d'} }
spec:
  tls: [{hosts: [app.example.com, '*.example.com'], secretName: app}]

  rules:
  - host: app.example.com # Another.
    http:
      paths:
        - path: /api/v1
          backend:
            service: {name: web, port: {number: 80}}
        - {path: /, pathType: Prefix}
  -   host: \"\"
status:
",
    "kind: Secret\ndata:\n  tls.crt: LS0tLS1CRUdJTi+/==\n  url: https://a.test:8443/b\nimmutable: true",
    "endpoints:\n- addresses:\n  - 192.0.2.1\n  - \"2001:db8::1\"\n  ready: false\n  zone: null\nports: [0, 443, []]\n",
];

const SCALARS: &[&str] = &[
    "a",
    "b",
    "web",
    "/",
    "y",
    "N",
    "No",
    "oN",
    "TRUE",
    "true",
    "null",
    "Null",
    "~",
    "nan",
    "Inf",
    ".inf",
    "e5",
    "0",
    "00",
    "017",
    "0x1f",
    "0o7",
    "1",
    "-1",
    "+1",
    "1_000",
    "1.5",
    "1e3",
    "1:30",
    "1.2.3",
    "0.0.0",
    "1..",
    "2024-01-01",
    "9223372036854775807",
    "9223372036854775808",
    "a:b",
    "a::",
    "a b",
    "<<",
    "'<<'",
    "''",
    "\"\"",
    "'null'",
    "\"1\"",
    "'true'",
    "'a''b'",
    "\"a\\n\"",
    "' a '",
];

const SYNTAX: &[&str] = &[
    " ", "  ", "\n", "\n ", "\n  ", "\n    ", ":", ": ", ":\n", "- ", "-", "\n- ", ",", ", ", "[",
    "]", "{", "}", "#", " #", "'", "\"", "&a ", "*a", "!", "|", "? ", "\t", "\n---\n", "",
];

#[test]
fn ordinary_manifests_are_accepted() {
    for text in MANIFESTS {
        assert!(parse(text).is_some(), "{text}");
        compare_parsers(text);
    }
}

#[test]
fn scalar_types_match_the_full_parser() {
    for scalar in SCALARS {
        for form in [
            "a: @",
            "@: a",
            "a: [@]",
            "a: [@, b]",
            "a: {@: @}",
            "a:\n- @",
            "a:\n- @: @",
            "a: {b: @}",
        ] {
            compare_parsers(&format!(
                "padding: a-text-that-makes-room-for-values\n{}",
                form.replace('@', scalar)
            ));
        }
    }
}

#[test]
fn documents_near_a_limit_are_declined() {
    let padding = format!("padding: {}\n", "x".repeat(1000));
    for text in [
        format!("a: [{}x]", "x,".repeat(100)),
        format!("{padding}a: {}{}", "[".repeat(30), "]".repeat(30)),
        (0..30)
            .map(|depth| format!("{}key:\n", " ".repeat(depth)))
            .collect(),
        format!("{}: a", "k".repeat(1025)),
        padding.repeat(2),
    ] {
        assert!(parse(&text).is_none(), "{text}");
    }
}

#[test]
fn mappings_of_any_size_are_accepted_unless_a_key_is_repeated() {
    for size in [1, MAX_COMPARED - 1, MAX_COMPARED, MAX_COMPARED + 1, 1_000] {
        let entries: Vec<_> = (0..size)
            .map(|number| format!("host{number}.example.com: 3000"))
            .collect();

        for (start, separator, end) in [("sites:\n  ", "\n  ", "\n"), ("sites: {", ", ", "}")] {
            let entries = entries.join(separator);
            let distinct = format!("{start}{entries}{end}");
            assert!(parse(&distinct).is_some(), "{distinct}");
            compare_parsers(&distinct);

            let repeated = format!("{start}{entries}{separator}'host0.example.com': 4000{end}");
            assert!(parse(&repeated).is_none(), "{repeated}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 20_000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn edited_manifests_are_parsed_alike(
        text in select(MANIFESTS),
        edits in vec((any::<Index>(), 0..4_usize, prop_oneof![select(SYNTAX), select(SCALARS)]), 1..4),
    ) {
        let mut text = text.to_owned();
        for (at, removed, inserted) in edits {
            let at = at.index(text.len());
            text.replace_range(at..text.len().min(at + removed), inserted);
        }
        compare_parsers(&text);
    }
}

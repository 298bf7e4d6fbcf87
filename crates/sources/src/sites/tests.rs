mod inheritance;

use std::hash::RandomState;
use std::path::Path;

use portcullis_store::manifest::documents;
use proptest::prelude::*;
use serde_json::json;

use super::entries::SiteEntry;
use super::inheritance::resolve;
use super::*;
use crate::directory::content::decode_manifest;

fn read_entries(entries: &str) -> Vec<SiteEntry> {
    let text = format!("kind: Sites\nsites:\n{entries}");
    let document = documents(&text).next().unwrap();
    let entries = entries::read(&document).expect(&text);
    assert!(entries.mistakes.is_empty(), "{text}");
    entries.list
}

/// Returns the sites of several files by their keys, and the messages of the mistakes.
fn resolved(files: &[&str]) -> (BTreeMap<String, SiteSpec>, Vec<String>) {
    let entries: Vec<_> = files.iter().map(|file| read_entries(file)).collect();
    let files = entries
        .iter()
        .map(|list| (Path::new("sites.yaml"), &list[..]));
    let (mut sites, mut mistakes) = (BTreeMap::new(), Vec::new());
    resolve(&Vec::from_iter(files), |_, result| match result {
        Ok(it) => _ = sites.insert(it.site.location.to_string(), it.site),
        Err(mistake) => mistakes.push(mistake.message),
    });
    (sites, mistakes)
}

fn sites(entries: &str) -> BTreeMap<String, SiteSpec> {
    let (sites, mistakes) = resolved(&[entries]);
    assert_eq!(mistakes, [""; 0]);
    sites
}

fn errors(entries: &str) -> Vec<String> {
    let text = format!("kind: Sites\nsites:\n{entries}");
    let content = decode_manifest(text.as_bytes(), &RandomState::new());
    content
        .diagnostics
        .iter()
        .map(ToString::to_string)
        .collect()
}

#[test]
fn targets_are_ports_authorities_or_urls() {
    for (text, url) in [
        ("3000", "http://localhost:3000"),
        (":65535", "http://localhost:65535"),
        ("[::1]:81", "http://[::1]:81"),
        ("https://API.example/", "https://api.example:443"),
    ] {
        assert_eq!(SiteTarget::parse(text).unwrap().url(), url);
    }
    let invalid = [
        "",
        "0",
        "65536",
        "a.test",
        "a:x",
        "ftp://a",
        "http://a/b",
        "http://u:p@a",
    ];
    for text in invalid {
        assert!(SiteTarget::parse(text).is_err(), "{text}");
    }
}

#[test]
fn external_name_keeps_socket_and_trailing_dot() {
    for (target, expected) in [
        ("unix:/run/a\"b.sock", "unix:/run/a\"b.sock"),
        ("nas.lan.:80", "nas.lan."),
    ] {
        let objects = target::objects(&[SiteTarget::parse(target).unwrap()], "a", BTreeMap::new());
        assert_eq!(json!(objects[0])["spec"]["externalName"], expected);
    }
    let error = SiteTarget::parse("unix:a.sock").err().unwrap();
    assert!(error.contains("must be absolute"), "{error}");
}

#[test]
fn a_host_can_have_a_plain_prefix() {
    let prefix = |text| SiteLocation::parse(text).map(|location| location.prefix);
    for (text, expected) in [
        ("a.test/", ""),
        ("HTTPS://a.test/api/", "/api"),
        ("::1/v1.2/@b", "/v1.2/@b"),
    ] {
        assert_eq!(prefix(text).as_deref(), Ok(expected));
    }
    for path in ["/api/*", "//api", "/a/..", "/a?b", "/$1", "/a%2Fb"] {
        let error = SiteLocation::parse(&format!("a.test{path}")).unwrap_err();
        assert!(
            error.contains("a plain prefix such as a.test/api"),
            "{path}"
        );
    }
}

#[test]
fn path_inherits_target_and_guards_but_not_redirect() {
    let sites = sites(
        "  a.test/api/v1: {allowlist-source-range: [10.0.0.0/8, 192.0.2.1]}
  a.test: {to: 3000, auth-secret: users.htpasswd, from-to-www-redirect: true}
  a.test/api: {to: 4000, strip-prefix: true, proxy-buffering: on}
  a.test/apis: {auth-secret: ''}
  b.a.test: 5000",
    );
    let inner = &sites["a.test/api/v1"];
    assert_eq!((inner.targets[0].port, &*inner.stripped), (4000, "/api"));
    let annotations = inner.annotations.iter();
    let annotations: Vec<_> = annotations
        .map(|(name, text)| format!("{name}: {text}"))
        .collect();
    assert_eq!(
        annotations,
        [
            "allowlist-source-range: 10.0.0.0/8,192.0.2.1",
            "auth-secret: users.htpasswd",
            "auth-type: basic",
            "proxy-buffering: on",
        ]
    );

    assert_eq!(sites["a.test/apis"].targets[0].port, 3000);
    assert!(sites["a.test/apis"].annotations.is_empty());
    assert!(sites["b.a.test"].annotations.is_empty());
}

#[test]
fn path_overrides_inherited_option_by_its_synonym() {
    let sites = sites(
        "  a.test: {to: 1, allowlist-source-range: 10.0.0.0/8, server-alias: [b.test]}
  a.test/admin: {whitelist-source-range: 10.0.0.1}",
    );
    let annotations = &sites["a.test/admin"].annotations;
    assert!(annotations.keys().eq(["whitelist-source-range"]));

    let objects = sites["a.test"].objects(SiteNaming::OfSites);
    assert_eq!(
        json!(objects[0])["spec"]["tls"][0]["hosts"],
        json!(["a.test", "b.test"])
    );
}

#[test]
fn health_check_and_standby_belong_to_the_target() {
    let sites = sites(
        "  a.test: {to: [1, 2], health-check-path: /up, default-backend: 3}
  a.test/same: {limit-rps: 5}
  a.test/other: {to: 4}
  b.test: {to: 1, default-backend: pages}",
    );
    let objects = |key: &str| json!(sites[key].objects(SiteNaming::OfSites));
    let standby = |objects: &serde_json::Value| {
        objects[0]["metadata"]["annotations"]["portcullis.dev/default-backend"].clone()
    };

    let host = objects("a.test");
    let checks = json!({"portcullis.dev/health-check-path": "/up"});
    assert_eq!(host[1]["metadata"]["annotations"], checks);
    assert_eq!(host[4]["metadata"]["name"], standby(&host));
    assert_eq!(host[4]["spec"]["ports"], json!([{"port": 3}]));

    let same = objects("a.test/same");
    assert_eq!(same[1]["metadata"]["name"], standby(&same));
    assert!(sites["a.test/other"].annotations.is_empty());
    assert_eq!(standby(&objects("b.test")), "pages");

    for (entries, expected) in [
        (
            "  a.test: 1\n  a.test/api: {health-check-path: /up}",
            "a.test has the same target: set the option there",
        ),
        (
            "  a.test: {to: 'https://nas.lan', default-backend: 2}",
            "the standby must have the same scheme as the target",
        ),
    ] {
        assert_eq!(resolved(&[entries]).1, [expected]);
    }
}

#[test]
fn a_mistake_names_its_site_option_and_line() {
    let cases = [
        (
            "  a.test:\n    to: 3000\n    strip-prefx: true",
            "site a.test: strip-prefx: line 5: unknown option; did you mean strip-prefix?",
        ),
        (
            "  a.test:\n    to: 3000\n    auth-secret:",
            "site a.test: auth-secret: line 5: expected a value",
        ),
        (
            "  a.test: 3000\n  A.test/: 4000",
            "site a.test: line 4: line 3 has the same site",
        ),
        ("  a.test: 3000\n  a.test: 4000", "line 4: "),
        (
            "  a.test: 3000\n  auth-secret: x",
            "line 4: check the indentation: \"auth-secret\" belongs directly under a site",
        ),
        (
            "  a.test: 3000\nb.test: 4000",
            "line 4: check the indentation: \"b.test\" belongs directly under sites",
        ),
        ("  a.test: 3000\n  b.test: {to: 4000\n  c.test: 1", "line "),
        ("  a.test: 3000\n  b.test:4000", "line 4: "),
        (
            "  a.test: 70000\n  a.test/b: {}",
            "site a.test: to: line 3: expected a port",
        ),
        (
            "  a.test/b: {limit-rps: 1}",
            "site a.test/b: line 3: the site has no target",
        ),
        (
            "  a.test: [one:1, two:2]",
            "site a.test: to: line 3: in a list",
        ),
        (
            "  a.test:8443: 3000",
            "site a.test:8443: line 3: write only the name",
        ),
        (
            "  a.test: {to: 1, auth-secret: .htpasswd}",
            "site a.test: auth-secret: line 3: expected the name",
        ),
        (
            "  a.test: {to: 1, auth-secret: other/users.htpasswd}",
            "site a.test: auth-secret: line 3: expected the name",
        ),
        (
            "  a.test: {to: 1, auth-secret:a.htpasswd}",
            "site a.test: auth-secret:a.htpasswd: line 3: write a colon and a space",
        ),
        (
            "  a.test: 1\n  a.test/b {auth-secret: x}",
            "site a.test/b {auth-secret: line 4: write a plain prefix",
        ),
        ("  a.test: 1\n  a.test/b:2", "line 4: "),
        (
            "  a.test: {to: 1, auth-secret users.htpasswd}",
            "site a.test: auth-secret users.htpasswd: line 3: write a colon and a space",
        ),
        (
            "  a.test:\n    to: 1\n    ingress.kubernetes.io/auth-secret: x",
            "site a.test: ingress.kubernetes.io/auth-secret: line 5: unknown option; did you mean auth-secret?",
        ),
        ("  a.test: 1\n   b.test: 2", "line 4: "),
        ("  a.test: [1 # b.test: 2", "line 3: "),
        ("  a.test: 1\n---\n  b.test: 2", "document at line 4: "),
        (
            "  a.test:\n    to: 1\n  b.test: 2\n  to: 2",
            "line 6: check the indentation",
        ),
        (
            "  a.test: 1\n  b.test:",
            "site b.test: line 4: the site is empty",
        ),
        (
            "  a.test: &app {to: 1}\n  b.test:\n    to: 2\n  <<: {limit-rps: 1}\n  c.test: 3",
            "line 6: check the indentation",
        ),
        (
            "  a.test: &app {to: 1}\n  b.test:\n    to: 2\n    <<: &app",
            "line 6: write * instead of &",
        ),
        (
            "  a.test: &app {to: 1}\n  b.test: app",
            "site b.test: to: line 4: ",
        ),
        (
            "  a.test:\n    to:3000",
            "site a.test: line 3: add a space after the colon",
        ),
        (
            "  a.test: {to: 1, auth-url http://b.test/}",
            "site a.test: auth-url http://b.test/: line 3: write a colon and a space",
        ),
    ];
    let mut wrong = Vec::new();
    for (entries, expected) in cases {
        let errors = errors(entries);
        if !matches!(&errors[..], [only] if only.starts_with(expected)) {
            wrong.push(format!("{entries:?}: {errors:?}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn the_last_entry_can_be_removed_but_not_the_heading() {
    assert_eq!(errors(""), [""; 0]);
    assert!(decode_manifest(b"kind: Sites\n", &RandomState::new()).broken);
}

#[test]
fn an_unknown_option_is_left_to_the_rules_for_annotations() {
    let entries = "  a.test: {to: 1, auth-secrt: x}";
    assert_eq!(errors(entries), [""; 0]);
    assert_eq!(sites(entries)["a.test"].annotations["auth-secrt"], "x");
}

#[test]
fn values_keep_their_written_text() {
    let values = [
        "108712345678901234567",
        "0123456",
        "1.10",
        "yes",
        "No",
        "0x1F",
        "1e3",
        "+1",
        "1_000",
        ".5",
    ];
    for written in values {
        for entries in [
            format!("  a.test: {{to: 1, jwt-audiences: {written}}}"),
            format!("  a.test:\n    to: 1\n    jwt-audiences:\n    - {written} # comment"),
            format!("  b.test: &app {{to: 1, jwt-audiences: {written}}}\n  a.test: {{<<: *app}}"),
        ] {
            assert_eq!(
                sites(&entries)["a.test"].annotations["jwt-audiences"],
                written,
                "{entries}"
            );
        }
    }

    // Only a switch is spelled as its annotation expects.
    let switches = &sites("  a.test: {to: 1, ssl-redirect: no, proxy-buffering: true}")["a.test"];
    assert!(switches.annotations.values().eq(["on", "false"]));
}

#[test]
fn stored_entries_read_as_they_were_written() {
    let written = read_entries(
        "  a.test: {to: [1, 2], jwt-audiences: [0123, 1.10], auth-secret: users.htpasswd}
  a.test/b: {auth-secret: '', strip-prefix: yes, fixed-response-body: \"a\\tb\\n\"}",
    );
    let stored = json!(entries::to_document(&written)).to_string();
    let read = entries::read(&documents(&stored).next().unwrap()).unwrap();

    assert!(read.mistakes.is_empty());
    assert_eq!(read.list.len(), written.len());
    for (read, written) in read.list.iter().zip(&written) {
        assert_eq!(read.location, written.location);
        assert!(read.texts().eq(written.texts()), "{stored}");
    }
}

#[test]
fn an_indented_document_after_the_sites_is_not_their_rest() {
    const SECRET: &str = "  apiVersion: v1\n  kind: Secret\n  metadata: {name: a}\n  stringData:";
    for document in [SECRET, "  sites: {b.test: 2}"] {
        assert_eq!(errors(&format!("  a.test: 1\n---\n{document}")), [""; 0]);
    }

    let damaged = errors(&format!("  a.test: 1\n---\n{SECRET} [\n  private.key: x"));
    assert_eq!(damaged.len(), 1, "{damaged:?}");
    assert!(!damaged[0].contains("private"), "{damaged:?}");
}

#[test]
fn anchors_with_values_and_other_ampersands_are_no_mistake() {
    let entries = "  a.test: &app # shared: &app
    to: &port 1
    allowlist-source-range: &home
    - 10.0.0.0/8
  b.test: {<<: [*app], to: *port, auth-url: 'http://c.test/?a=1&b'}
  c.test: {fixed-response-body: 'Tom, &c, and: &c'}
  d.test:
    fixed-response-body: |
      <p>Closed: &nbsp;
      Cats, &c.
  a.test/e: &nothing {}";
    assert_eq!(errors(entries), [""; 0]);
}

#[test]
fn an_alias_does_not_hide_the_mistake_in_the_yaml() {
    let errors = errors("  a.test: &app {to: 1}\n  b.test: *app\n  c.test: {<<: *app, to: [2}");
    assert!(
        matches!(&errors[..], [only] if only.starts_with("line 5: ")),
        "{errors:?}"
    );
}

#[test]
fn a_key_may_be_repeated_with_the_same_value() {
    assert_eq!(errors("  a.test: 3000\n  a.test: 3000"), [""; 0]);
}

proptest! {
    #[test]
    fn an_accepted_site_gives_valid_manifests(
        host in r#"(\*\.)?[a-zA-Z0-9_.\-"]{0,70}(/[a-z.@~#"]{0,3}){0,2}"#,
        is_stripped: bool,
        target in r#"(https?://|unix:/)?[a-z0-9.@"\[\]]{0,6}:?[0-9]{0,5}"#,
    ) {
        if let (Ok(location), Ok(target)) = (SiteLocation::parse(&host), SiteTarget::parse(&target)) {
            let site = SiteSpec {
                stripped: if is_stripped { location.prefix.clone() } else { String::new() },
                location,
                targets: vec![target],
                shares_service_of: None,
                target_tls: TargetTls::default(),
                annotations: BTreeMap::new(),
            };
            let objects = site.objects(SiteNaming::Valid("-4194304"));
            let text: String = objects.iter().map(|object| format!("---\n{}\n", json!(object))).collect();
            let content = decode_manifest(text.as_bytes(), &RandomState::new());
            prop_assert_eq!((content.objects.len(), content.diagnostics), (2, Vec::new()));
        }
    }

    #[test]
    fn a_document_is_invalid_exactly_if_it_has_an_error(
        entries in r#"([ \t-]{0,4}(a\.test|a\.test/b|to|auth-secret|é|"|)(:|: |)(1|\{|\}|\[1\]|to: 1|&a|\*a|){0,3}\n){0,6}"#,
    ) {
        let text = format!("kind: Sites\nsites:\n{entries}");
        let content = decode_manifest(text.as_bytes(), &RandomState::new());
        prop_assert_eq!(content.broken, !content.diagnostics.is_empty(), "{:?}", content.diagnostics);
    }
}

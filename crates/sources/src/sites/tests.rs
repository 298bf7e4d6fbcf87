
use std::hash::RandomState;

use portcullis_store::manifest::documents;
use proptest::prelude::*;

use super::*;
use crate::directory::content::decode_manifest;

fn sites(entries: &str) -> BTreeMap<String, SiteSpec> {
    let text = format!("kind: Sites\nsites:\n{entries}");
    let sites = documents(&text).flat_map(|document| in_document(&document));
    sites
        .map(|site| (site.location.to_string(), site))
        .collect()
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
        let objects = target::objects(&[SiteTarget::parse(target).unwrap()], "a");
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
fn a_mistake_names_its_site_option_and_line() {
    for (entries, expected) in [
        (
            "  a.test:\n    to: 3000\n    auth-secrt: x",
            "site a.test: auth-secrt: line 5: unknown option; did you mean auth-secret?",
        ),
        (
            "  a.test:\n    to: 3000\n    auth-secret:",
            "site a.test: auth-secret: line 5: expected a value",
        ),
        (
            "  a.test: 3000\n  A.test/: 4000",
            "site a.test: line 4: line 3 has the same site",
        ),
        (
            "  a.test: 3000\n  a.test: 4000",
            "site a.test: line 4: line 3 has the same site",
        ),
        (
            "  a.test: 3000\n  auth-secret: x",
            "site a.test: auth-secret: line 4: check the indentation",
        ),
        (
            "  a.test: 3000\nb.test: 4000",
            "site b.test: line 4: check the indentation",
        ),
        (
            "  a.test: 3000\n  b.test: {to: 4000\n  c.test: 1",
            "site b.test: line 4: ",
        ),
        (
            "  a.test: 3000\n  b.test:4000",
            "site b.test: line 4: expected HOST: TARGET",
        ),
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
            "site a.test: line 3: write only the name",
        ),
        (
            "  a.test: {to: 1, auth-secret: .htpasswd}",
            "site a.test: auth-secret: line 3: expected the name",
        ),
        (
            "  a.test: {to: 1, auth-secret:a.htpasswd}",
            "site a.test: auth-secret: line 3: add a space",
        ),
        (
            "  a.test: 1\n  a.test/b {auth-secret: x}",
            "site a.test/b: line 4: ",
        ),
        (
            "  a.test: 1\n  a.test/b:2",
            "site a.test/b: line 4: expected HOST: TARGET",
        ),
        (
            "  a.test: {to: 1, auth-secret users.htpasswd}",
            "site a.test: auth-secret users.htpasswd: line 3: unknown option; did you mean auth-secret?",
        ),
        (
            "  a.test:\n    to: 1\n    ingress.kubernetes.io/auth-secret: x",
            "site a.test: ingress.kubernetes.io/auth-secret: line 5: unknown option; did you mean auth-secret?",
        ),
        ("  a.test: 1\n   b.test: 2", "line 4: "),
        ("  a.test: [1 # b.test: 2", "site a.test: line 3: "),
        (
            "  a.test: 1\n---\n  b.test: 2",
            "line 4: this ends the document",
        ),
        ("", "line 2: expected sites:"),
        (
            "  a.test:\n    to: 1\n  b.test:\n  to: 2",
            "site b.test: to: line 6: check the indentation",
        ),
        (
            "  a.test: &app {to: 1}\n  b.test:\n    to: 2\n  <<: {limit-rps: 1}\n  c.test: 3",
            "site b.test: <<: line 6: check the indentation",
        ),
        (
            "  a.test: &app {to: 1}\n  b.test:\n    to: 2\n    <<: &app",
            "site b.test: line 6: the anchor has no value",
        ),
        (
            "  a.test: &app {to: 1}\n  b.test: app",
            "site b.test: line 4: write * before \"app\"",
        ),
        (
            "  a.test:\n    to:3000",
            "site a.test: line 4: add a space after the colon",
        ),
        (
            "  a.test: {to: 1, auth-url http://b.test/}",
            "site a.test: auth-url http://b.test/: line 3: unknown option; did you mean auth-url?",
        ),
    ] {
        let errors = errors(entries);
        assert!(
            matches!(&errors[..], [only] if only.starts_with(expected)),
            "{entries}\n{errors:?}"
        );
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
    let [of_file, of_sites @ ..] = &errors[..] else {
        panic!("no errors");
    };
    assert!(of_file.starts_with("line 5: "), "{errors:?}");
    assert_eq!(of_sites.len(), 2, "{errors:?}");
    assert!(of_sites.iter().all(|error| error.contains("uses an alias")));
}

#[test]
fn aliases_of_a_damaged_file_are_copied_up_to_a_limit() {
    let closed = |options: &str| {
        let uses = (0..10_000).map(|number| format!("  s{number}.test: *app\n"));
        let uses: String = uses.collect();
        let text = format!("kind: Sites\nx-app: &app {{{options}}}\nsites:\n  a.test: ]\n{uses}");
        let entries = documents(&text).find_map(|document| entries::read(&document));
        let all = entries.unwrap().list.into_iter();
        all.filter(|entry| entry.options.contains_key("auth-secret"))
            .count()
    };

    let ordinary = format!("to: 1, custom-headers: {}", "a".repeat(350));
    assert_eq!(closed(&ordinary), 0);

    // Four copies fit in the limit. The other aliases may stand for a guard.
    let huge = format!("to: 1, custom-headers: {}", "a".repeat(1_000_000));
    assert_eq!(closed(&huge), 9_996);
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

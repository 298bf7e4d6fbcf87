//! A path never loses a guard of its host by accident.

use super::{resolved, sites};

/// Asserts the annotations of a path for each case: the options of its host, its own, and the result.
/// It must make no difference whether they are in one file.
fn assert_inherits(cases: &[(&str, &str, &[&str])]) {
    for (of_host, of_path, expected) in cases {
        let host = format!("  a.test: {{to: 1, {of_host}}}\n");
        let path = format!("  a.test/b: {{{of_path}}}\n");
        for files in [
            &[&*(host.clone() + &path)][..],
            &[&host, &path],
            &[&path, &host],
        ] {
            let (sites, mistakes) = resolved(files);
            assert_eq!(mistakes, [""; 0], "{files:?}");
            let annotations = sites["a.test/b"].annotations.iter();
            let found = annotations.map(|(name, text)| format!("{name}={}", text.trim()));
            assert_eq!(Vec::from_iter(found), *expected, "{files:?}");
        }
    }
}

#[test]
fn an_empty_value_drops_an_inherited_guard_with_its_options() {
    assert_inherits(&[
        (
            "auth-secret: users",
            "to: 2",
            &["auth-secret=users", "auth-type=basic"],
        ),
        (
            "auth-secret: users, auth-type: basic, auth-realm: Staff",
            "auth-secret: ''",
            &[],
        ),
        (
            "auth-url: 'http://b.test', auth-signin: 'http://b.test/in'",
            "auth-url: ''",
            &[],
        ),
        (
            "jwt-issuer: 'https://b.test', jwt-audiences: api",
            "jwt-issuer: ''",
            &[],
        ),
        (
            "whitelist-source-range: 10.0.0.1",
            "allowlist-source-range: ''",
            &[],
        ),
        (
            "auth-secret: users, allowlist-source-range: 10.0.0.1",
            "auth-secret: ''",
            &["allowlist-source-range=10.0.0.1"],
        ),
    ]);
}

#[test]
fn an_empty_value_with_nothing_to_inherit_is_an_empty_guard() {
    assert_inherits(&[
        ("", "auth-secret: ''", &["auth-secret="]),
        (
            "",
            "allowlist-source-range: ''",
            &["allowlist-source-range="],
        ),
        ("", "proxy-body-size: ''", &[]),
    ]);
}

#[test]
fn a_snippet_inherits_only_refusals() {
    let host = "configuration-snippet: 'add_header A b; allow 10.0.0.1; deny all;'";
    assert_inherits(&[
        (
            host,
            "configuration-snippet: 'add_header C d;'",
            &["configuration-snippet=allow 10.0.0.1;\ndeny all;\n\nadd_header C d;"],
        ),
        (
            host,
            "configuration-snippet: '# allow all;'",
            &["configuration-snippet=allow 10.0.0.1;\ndeny all;\n\n# allow all;"],
        ),
        (
            r#"configuration-snippet: 'rewrite "^/a\.b{2}" /c redirect; rewrite ^ /d break;'"#,
            "configuration-snippet: 'add_header C d;'",
            &["configuration-snippet=rewrite \"^/a\\\\.b{2}\" /c redirect;\n\nadd_header C d;"],
        ),
        (
            host,
            "configuration-snippet: 'allow all;'",
            &["configuration-snippet=allow all;"],
        ),
        (host, "configuration-snippet: ''", &[]),
        // An invalid snippet closes the path as it closes the host.
        (
            "configuration-snippet: 'dney all;'",
            "configuration-snippet: 'add_header C d;'",
            &["configuration-snippet=dney all;\nadd_header C d;"],
        ),
    ]);
}

#[test]
fn satisfy_any_does_not_make_a_paths_own_guard_optional() {
    const RANGE: &str = "allowlist-source-range=10.0.0.1";
    let host = "satisfy: any, allowlist-source-range: 10.0.0.1";
    assert_inherits(&[
        (
            host,
            "proxy-body-size: 1m",
            &[RANGE, "proxy-body-size=1m", "satisfy=any"],
        ),
        (
            host,
            "auth-secret: users",
            &[RANGE, "auth-secret=users", "auth-type=basic"],
        ),
        (
            host,
            "configuration-snippet: 'deny all;'",
            &[RANGE, "configuration-snippet=deny all;"],
        ),
        (
            host,
            "auth-secret: users, satisfy: any",
            &[RANGE, "auth-secret=users", "auth-type=basic", "satisfy=any"],
        ),
    ]);
}

#[test]
fn a_fixed_4xx_response_covers_the_paths_below_it() {
    for (parent, status, own, expected) in [
        ("a.test/b", 403, "to: 2", Some("403")),
        ("a.test/b", 404, "limit-rps: 1", Some("404")),
        ("a.test/b", 403, "to: 2, fixed-response-status: ''", None),
        ("a.test/b", 403, "fixed-response-status: 200", Some("200")),
        ("a.test/b", 200, "to: 2", None),
        // On a whole host, it is the answer for the paths that have no target.
        ("a.test", 404, "to: 2", None),
        ("a.test", 404, "limit-rps: 1", Some("404")),
    ] {
        let entries =
            format!("  {parent}: {{fixed-response-status: {status}}}\n  a.test/b/c: {{{own}}}");
        let sites = sites(&entries);
        let found = sites["a.test/b/c"].annotations.get("fixed-response-status");
        assert_eq!(found.map(String::as_str), expected, "{entries}");
    }
}

#[test]
fn two_files_may_have_the_same_site_only_with_the_same_options() {
    assert_eq!(resolved(&["  a.test: 1", "  a.test: {to: 1}"]).1, [""; 0]);
    assert_eq!(
        resolved(&["  a.test: 1", "  a.test: {to: 1, auth-secret: users}"]).1,
        ["sites.yaml has the same site: merge the two"]
    );
}

#[test]
fn inherited_options_have_a_budget() {
    let mistakes = |bytes: usize, paths: usize| {
        let host = format!("  a.test: {{to: 1, auth-realm: {}}}", "a".repeat(bytes));
        let paths: String = (0..paths)
            .map(|number| format!("  a.test/p{number}: 2\n"))
            .collect();
        resolved(&[&host, &paths]).1
    };
    assert_eq!(mistakes(900, 5000), [""; 0]);
    assert_eq!(mistakes(20_000, 100), [""; 0]);

    let excess = mistakes(100_000, 100);
    assert!(
        matches!(&excess[..], [only] if only.contains("more than 4 MiB")),
        "{excess:?}"
    );
}

//! Makes each possible slip in the layout of a site file, and checks that none removes a password.

use std::hash::RandomState;

use portcullis_base::names::object::site_key;
use portcullis_store::objects::Kind;

use crate::directory::content::{DecodedFiles, decode_manifest};
use crate::sites::SiteLocation;

/// The same sites in different styles. The wildcard and the hosts would serve what a lost entry
/// protects.
const SITE_PER_LINE: [&str; 4] = [
    "kind: Sites
sites:
  '*.test': 1
  a.test: { to: 2, auth-secret: users.htpasswd }
  a.test/api: 3
  b.test: 4
  b.test/admin: { auth-secret: users.htpasswd }
  nas: { to: 5, auth-secret: users.htpasswd }
  nas/api: 6
",
    "kind: Sites
sites:
  nas/api: 6
  nas:
    to: 5
    auth-secret: users.htpasswd
  a.test/api:
    to: 3
  a.test:
    auth-secret: users.htpasswd
    to: 2
  b.test:
    to:
      - 4
  b.test/admin:
    to: 4
    auth-secret: users.htpasswd
  '*.test': 1
",
    "kind: Sites
x-private: &private
  auth-secret: users.htpasswd
sites:
  '*.test': 1
  a.test: &app { to: 2, <<: *private }
  a.test/api: 3
  b.test: 4
  b.test/admin: *private
  nas:
    <<: *app
    to: 5
  nas/api: 6
",
    "kind: Sites
x-private: &private { auth-secret: users.htpasswd }
sites:
  nas: &app
    to: 5
    auth-secret: users.htpasswd
  nas/api: 6
  b.test/admin:
    to: 4
    <<: *private
  a.test: *app
  a.test/api: 3
  b.test: 4
  '*.test': 1
",
];

const IN_ONE_BRACE: [&str; 2] = [
    "kind: Sites
sites: {
  '*.test': 1, a.test: { to: 2, auth-secret: users.htpasswd },
  a.test/api: 3,
  b.test: 4, b.test/admin: { auth-secret: users.htpasswd },
  nas/api: 6, nas: { to: 5, auth-secret: users.htpasswd }
  }
",
    "kind: Sites
sites: { a.test: { to: 2, auth-secret: users.htpasswd }, b.test/admin: { to: 4, auth-secret: users.htpasswd }
  , b.test: 4
  , nas/api: 6, nas: { to: 5, auth-secret: users.htpasswd }
  , '*.test': 1
  , a.test/api: 3
  }
",
];

const PROTECTED: [&str; 4] = ["a.test", "a.test/api", "b.test/admin", "nas/api"];

const INSERTED: [&str; 13] = [
    " ", "  ", "\t", "\u{a0}", "\n", ":", ",", "{", "}", "[", "]", "\"", "'",
];

/// The version that runs when the file is read.
#[derive(Clone, Copy, PartialEq)]
enum Running {
    Nothing,
    /// The same sites without passwords. An invalid site keeps that version unless it has a guard.
    OpenSites,
}

/// Returns all texts that differ from `file` by one slip. Names stay whole, because a different
/// name can be meant as a different site.
fn slips(file: &str) -> Vec<String> {
    let is_in_name = |c: char| c.is_ascii_alphanumeric() || "./-*&".contains(c);

    let mut all = Vec::new();
    for (position, next) in file.char_indices() {
        let (before, after) = file.split_at(position);
        if !is_in_name(next) {
            all.push([before, &after[1..]].concat());
        }
        if !is_in_name(next) || !before.ends_with(is_in_name) {
            all.extend(INSERTED.map(|text| [before, text, after].concat()));
        }
        if before.ends_with([' ', '\n']) {
            all.push([before, "- ", after].concat());
        }
        if before.ends_with('\n') {
            all.push([before, "---\n", after].concat());
            all.push([before, after.trim_start()].concat());
            all.extend(after.strip_prefix("  ").map(|rest| [before, rest].concat()));
            all.extend(
                after
                    .strip_prefix("sites:\n")
                    .map(|rest| [before, rest].concat()),
            );
        }
        if next == '*' && before.ends_with(' ') {
            all.extend(["&", "* ", ""].map(|sign| [before, sign, &after[1..]].concat()));
        }
    }
    all
}

/// Returns whether the site that gets the requests for `requested` serves them without a password.
fn is_open(content: &DecodedFiles, requested: &SiteLocation, running: Running) -> bool {
    let mut sites = Vec::new();
    for defined in &content.objects {
        let (kind, name) = defined.id();
        if kind == Kind::Ingress {
            let has_password = format!("{:?}", defined.object).contains("users.htpasswd");
            sites.push((name, !has_password && defined.invalid.is_none()));
        }
    }
    for (coverage, _) in &content.covered {
        let has_guard = || format!("{coverage:?}").contains("auth-secret");
        sites.push((
            coverage.id().1,
            running == Running::OpenSites && !has_guard(),
        ));
    }

    let find = |key: &str| {
        let mut all = sites.iter();
        let site = all.find(|(name, _)| site_key(&name.name) == Some(key));
        site.map(|(_, is_open)| *is_open)
    };
    // A file with a mistake deletes no site, so a lost one keeps running.
    if running == Running::OpenSites && content.broken && find(&requested.to_string()).is_none() {
        return true;
    }

    let mut above = std::iter::successors(Some(requested.clone()), SiteLocation::parent);
    let nearest = above.find_map(|location| find(&location.to_string()));
    let wildcard = requested.host.wildcard();
    nearest
        .or_else(|| find(&wildcard?.to_string()))
        .unwrap_or(false)
}

fn opened(text: &str, running: Running) -> Vec<&'static str> {
    let content = decode_manifest(text.as_bytes(), &RandomState::new());
    let is_opened = |key: &&str| is_open(&content, &SiteLocation::parse(key).unwrap(), running);
    PROTECTED.into_iter().filter(is_opened).collect()
}

#[test]
fn the_check_notices_a_missing_password() {
    for file in SITE_PER_LINE.into_iter().chain(IN_ONE_BRACE) {
        assert_eq!(opened(file, Running::Nothing), [""; 0], "{file}");

        let without = file.replace("auth-secret: users.htpasswd", "limit-rps: 1");
        assert_eq!(opened(&without, Running::Nothing), PROTECTED, "{without}");
    }
}

#[test]
fn no_slip_hides_a_password_that_the_same_edit_adds() {
    assert_no_slip_opens(&SITE_PER_LINE, Running::OpenSites);
}

/// A mistake in one pair of braces cannot always be assigned to a site, as `docs/sites.md` says.
#[test]
fn no_slip_in_one_brace_removes_a_password() {
    assert_no_slip_opens(&IN_ONE_BRACE, Running::Nothing);
}

fn assert_no_slip_opens(files: &[&str], running: Running) {
    let mut failures = Vec::new();
    for slip in files.iter().copied().flat_map(slips) {
        let opened = opened(&slip, running);
        if !opened.is_empty() {
            failures.push(format!("{opened:?} in\n{slip}"));
        }
    }
    assert!(
        failures.is_empty(),
        "{} slips open a site:\n{}",
        failures.len(),
        failures.join("\n")
    );
}

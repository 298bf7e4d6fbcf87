//! Turns entries into sites. A path inherits from the entries for its parent paths, because a
//! password on `example.com` is expected to cover `example.com/api`.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;

use portcullis_base::diagnostics::Reason;
use portcullis_base::document::Element;
use portcullis_base::names::object::{PASSWORD_FILE, is_subdomain, site_name};
use portcullis_store::annotations::rows;

use super::entries::{OptionValue, SiteEntry, SiteMistake, SiteOptions, TARGET_OPTIONS};
use super::{SiteLocation, SiteSpec, SiteTarget, TargetTls, ingress};

/// A deliberately invalid host name, so that the paths fail closed on all hosts that it may stand
/// for.
const UNKNOWN_HOST: &str = "?";
/// The maximum number of sites that one invalid key can stand for.
const MAX_GUESSES: usize = 16;

/// Pairs of names for the same annotation. A path that sets one name overrides the other too.
const SYNONYMS: [[&str; 2]; 2] = [
    ["allowlist-source-range", "whitelist-source-range"],
    ["limit-allowlist", "limit-whitelist"],
];

/// These options produce a response without a target.
const RESPONSES: [&str; 4] = [
    "permanent-redirect",
    "temporal-redirect",
    "fixed-response-status",
    "fixed-response-body",
];

/// Options that a path does not inherit: rewrites, redirects, and options that already apply to the
/// whole host.
const NOT_INHERITED: [&str; 10] = [
    "app-root",
    "fixed-response-content-type",
    "from-to-www-redirect",
    "permanent-redirect-code",
    "rewrite-target",
    "server-alias",
    "server-snippet",
    "ssl-passthrough",
    "temporal-redirect-code",
    "x-forwarded-prefix",
];

/// An entry with everything that it inherits.
pub struct ResolvedEntry {
    /// The canonical location, or else the key as it is written.
    pub key: String,
    pub line: u64,
    pub options: SiteOptions,
    /// The site, or for an invalid entry an Ingress that describes its coverage.
    pub site: Result<SiteSpec, Element<'static>>,
    /// Empty for an entry that only inherits a mistake.
    pub mistakes: Vec<SiteMistake>,
}

/// Applies inheritance to all entries, and lets sites with the same host and targets share a
/// Service. Each result goes to `visit` at once, so that they are not all in memory together.
pub fn resolve(entries: Vec<SiteEntry>, mut visit: impl FnMut(ResolvedEntry)) {
    let (mut by_location, unplaced) = locate(entries);
    for (prefix, entry) in unplaced {
        assume_hosts(&entry, &prefix, &mut by_location);
        visit(invalid(entry, UNKNOWN_HOST, &prefix));
    }

    let mut services = BTreeMap::new();
    for (location, entry) in &by_location {
        let above = successors(Some(location.clone()), SiteLocation::parent);
        let mut chain: Vec<_> = above
            .filter_map(|it| by_location.get_key_value(&it))
            .collect();
        chain.reverse();

        let mut entry = inherit(location, entry, &chain);
        if let Ok(site) = &mut entry.site {
            let first = services.entry((&location.host, site.target_urls()));
            let first = *first.or_insert(location);
            site.shares_service_of = (first != location).then(|| first.clone());
        }
        visit(entry);
    }
}

/// Returns the entries by location, and separately the entries whose host is unreadable, each with
/// its prefix.
fn locate(
    entries: Vec<SiteEntry>,
) -> (BTreeMap<SiteLocation, SiteEntry>, Vec<(String, SiteEntry)>) {
    let mut by_location = BTreeMap::new();
    let mut unplaced = Vec::new();
    let mut previous = None;
    for mut entry in entries {
        let message = match SiteLocation::parse(&entry.key) {
            Ok(location) => {
                previous = Some(location.clone());
                add(&mut by_location, location, entry);
                continue;
            }
            Err(message) => message,
        };

        // In an entry that is already invalid, the unreadable host is probably a result of that
        // mistake.
        if entry.mistakes.is_empty() {
            let mistake = SiteMistake::new("", entry.line, Reason::InvalidHost, message);
            entry.mistakes.push(mistake);
        }

        // The intended locations are guessed, so that they fail closed instead of being served
        // without this entry's access rules. An `Err` guess is a path prefix on a host that cannot
        // be read.
        let mut locations = SiteLocation::guess(&entry.key, previous.as_ref());
        locations.truncate(MAX_GUESSES);

        // Without any guess, the entry counts as a whole unknown host.
        if locations.is_empty() {
            locations.push(Err(String::new()));
        }

        for location in locations {
            match location {
                Ok(location) => {
                    previous = Some(location.clone());
                    add(&mut by_location, location, entry.clone());
                }
                Err(prefix) => unplaced.push((prefix, entry.clone())),
            }
        }
    }
    (by_location, unplaced)
}

fn add(
    by_location: &mut BTreeMap<SiteLocation, SiteEntry>,
    location: SiteLocation,
    mut entry: SiteEntry,
) {
    entry.key = location.to_string();
    let Some(first) = by_location.get_mut(&location) else {
        by_location.insert(location, entry);
        return;
    };

    if entry.mistakes.is_empty() {
        let message = format!("line {} has the same site: merge the two", first.line);
        let mistake = SiteMistake::new("", entry.line, Reason::Duplicate, message);
        entry.mistakes.push(mistake);
    }
    // Either of the two may be the one with the guard.
    first.mistakes.append(&mut entry.mistakes);
    first.options.append(&mut entry.options);
}

/// Applies an entry with an unreadable host to the hosts that it may be meant for, if it may be a
/// guard. These are the hosts that have entries below `prefix`, but none for `prefix` itself. Their
/// entries must not be served without the guard.
fn assume_hosts(
    entry: &SiteEntry,
    prefix: &str,
    by_location: &mut BTreeMap<SiteLocation, SiteEntry>,
) {
    let is_harmless = |name: &String| {
        TARGET_OPTIONS.contains(&&**name) || rows().any(|row| row.name == name && !row.is_guard())
    };
    if entry.options.keys().all(is_harmless) {
        return;
    }

    let above = by_location
        .keys()
        .flat_map(|location| successors(location.parent(), SiteLocation::parent));
    let meant: BTreeSet<_> = above.filter(|above| above.prefix == prefix).collect();
    for location in meant {
        if !by_location.contains_key(&location) {
            add(by_location, location, entry.clone());
        }
    }
}

/// Merges the options along `chain`, which leads from the host's entry down to `entry` itself, and
/// builds the site.
fn inherit(
    location: &SiteLocation,
    entry: &SiteEntry,
    chain: &[(&SiteLocation, &SiteEntry)],
) -> ResolvedEntry {
    let mut options = SiteOptions::new();
    let mut stripped = "";
    for (location, entry) in chain {
        // Rewrites, redirects and fixed responses describe only the location that sets them, so a
        // path does not inherit them. Options that already apply to the whole host need no copy.
        options
            .retain(|name, _| !NOT_INHERITED.contains(&&**name) && !RESPONSES.contains(&&**name));
        // Options for a target, such as its CA, do not apply to a different target.
        if entry.options.contains_key("to") {
            options.retain(|name, _| !TARGET_OPTIONS.contains(&&**name));
        }

        // These are two names for one annotation, so setting either overrides both.
        for names in SYNONYMS {
            if names.iter().any(|name| entry.options.contains_key(*name)) {
                options.retain(|name, _| !names.contains(&&**name));
            }
        }

        // The prefix to strip is that of the entry that sets the option, even for the paths below
        // it.
        if entry.options.contains_key("strip-prefix") {
            stripped = &location.prefix;
        }
        options.extend(entry.options.clone());
    }

    let mut inherited = SiteEntry {
        key: entry.key.clone(),
        line: entry.line,
        options,
        mistakes: entry.mistakes.clone(),
    };
    let refuse = |entry| invalid(entry, &location.host.to_string(), &location.prefix);

    // A mistake in this entry or a parent may have been meant as a guard, so the site fails closed.
    if chain.iter().any(|(_, entry)| !entry.mistakes.is_empty()) {
        return refuse(inherited);
    }

    match site(location, &inherited, stripped) {
        Ok(site) => ResolvedEntry {
            key: inherited.key,
            line: inherited.line,
            options: inherited.options,
            site: Ok(site),
            mistakes: Vec::new(),
        },
        Err(mistake) => {
            // An inherited mistake is reported only at the entry that has it. A mistake without an
            // option, such as a missing target, is about this entry as a whole.
            let is_own = mistake.option.is_empty() || entry.options.contains_key(&mistake.option);
            inherited.mistakes.extend(is_own.then_some(mistake));
            refuse(inherited)
        }
    }
}

fn invalid(entry: SiteEntry, host: &str, prefix: &str) -> ResolvedEntry {
    let name = site_name(&entry.key);
    let covered = ingress(&name, host, prefix, annotations(&entry.options), None);
    ResolvedEntry {
        key: entry.key,
        line: entry.line,
        options: entry.options,
        site: Err(covered),
        mistakes: entry.mistakes,
    }
}

/// Validates an entry's options and builds its site. `stripped` is the prefix of the entry that has
/// `strip-prefix`.
fn site(
    location: &SiteLocation,
    entry: &SiteEntry,
    stripped: &str,
) -> Result<SiteSpec, SiteMistake> {
    // An empty value unsets an inherited option.
    let option = |name: &str| entry.options.get(name).filter(|it| !it.text.is_empty());
    let text = |name: &str| option(name).map(|written| written.text.clone());
    let switch = |name: &str| match option(name) {
        None => Ok(false),
        Some(OptionValue { text, line }) => text.parse().map_err(|_| {
            SiteMistake::new(name, *line, Reason::WrongType, "expected true or false")
        }),
    };

    let targets = match option("to") {
        Some(written) => targets(&written.text).map_err(|message| {
            SiteMistake::new("to", written.line, Reason::InvalidValue, message)
        })?,
        // An option such as a redirect produces the response itself, and needs no target.
        None if RESPONSES.iter().any(|name| option(name).is_some()) => Vec::new(),
        None => {
            let message = "the site has no target: add one, as in to: 3000";
            return Err(SiteMistake::new(
                "",
                entry.line,
                Reason::MissingField,
                message,
            ));
        }
    };

    // These options show that the operator expects TLS. Without an `https://` target, ignoring them
    // would send requests unencrypted.
    for name in ["target-ca", "target-fingerprint", "target-name"] {
        if let Some(OptionValue { line, .. }) = option(name)
            && !targets.iter().any(|target| target.https)
        {
            let message = "the option requires a target with https://";
            return Err(SiteMistake::new(name, *line, Reason::InvalidValue, message));
        }
    }

    // A password file becomes a Secret with the file's name, so that must be a valid object name.
    // Without the file extension, the value names an ordinary Secret.
    if let Some(OptionValue { text, line }) = option("auth-secret")
        && text.ends_with(PASSWORD_FILE)
        && !is_subdomain(text.trim_start_matches("./"))
    {
        let message = "expected the name of a file in the folder, in lower case and without a \
                       path, such as users.htpasswd";
        return Err(SiteMistake::new(
            "auth-secret",
            *line,
            Reason::InvalidName,
            message,
        ));
    }

    Ok(SiteSpec {
        location: location.clone(),
        targets,
        shares_service_of: None,
        target_tls: TargetTls {
            ca: text("target-ca").map(|file| file.trim_start_matches("./").into()),
            fingerprints: text("target-fingerprint"),
            name: text("target-name"),
            preserve_host: switch("preserve-host")?,
        },
        stripped: if switch("strip-prefix")? {
            stripped
        } else {
            ""
        }
        .into(),
        annotations: annotations(&entry.options),
    })
}

/// Parses one target from each line.
fn targets(text: &str) -> Result<Vec<SiteTarget>, String> {
    let parse = |line: &str| SiteTarget::parse(line.trim());
    let targets: Vec<_> = text.lines().map(parse).collect::<Result<_, _>>()?;
    if let [first, _, ..] = &targets[..] {
        if targets.iter().any(|target| target.address().is_none()) {
            return Err("in a list, write each target as a port or as ADDRESS:PORT".into());
        }
        if targets.iter().any(|target| target.https != first.https) {
            return Err("the targets of a list must have the same scheme".into());
        }
    }
    Ok(targets)
}

fn annotations(options: &SiteOptions) -> BTreeMap<String, String> {
    let mut annotations = BTreeMap::new();
    for (name, OptionValue { text, .. }) in options {
        if !TARGET_OPTIONS.contains(&&**name) && !text.is_empty() {
            annotations.insert(name.clone(), text.clone());
        }
    }

    if options.get("auth-url").is_some_and(|it| it.text.is_empty()) {
        annotations.remove("auth-signin");
    }
    match options.get("auth-secret") {
        Some(users) if users.text.is_empty() => _ = annotations.remove("auth-type"),
        Some(users) => {
            let file = users.text.trim_start_matches("./");
            annotations.insert("auth-secret".into(), file.into());
            annotations
                .entry("auth-type".into())
                .or_insert("basic".into());
        }
        None => {}
    }
    annotations
}

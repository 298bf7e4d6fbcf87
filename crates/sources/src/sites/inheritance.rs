//! Turns entries into sites. A path inherits from the entries for its parent paths, in any file,
//! because a password on `example.com` is expected to cover `example.com/api`.

use std::collections::BTreeMap;
use std::iter::successors;
use std::path::Path;

use portcullis_base::diagnostics::Reason;
use portcullis_base::names::object::{PASSWORD_FILE, is_subdomain};
use portcullis_snippets::syntax::{Directive, directives};
use portcullis_snippets::{BlockContext, Snippet, SnippetOrigin};
use portcullis_store::annotations::{Annotation, is_for_services, rows};
use portcullis_store::batch::SiteLines;

use super::entries::{SiteEntry, SiteMistake, SiteOptions, TARGET_OPTIONS};
use super::{STANDBY, SiteLocation, SiteSpec, SiteTarget, TargetTls, headers};

/// The bytes that each path may inherit without counting towards [`MAX_INHERITED`].
const FREELY_INHERITED: usize = 1 << 10;
/// The limit for the inherited bytes of one host, and of one file. Each path gets its own copy.
const MAX_INHERITED: usize = 4 << 20;
const SNIPPET: &str = "configuration-snippet";
/// Where a CA fetches the answers to its challenges.
pub const CHALLENGES: &str = "/.well-known/acme-challenge";
const DENYLIST: &str = "denylist-source-range";

/// The options that turn a guard on, each with the start of the names of its other options.
const GUARD_FAMILIES: [(&str, &str); 7] = [
    ("api-key-secret", "api-key-"),
    ("auth-secret", "auth-type"),
    ("auth-tls-secret", "auth-tls-"),
    ("fixed-response-status", "fixed-response-"),
    ("jwt-issuer", "jwt-"),
    ("jwt-issuers", "jwt-"),
    ("oidc-issuer", "oidc-"),
];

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
const NOT_INHERITED: [&str; 9] = [
    "app-root",
    "from-to-www-redirect",
    "permanent-redirect-code",
    "rewrite-target",
    "server-alias",
    "server-snippet",
    "ssl-passthrough",
    "temporal-redirect-code",
    "x-forwarded-prefix",
];

/// A site with everything that it inherits.
pub struct ResolvedSite {
    pub site: SiteSpec,
    pub lines: SiteLines,
    /// The indexes of other files that have the same entry.
    pub copies: Vec<usize>,
}

/// Applies inheritance to the entries of all `files`, and lets sites with the same host and targets
/// share a Service. Each result goes to `visit` at once, with the index of its file, so that they are
/// not all in memory together.
pub fn resolve(
    files: &[(&Path, &[SiteEntry])],
    mut visit: impl FnMut(usize, Result<ResolvedSite, SiteMistake>),
) {
    let mut by_location = BTreeMap::new();
    let mut copies = BTreeMap::<_, Vec<_>>::new();
    for (file, (_, entries)) in files.iter().enumerate() {
        for entry in *entries {
            let (other, first) = *by_location.entry(&entry.location).or_insert((file, entry));
            if first.texts().eq(entry.texts()) && other != file {
                copies.entry(&entry.location).or_default().push(file);
            } else if !first.texts().eq(entry.texts()) {
                let place = match other == file {
                    true => format!("line {}", first.line),
                    false => files[other].0.display().to_string(),
                };
                let message = format!("{place} has the same site: merge the two");
                visit(file, Err(entry.mistake("", Reason::Duplicate, message)));
            }
        }
    }

    let all = Vec::from_iter(by_location.into_values());
    let mut inherited_by_file = vec![0; files.len()];
    for of_host in all.chunk_by(|(_, a), (_, b)| a.location.host == b.location.host) {
        let is_one_file = of_host.array_windows().all(|[a, b]| a.0 == b.0);
        let mut inherited_by_host = 0;
        let mut services = BTreeMap::new();
        let mut resolved = BTreeMap::new();

        // A parent sorts before the paths below it.
        for &(file, entry) in of_host {
            let mut above = successors(entry.location.parent(), SiteLocation::parent);
            let parent = above.find_map(|location| resolved.get(&location));
            let size = parent
                .map_or(0, size_of_options)
                .saturating_sub(FREELY_INHERITED);
            inherited_by_host += size;
            inherited_by_file[file] += size;
            if size > 0 && inherited_by_host.max(inherited_by_file[file]) > MAX_INHERITED {
                let message = "the paths inherit more than 4 MiB of options in all: shorten those \
                               of the host, or write one Ingress with all paths";
                visit(file, Err(entry.mistake("", Reason::TooComplex, message)));
                break;
            }

            let mut whole = inherit(entry, parent);
            if let Err(mistake) = locate_folder(&mut whole, entry, files[file].0) {
                visit(file, Err(mistake));
                continue;
            }
            match site(&whole) {
                Ok(mut site) => {
                    let first = *services
                        .entry(site.target_urls())
                        .or_insert(&entry.location);
                    if let Some(owner) = resolved.get(first)
                        && let Err(mistake) = check_shared_options(entry, owner)
                    {
                        visit(file, Err(mistake));
                    }
                    site.shares_service_of = (*first != entry.location).then(|| first.clone());
                    let lines = lines(&whole, entry, is_one_file);
                    let copies = copies.remove(&entry.location).unwrap_or_default();
                    visit(
                        file,
                        Ok(ResolvedSite {
                            site,
                            lines,
                            copies,
                        }),
                    );
                }
                // An inherited mistake is reported only at the entry that has it.
                Err(mistake) if mistake.option.is_empty() || entry.has(&mistake.option) => {
                    visit(file, Err(mistake));
                }
                Err(_) => {}
            }
            resolved.insert(entry.location.clone(), whole);
        }
    }
}

/// Makes the `files` of `entry` absolute in `whole`, because a path in another file can inherit it.
fn locate_folder(whole: &mut SiteEntry, entry: &SiteEntry, file: &Path) -> Result<(), SiteMistake> {
    let (Some(text), Some(value)) = (entry.text("files"), whole.options.get_mut("files")) else {
        return Ok(());
    };
    let target = SiteTarget::folder(text, file.parent().unwrap_or(file));
    let target = target.map_err(|message| entry.mistake("files", Reason::InvalidValue, message))?;
    value.text = target.as_folder().unwrap_or(file).to_string_lossy().into();
    Ok(())
}

/// Fails if `entry` contradicts the options of `owner`, the earlier site whose Service it shares.
fn check_shared_options(entry: &SiteEntry, owner: &SiteEntry) -> Result<(), SiteMistake> {
    for (name, _) in entry.texts() {
        if is_for_services(name) && entry.text(name) != owner.text(name) {
            let message = format!(
                "{} has the same target: set the option there",
                owner.location
            );
            return Err(entry.mistake(name, Reason::InvalidValue, message));
        }
    }
    Ok(())
}

fn size_of_options(entry: &SiteEntry) -> usize {
    entry
        .texts()
        .map(|(name, text)| name.len() + text.len())
        .sum()
}

/// Returns the lines of a site. Those of inherited options only help if they are in the same file.
fn lines(whole: &SiteEntry, own: &SiteEntry, is_one_file: bool) -> SiteLines {
    let options = if is_one_file { whole } else { own }.options.iter();
    SiteLines {
        entry: own.line,
        options: options
            .map(|(name, it)| (name.to_string(), it.line))
            .collect(),
    }
}

impl SiteEntry {
    fn has(&self, option: &str) -> bool {
        self.options.contains_key(option)
    }

    fn has_target(&self) -> bool {
        self.has("to") || self.has("files")
    }

    /// Returns the value of an option, unless it is empty.
    fn text(&self, option: &str) -> Option<&str> {
        let text = &*self.options.get(option)?.text;
        (!text.is_empty()).then_some(text)
    }
}

fn row(name: &str) -> Option<&'static Annotation> {
    rows().find(|row| row.name == name)
}

/// Returns `entry` with the options that it inherits from `parent`, which has inherited its own.
fn inherit(entry: &SiteEntry, parent: Option<&SiteEntry>) -> SiteEntry {
    let inherited = parent.map(|it| passed_on(it, entry)).unwrap_or_default();
    let mut options = inherited.clone();

    let mut own = entry.options.clone();
    for (name, value) in &entry.options {
        let is_unset = value.text.is_empty();
        let is_replaced = |other: &str| match is_unset {
            true => goes_with(name, other),
            false => is_same_option(name, other),
        };
        options.retain(|other, _| !is_replaced(other));

        // With nothing to unset, `""` is an empty guard, as from a template whose value is missing.
        let is_needed = || inherited.keys().any(|other| is_replaced(other));
        if is_unset && (is_needed() || !row(name).is_some_and(Annotation::is_guard)) {
            own.remove(name);
        }
    }

    // An option of a guard that is still there, such as a burst, must stay.
    options.retain(|name, _| {
        let guards = row(name).map_or(&[][..], Annotation::option_of);
        let is_unset = |guard: &&str| entry.has(guard) && entry.text(guard).is_none();
        let is_kept = |guard: &&str| inherited.contains_key(*guard) && !is_unset(guard);
        !guards.iter().any(is_unset) || guards.iter().any(|it| *it != "auth-type" && is_kept(it))
    });

    for name in headers::OPTIONS {
        if let (Some(lines), Some(outer)) = (own.get_mut(name), inherited.get(name)) {
            lines.text = format!("{}\n{}", outer.text, lines.text).into();
        }
    }

    // Refusals add up, so these two options extend the inherited value instead of replacing it.
    if let (Some(snippet), Some(outer)) = (own.get_mut(SNIPPET), inherited.get(SNIPPET)) {
        snippet.text = with_inherited_guards(&snippet.text, &outer.text).into();
    }
    if let (Some(list), Some(outer)) = (own.get_mut(DENYLIST), inherited.get(DENYLIST)) {
        list.text = format!("{},{}", list.text, outer.text).into();
    }

    // `satisfy: any` would let the inherited guards replace the path's own.
    let adds_guard = entry.texts().any(|(name, text)| match name {
        SNIPPET => !access_lines(text).is_empty(),
        _ => !text.is_empty() && row(name).is_some_and(Annotation::hides_backend),
    });
    if adds_guard {
        options.remove("satisfy");
    }

    // The prefix to strip is that of the entry that sets the option, even for the paths below it.
    if let Some(switch) = own.get_mut("strip-prefix").filter(|it| &*it.text == "true") {
        switch.text = format!("{}/", entry.location.prefix).into();
    }

    options.extend(own);
    SiteEntry {
        location: entry.location.clone(),
        line: entry.line,
        options,
    }
}

/// Returns the options of `parent` that `entry` starts with.
fn passed_on(parent: &SiteEntry, entry: &SiteEntry) -> SiteOptions {
    // A CA has no password, and its addresses are not published.
    if entry.location.prefix == CHALLENGES && entry.has_target() {
        return SiteOptions::new();
    }

    // A fixed 4xx response is a guard. On a whole host, it is only the answer for paths without a
    // target of their own.
    let status = parent.text("fixed-response-status").unwrap_or_default();
    let is_covered = !parent.location.prefix.is_empty()
        || !entry.has_target()
        || entry.has("fixed-response-status");
    let has_own_response = RESPONSES
        .iter()
        .any(|name| entry.text(name).is_some() && *name != "fixed-response-body");
    let denies = status.starts_with('4') && is_covered && !has_own_response;

    let mut options = parent.options.clone();
    options.retain(|name, value| match &**name {
        name if name.starts_with("fixed-response-") => denies,
        // Options for a target, such as its CA, do not apply to a different target.
        name if TARGET_OPTIONS.contains(&name) || is_for_services(name) => !entry.has_target(),
        STANDBY if SiteTarget::parse(&value.text).is_ok() => !entry.has_target(),
        name => !NOT_INHERITED.contains(&name) && !RESPONSES.contains(&name),
    });
    options
}

fn is_same_option(name: &str, other: &str) -> bool {
    name == other
        || SYNONYMS
            .iter()
            .any(|it| it.contains(&name) && it.contains(&other))
}

/// Returns whether unsetting the option `name` unsets `other`.
fn goes_with(name: &str, other: &str) -> bool {
    let mut families = GUARD_FAMILIES.iter();
    is_same_option(name, other)
        || families.any(|(guard, start)| *guard == name && other.starts_with(start))
}

/// Returns the `allow` and `deny` lines of a snippet.
fn access_lines(snippet: &str) -> String {
    let all = directives(snippet).unwrap_or_default().into_iter();
    all.filter(|it| ["allow", "deny"].contains(&&*it.name))
        .map(|it| format!("{it}\n"))
        .collect()
}

/// Returns a path's snippet with the guards of the snippet above it, unless it lifts them.
fn with_inherited_guards(own: &str, outer: &str) -> String {
    let own_lines = access_lines(own);
    if own_lines.lines().any(|line| line == "allow all;") {
        return own.to_owned();
    }

    let origin = SnippetOrigin::Annotation {
        namespace: "default",
        variables: &Snippet::variables_in(outer),
    };
    let inherited = match Snippet::parse(outer, BlockContext::Route, origin) {
        Ok(parsed) if !parsed.may_deny_by_request() => refusals_in(outer),
        // A condition can depend on any line before it, so the whole snippet is inherited. An
        // invalid one may have been meant to deny, and closes the path too.
        _ => outer.to_owned(),
    };

    // The first matching `allow` or `deny` decides, so those of the path are repeated in front.
    format!("{own_lines}{inherited}\n{own}")
}

/// Returns the directives of a snippet that can keep a request from the backend, with the variables
/// that they may read.
fn refusals_in(snippet: &str) -> String {
    let forwards = |it: &Directive| it.name.ends_with("_pass");

    let all = directives(snippet).unwrap_or_default();
    let reads_variables = all
        .iter()
        .any(|it| it.contains(is_refusal) && !["allow", "deny"].contains(&&*it.name));
    let mut kept = String::new();
    for directive in all {
        let is_needed = if directive.name == "location" {
            // A location that forwards nothing answers 404.
            !directive.contains(forwards)
        } else {
            reads_variables && directive.contains(|it| it.name == "set")
        };
        if is_needed || directive.contains(is_refusal) {
            kept += &format!("{directive}\n");
        }
    }
    kept
}

fn is_refusal(directive: &Directive) -> bool {
    let flag = directive.arguments.last().map_or("", String::as_str);
    match &*directive.name {
        "allow" | "deny" | "limit_except" | "return" | "internal" => true,
        "rewrite" => ["permanent", "redirect"].contains(&flag),
        name => name.starts_with("limit_req"),
    }
}

/// Validates the options of an entry that has inherited its parent's, and builds its site.
fn site(entry: &SiteEntry) -> Result<SiteSpec, SiteMistake> {
    let not_a_switch = |name| entry.mistake(name, Reason::WrongType, "expected true or false");

    let targets = match (entry.text("to"), entry.text("files")) {
        (Some(_), Some(_)) => {
            let message = "a site has either to or files: give one of them a path of its own";
            return Err(entry.mistake("files", Reason::InvalidValue, message));
        }
        (Some(text), None) => {
            targets(text).map_err(|it| entry.mistake("to", Reason::InvalidValue, it))?
        }
        (None, Some(folder)) => {
            let target = SiteTarget::folder(folder, Path::new("/"));
            vec![target.map_err(|it| entry.mistake("files", Reason::InvalidValue, it))?]
        }
        // An option such as a redirect produces the response itself, and needs no target.
        (None, None) if RESPONSES.iter().any(|name| entry.text(name).is_some()) => Vec::new(),
        (None, None) => {
            let advice = if entry.has("root") {
                "for a folder, write files instead of root"
            } else if entry.has("redirect") {
                "write permanent-redirect instead of redirect"
            } else {
                "add one, as in to: 3000 or files: ../public"
            };
            let message = format!("the site has no target: {advice}");
            return Err(entry.mistake("", Reason::MissingField, message));
        }
    };
    if entry.text("fallback").is_some() && entry.text("files").is_none() {
        let message = "the option requires files; for a second server, write default-backend";
        return Err(entry.mistake("fallback", Reason::InvalidValue, message));
    }

    // These options show that the operator expects TLS. Without an `https://` target, ignoring them
    // would send requests unencrypted.
    for name in ["target-ca", "target-fingerprint", "target-name"] {
        if entry.text(name).is_some() && !targets.iter().any(|target| target.https) {
            let message = "the option requires a target with https://";
            return Err(entry.mistake(name, Reason::InvalidValue, message));
        }
    }

    // A standby gets the requests that were prepared for the target.
    if let Some(Ok(standby)) = entry.text(STANDBY).map(SiteTarget::parse)
        && targets.iter().any(|target| target.https != standby.https)
    {
        let message = "the standby must have the same scheme as the target";
        return Err(entry.mistake(STANDBY, Reason::InvalidValue, message));
    }

    // A password file becomes a Secret with the file's name, so that must be a valid object name.
    // Without the file extension, the value names an ordinary Secret.
    let file = |name| Some(entry.text(name)?.trim_start_matches("./"));
    if file("auth-secret").is_some_and(|it| it.ends_with(PASSWORD_FILE) && !is_subdomain(it)) {
        let message = "expected the name of a file in the folder, in lower case and without a \
                       path, such as users.htpasswd";
        return Err(entry.mistake("auth-secret", Reason::InvalidName, message));
    }

    let options = entry
        .texts()
        .filter(|(name, _)| !TARGET_OPTIONS.contains(name));
    let mut annotations = BTreeMap::from_iter(options.map(|(a, b)| (a.to_owned(), b.to_owned())));
    if let Some(users) = file("auth-secret") {
        annotations.insert("auth-secret".into(), users.into());
        annotations
            .entry("auth-type".into())
            .or_insert("basic".into());
    }

    if let Some(file) = entry.text("fallback") {
        annotations.insert("fallback-file".into(), file.into());
    }

    let protocol = entry.text("backend-protocol").unwrap_or_default();
    let is_grpc = protocol.to_ascii_uppercase().starts_with("GRPC");
    for name in headers::OPTIONS {
        if let Some(lines) = annotations.remove(name) {
            let snippet = annotations.entry(SNIPPET.into()).or_default();
            *snippet += &format!("\n{}", headers::directives(name, &lines, is_grpc));
        }
    }

    let preserve_host = entry.text("preserve-host").unwrap_or("false").parse();
    let stripped = match entry.text("strip-prefix").unwrap_or("false") {
        "false" => Some(""),
        text => text
            .strip_suffix('/')
            .filter(|it| entry.location.prefix.starts_with(it)),
    };
    Ok(SiteSpec {
        location: entry.location.clone(),
        targets,
        shares_service_of: None,
        target_tls: TargetTls {
            ca: file("target-ca").map(Into::into),
            fingerprints: entry.text("target-fingerprint").map(Into::into),
            name: entry.text("target-name").map(Into::into),
            preserve_host: preserve_host.map_err(|_| not_a_switch("preserve-host"))?,
        },
        stripped: stripped.ok_or_else(|| not_a_switch("strip-prefix"))?.into(),
        annotations,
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

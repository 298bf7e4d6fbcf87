//! Annotations. Each one is defined by a table row, with one file per topic. The rows also provide
//! the documentation, the diagnostics and the suggestions for misspelled names.
//!
//! A row parses the value with one of the `readers` and writes the result to [`Stated`].
//! [`Stated::finish`] then combines the values into effects on routes and hosts. The `stated`
//! module knows nothing about rows or value syntax.
//!
//! Start reading at [`read`].

mod access;
mod api_keys;
pub(crate) mod author_limits;
mod backend_tls;
mod backends;
mod balancing;
mod canary;
mod client_certificates;
mod cors;
pub(crate) mod crl_urls;
mod documentation;
mod error_pages;
mod external_auth;
mod fixed_response;
mod foreign;
mod health_check;
pub(crate) mod identity;
mod limits;
mod mirror;
pub mod misplaced;
mod mistakes;
mod oidc;
pub(crate) mod on_gateway;
mod options;
mod other_guards;
mod readers;
mod redirects;
mod replacements;
mod rewrites;
mod row;
mod service_row;
mod sessions;
mod snippets;
mod spelling;
mod stated;
#[cfg(test)]
mod tests;
pub(crate) mod tls;
mod tokens;
mod traces;
mod without_effect;

use std::collections::{BTreeMap, HashMap};
use std::sync::LazyLock;

pub use balancing::balancing;
pub use documentation::documentation;
pub(crate) use external_auth::identity_field;
pub use external_auth::{check_global_auth, global_login, service_of_url};
pub use health_check::{Readiness, health_check, health_check_of_grpc};
use mistakes::ObjectAnnotations;
pub use options::{AnnotationOptions, NGINX_PREFIX};
use portcullis_base::diagnostics::{
    Diagnostic, Effect, Finding, ObjectRef, Reason, Repair, quoted,
};
use portcullis_snapshot::routing::fail_closed::FailClosedCause;
use portcullis_snippets::places::VariableContext;
pub use row::Annotation;
use row::AnnotationValue;
use service_row::ServiceAnnotation;
pub(crate) use snippets::{ForeignVariables, foreign_variables};
pub(crate) use spelling::{covers_host, may_restrict};
pub use stated::Stated;
pub use tls::declines_spare;
pub use without_effect::{NoEffectReason, WITHOUT_EFFECT};

use crate::near_misses::words::nearest;
use crate::routes::{Reference, RouteSet};

/// Portcullis's own prefix. The ingress-nginx annotations are supported under it too.
pub const OWN_PREFIX: &str = "portcullis.dev";

/// The annotation with which a policy's author declares that other guards have replaced the policy.
pub const REPLACED: &str = "portcullis.dev/replaced";

/// Requests certificates from the workload CA. Supported only under [`OWN_PREFIX`].
const ISSUE_CERTIFICATE: &str = "issue-certificate";

/// The annotations that are read on a certificate's Secret.
const FOR_SECRETS: [&str; 3] = ["accept-certificate", "accept-issuer", "reject-certificate"];

/// The maximum number of unknown annotations per object that are compared with all known names.
const MAX_SUGGESTIONS: usize = 20;

/// A documentation heading and its rows.
type Topic = (&'static str, &'static [Annotation]);

/// All topics, in documentation order. If two annotations set the same option, the later one takes
/// precedence.
pub const TOPICS: [Topic; 21] = [
    ("Redirects", redirects::ROWS),
    ("Fixed responses", fixed_response::ROWS),
    ("Paths, hosts and rewriting", rewrites::ROWS),
    ("Redirects and cookies of backends", replacements::ROWS),
    ("Access control", access::ROWS),
    ("Tokens", tokens::ROWS),
    ("Login", oidc::ROWS),
    ("API keys", api_keys::ROWS),
    ("External authentication", external_auth::ROWS),
    ("Rate limits", limits::ROWS),
    ("Cross-origin requests", cors::ROWS),
    ("TLS to clients", tls::ROWS),
    ("Client certificates", client_certificates::ROWS),
    ("Backends", backends::ROWS),
    ("TLS to backends", backend_tls::ROWS),
    ("Errors", error_pages::ROWS),
    ("Load balancing and session affinity", sessions::ROWS),
    ("Canaries", canary::ROWS),
    ("Mirroring and the access log", mirror::ROWS),
    ("Traces", traces::ROWS),
    ("Snippets", snippets::ROWS),
];

pub fn rows() -> impl Iterator<Item = &'static Annotation> {
    TOPICS.iter().flat_map(|(_, rows)| *rows)
}

fn service_rows() -> impl Iterator<Item = &'static ServiceAnnotation> {
    health_check::ROWS.iter().chain(&balancing::ROWS)
}

/// Returns whether `name`, without a prefix, is an annotation for Services.
pub fn is_for_services(name: &str) -> bool {
    service_rows().any(|row| row.name == name)
}

fn nearest_for_services(name: &str) -> Option<&'static str> {
    nearest(name, service_rows().map(|row| row.name))
}

#[derive(Clone, Copy)]
enum KnownAnnotation {
    /// An annotation with an effect, and its position among all rows.
    Row(usize, &'static Annotation),
    WithoutEffect(&'static str, NoEffectReason),
}

static KNOWN: LazyLock<HashMap<&'static str, KnownAnnotation>> = LazyLock::new(|| {
    let rows = rows()
        .enumerate()
        .map(|(position, row)| (row.name, KnownAnnotation::Row(position, row)));
    let others = WITHOUT_EFFECT
        .iter()
        .map(|(name, treatment)| (*name, KnownAnnotation::WithoutEffect(name, *treatment)));
    rows.chain(others).collect()
});

pub(crate) fn row_named(name: &str) -> Option<&'static Annotation> {
    if let KnownAnnotation::Row(_, row) = KNOWN.get(name)? {
        Some(row)
    } else {
        None
    }
}

/// The result of reading the annotations of one object.
#[derive(Default)]
pub struct ReadAnnotations {
    pub stated: Stated,
    /// Objects that the annotations refer to.
    pub references: Vec<Reference>,
    pub diagnostics: Vec<Diagnostic>,
    /// Supported annotations under [`OWN_PREFIX`].
    pub own: Vec<&'static str>,
}

/// Reads the annotations under the prefix in `options` and under [`OWN_PREFIX`], which takes
/// precedence. `shared` lists the variables that snippets outside the object assign for it.
pub fn read(
    object: &ObjectRef,
    annotations: &BTreeMap<String, String>,
    options: &AnnotationOptions,
    shared: &[Box<str>],
) -> ReadAnnotations {
    let prefix = &*options.prefix;
    let annotated = ObjectAnnotations {
        object,
        annotations,
        prefix,
    };

    // A misspelled access annotation is not applied. Instead, the routes fail closed.
    let misses = annotated.near_misses();
    let given = annotations
        .iter()
        .filter(|(key, _)| !misses.contains_key(key.as_str()));
    let given = given
        .filter_map(|(key, text)| WrittenAnnotation::new(key, text, prefix))
        .collect();
    let mut read = apply(annotated, given, options, shared);
    if let Some(miss) = misses.values().next() {
        read.stated
            .route
            .refusal
            .get_or_insert(FailClosedCause::Annotation(miss.family.pattern));
    }

    // Some guards (access rules), such as client certificates, also cover other objects on the
    // host. If one of those is misspelled, the whole host fails closed.
    let host = &mut read.stated.host;
    let mut all_misses = misses.values();
    if let Some(miss) = all_misses.find(|miss| miss.would_cover_host(&host.client_certificates)) {
        host.refusal = Some(FailClosedCause::Annotation(miss.family.pattern));
    }

    let is_canary = read.stated.canary.is_enabled;
    let found = &mut read.diagnostics;
    found.extend(annotated.report(&misses, is_canary));
    found.extend(annotated.empty());

    // A canary uses the guards of its main Ingress, so an option without its guard is not a mistake
    // there.
    if !is_canary {
        found.extend(annotated.incomplete());
    }
    found.extend(misplaced::wrong_prefix(annotated, |key| {
        misses.contains_key(key)
    }));

    // This comes last, because it skips the annotations that are already reported.
    let foreign = foreign::unread(object, annotations, prefix, found);
    found.extend(foreign);
    read
}

/// Returns whether this key makes a Gateway API route fail closed.
pub(crate) fn closes_route(key: &str) -> bool {
    spelling::near_miss(key, OWN_PREFIX).is_some()
}

/// Applies each given annotation through its row in the table of known annotations, and reports
/// invalid and unknown ones.
fn apply(
    annotated: ObjectAnnotations<'_>,
    mut given: Vec<WrittenAnnotation<'_>>,
    options: &AnnotationOptions,
    shared: &[Box<str>],
) -> ReadAnnotations {
    let mut read = ReadAnnotations::default();
    if given.is_empty() {
        return read;
    }
    prepare(&mut given);

    // Any annotation can use the variables of a snippet, so those are collected first.
    let own = given
        .iter()
        .flat_map(|given| snippets::assigned_variables(given.name, given.text));
    let variables: Vec<_> = own.chain(shared.iter().cloned()).collect();

    // Other Ingresses of the hosts can read these variables, even if the snippet is refused.
    if let Some(snippet) = given.iter().find(|given| given.name == "server-snippet") {
        read.stated.host.variables =
            snippets::assigned_variables(snippet.name, snippet.text).into();
    }

    let mut problems = Vec::new();
    let mut previous = None;
    for given in &given {
        let mut value = AnnotationValue {
            variables: &variables,
            allows_other_namespaces: options.allows_other_namespaces,
            is_own: given.is_own,
            ..AnnotationValue::new(given.text, &annotated.object.id)
        };

        // If a name is set under both prefixes, the one with lower precedence is only validated.
        let is_shadowed = previous.replace(given.name) == Some(given.name);
        let problem = if is_shadowed {
            given.apply(&mut value, &mut Stated::default())
        } else {
            let problem = given.apply(&mut value, &mut read.stated);
            read.references.append(&mut value.references);
            read.own.extend(given.own_row());
            problem
        };
        if let Some(problem) = problem {
            problems.push((given, problem));
        }
    }

    // A canary takes most annotations from its main Ingress, so errors in its own copies do not
    // matter. It does use the canary and affinity annotations, and an unknown name may be a
    // misspelling of one.
    if read.stated.canary.is_enabled {
        problems
            .retain(|(given, _)| given.known.is_none() || canary::is_about_canaries(given.name));
    }
    for (given, problem) in problems {
        read.diagnostics
            .push(problem.at(annotated.object.clone(), field_of_key(given.key)));
    }
    read
}

/// Sorts the annotations into the order in which they are applied, drops rules that are turned
/// off, and chooses the unknown names that get a suggestion.
fn prepare(given: &mut Vec<WrittenAnnotation<'_>>) {
    given.sort_by_key(WrittenAnnotation::precedence);

    let firewall = given
        .iter()
        .find(|given| given.name == "enable-modsecurity");
    // Only a valid `false` drops the rules. With an invalid switch they are still read, so that a
    // typo cannot turn them off.
    if firewall.is_some_and(|switch| readers::boolean(switch.text) == Ok(false)) {
        given.retain(|given| given.name != "modsecurity-snippet");
    }

    let unknown = given.iter_mut().filter(|given| given.known.is_none());
    for given in unknown.take(MAX_SUGGESTIONS) {
        given.gets_suggestion = true;
    }
}

/// An annotation that is set on an object, under one of the two supported prefixes.
struct WrittenAnnotation<'a> {
    key: &'a str,
    name: &'a str,
    /// The value, trimmed.
    text: &'a str,
    /// The key has [`OWN_PREFIX`].
    is_own: bool,
    known: Option<KnownAnnotation>,
    gets_suggestion: bool,
}

impl<'a> WrittenAnnotation<'a> {
    /// Returns `None` if the annotation belongs to another controller or is empty. Helm charts
    /// often set empty values.
    fn new(key: &'a str, text: &'a str, prefix: &str) -> Option<Self> {
        let (given_prefix, name) = key.split_once('/')?;
        let is_own = given_prefix == OWN_PREFIX;
        if key == REPLACED || !is_own && given_prefix != prefix {
            return None;
        }

        // `issue-certificate` exists only under Portcullis's own prefix.
        let known = match name {
            ISSUE_CERTIFICATE if !is_own => None,
            _ => KNOWN.get(name).copied(),
        };
        let is_given = match known {
            Some(KnownAnnotation::Row(_, row)) => row.is_set_by(text),
            Some(_) => !text.trim().is_empty(),
            // An unknown name is reported even if its value is empty. The exception is
            // `issue-certificate` under the other prefix, which is ignored if empty.
            None => !text.is_empty() || !KNOWN.contains_key(name),
        };
        is_given.then_some(Self {
            key,
            name,
            text: text.trim(),
            is_own,
            known,
            gets_suggestion: false,
        })
    }

    /// Returns the sort key: row order, with [`OWN_PREFIX`] first among equal names.
    fn precedence(&self) -> (usize, &'a str, bool) {
        let position = match self.known {
            Some(KnownAnnotation::Row(position, _)) => position,
            Some(KnownAnnotation::WithoutEffect(..)) | None => usize::MAX,
        };
        (position, self.name, !self.is_own)
    }

    fn own_row(&self) -> Option<&'static str> {
        match self.known {
            Some(KnownAnnotation::Row(_, row)) if self.is_own => Some(row.name),
            _ => None,
        }
    }

    /// Writes the annotation's effect to `stated`, and returns the problem to report, if any.
    fn apply(&self, value: &mut AnnotationValue<'_>, stated: &mut Stated) -> Option<Finding> {
        let noun = value.owner.annotation_noun();
        match self.known {
            Some(KnownAnnotation::Row(_, row)) => self.apply_row(row, value, stated),
            Some(KnownAnnotation::WithoutEffect(name, treatment)) => {
                // ModSecurity rules never run, so the routes fail closed if the rules could deny
                // requests.
                if treatment.closes_routes(self.text) {
                    stated
                        .route
                        .refusal
                        .get_or_insert(FailClosedCause::Annotation(name));
                }
                treatment.diagnostic(name, self.text)
            }
            // `crl-urls` belongs on the object with the CA certificates. Ignoring it here would
            // admit clients with revoked certificates.
            None if crl_urls::resembles(self.key) => {
                stated
                    .route
                    .refusal
                    .get_or_insert(FailClosedCause::Annotation("crl-urls"));
                let message = format!("The {noun} is not read here: {}.", crl_urls::MISPLACED);
                Some(
                    Finding::error(Reason::InvalidAnnotation, message)
                        .with_effect(Effect::UNAVAILABLE),
                )
            }
            None => {
                // `Unguarded` makes `compile` close the routes. An invented name, such as
                // `ip-whitelist`, expects no protection if its value is off. `may_restrict` finds
                // names that resemble a real access annotation.
                let is_invented =
                    spelling::is_invented_guard(self.key) && !misplaced::is_off(self.text);
                let may_restrict = is_invented
                    || spelling::may_restrict(self.key)
                    || self.is_own && !self.is_meant_as_option();
                let effect = if may_restrict {
                    Effect::Unguarded
                } else {
                    Effect::Ignored
                };
                Some(
                    Finding::warning(Reason::UnknownAnnotation, self.describe_unknown(noun))
                        .with_effect(effect),
                )
            }
        }
    }

    /// Parses the value with its row. If the value is invalid, the row decides whether the routes
    /// fail closed.
    fn apply_row(
        &self,
        row: &Annotation,
        value: &mut AnnotationValue<'_>,
        stated: &mut Stated,
    ) -> Option<Finding> {
        if let Err(invalid) = (row.apply)(value, stated) {
            row.refuse(&invalid, stated);
            return Some(row.invalid_value_error(value, &invalid));
        }

        // A valid value can have parts without effect, such as a variable that is not set there.
        if let Some(place) = VariableContext::of_annotation(row.name) {
            let gaps = place.gaps(self.text, value.variables);
            value.report_unset_variables(&gaps);
        }
        if value.without_effect.is_empty() {
            return None;
        }
        let finding = Finding::warning(
            Reason::UnsupportedAnnotation,
            value.without_effect.join(" "),
        );
        Some(finding.with_repair(Repair::remove(value.ignored_parts.clone())))
    }

    /// Returns whether an unknown name stands for an option that is no guard. Any other name under
    /// [`OWN_PREFIX`] may be a guard of a later version.
    fn is_meant_as_option(&self) -> bool {
        let name = self.name;
        let is_elsewhere = nearest_for_services(name).is_some()
            || FOR_SECRETS.contains(&name)
            || portcullis_settings::schema::field(name).is_some();
        let meant = self.gets_suggestion.then(|| nearest_known(name)).flatten();
        is_elsewhere || meant.is_some_and(|it| !row_named(it).is_some_and(Annotation::restricts))
    }

    /// Returns the message for an unknown annotation, which names the likely mistake.
    fn describe_unknown(&self, noun: &str) -> String {
        // This name is unknown only under the wrong prefix.
        if self.name == ISSUE_CERTIFICATE {
            let prefix = self.key.split_once('/').map_or("", |(prefix, _)| prefix);
            return format!(
                "unknown annotation {prefix}/{ISSUE_CERTIFICATE}: did you mean \
                 {OWN_PREFIX}/{ISSUE_CERTIFICATE}?"
            );
        }
        let name = self.name;
        if let Some(row) = service_rows().find(|row| row.name == name) {
            return row.misplaced();
        }
        if FOR_SECRETS.contains(&name) {
            return format!("{name} is not read here: annotate the certificate's Secret.");
        }
        if portcullis_settings::schema::field(name).is_some() {
            return format!(
                "{name} is a setting, not an {noun}: set it in the ConfigMap or the settings \
                 file."
            );
        }

        if let Some((_, ours)) = WORDS_OF_OTHERS.iter().find(|(word, _)| *word == name) {
            return format!("unknown {noun} {}: did you mean {ours}?", quoted(name));
        }

        // The nearest name can mean the opposite, as it does for `blacklist-source-ranges`.
        if spelling::is_invented_guard(self.key) {
            return format!(
                "unknown {noun} {}: it restricts nothing. Use one of the access {noun}s in \
                 docs/annotations.md.",
                quoted(name)
            );
        }

        // The search compares all known names, so only an object's first few unknown ones get it
        // (`gets_suggestion`).
        if self.gets_suggestion
            && let Some(known) = nearest_known(name).or_else(|| nearest_for_services(name))
        {
            return format!("unknown {noun} {}: did you mean {known}?", quoted(name));
        }
        format!("unknown {noun} {}: correct or remove it.", quoted(name))
    }
}

/// What other servers call the most common guards.
const WORDS_OF_OTHERS: [(&str, &str); 9] = [
    ("allow", "allowlist-source-range"),
    ("auth_basic", "auth-secret"),
    ("basic-auth", "auth-secret"),
    ("basic_auth", "auth-secret"),
    ("basicauth", "auth-secret"),
    ("blacklist-source-range", "denylist-source-range"),
    ("blocklist-source-range", "denylist-source-range"),
    ("deny", "denylist-source-range"),
    ("password", "auth-secret"),
];

pub fn requests_certificate(annotations: &BTreeMap<String, String>) -> bool {
    let is_switch = |key: &str| key.split_once('/') == Some((OWN_PREFIX, ISSUE_CERTIFICATE));
    annotations
        .iter()
        .any(|(key, value)| is_switch(key) && readers::boolean(value.trim()) == Ok(true))
}

/// Returns the field name for diagnostics. `own` lists the object's annotations under
/// [`OWN_PREFIX`].
pub fn field_of(name: &str, own: &[&'static str], prefix: &str) -> String {
    let prefix = if own.contains(&name) {
        OWN_PREFIX
    } else {
        prefix
    };
    field_of_key(&format!("{prefix}/{name}"))
}

pub(crate) fn field_of_key(key: &str) -> String {
    format!("metadata.annotations[{}]", quoted(key))
}

/// Like [`field_of`], but for an annotation of a route set.
pub fn field_in(set: &RouteSet, name: &str, settings: &portcullis_settings::Settings) -> String {
    field_of(name, &set.own_annotations, &settings.annotations_prefix)
}

/// Returns the known name that `name` probably misspells, allowing one edit per four characters.
fn nearest_known(name: &str) -> Option<&'static str> {
    if name.len() > spelling::MAX_COMPARED {
        return None;
    }

    let plain = name.to_ascii_lowercase().replace('_', "-");
    let (distance, known) = KNOWN
        .keys()
        .map(|known| (strsim::osa_distance(&plain, known), *known))
        .min()?;
    (distance <= known.len().div_ceil(4)).then_some(known)
}

//! Lookup keys for paths, and diagnostics about paths.

use std::sync::Arc;

use ahash::HashMap;
use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity, quoted};
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_base::names::{HostPattern, shared_name};
use portcullis_snapshot::routing::hosts::HostConfig;
use portcullis_snapshot::routing::paths::patterns::PathPattern;
use portcullis_snapshot::routing::paths::{PathMatch, canonical_path, covering_path};
use portcullis_store::near_misses::words::literal_path;
use portcullis_store::objects::PathType;
use portcullis_store::routes::path_patterns::ParsedPattern;
use portcullis_store::routes::{PathRule, RouteSet, RuleAction, RuleField};

/// The patterns that need no regex automaton, shared by all hosts. Other patterns belong to their
/// route sets, and count against their budgets.
#[derive(Default)]
pub(super) struct Patterns {
    simple: HashMap<Box<str>, ParsedPattern>,
    /// Patterns that stand in for invalid regular expressions, so that their paths can fail closed.
    covering: HashMap<Box<str>, Arc<PathPattern>>,
}

impl Patterns {
    /// Reuses the patterns of `host`.
    pub fn keep(&mut self, host: &HostConfig) {
        for (text, pattern) in host.routes.patterns() {
            if !pattern.is_covering() && pattern.regex().is_none() {
                self.simple
                    .entry(text.into())
                    .or_insert_with(|| Ok(pattern.clone()));
            }
        }
    }

    fn compile<'a>(&'a mut self, set: &'a RouteSet, text: &str) -> &'a ParsedPattern {
        let parsed = set.patterns.get(text).unwrap_or_else(|| {
            self.simple
                .entry(text.into())
                .or_insert_with(|| PathPattern::new(text).map(Arc::new))
        });
        if let Ok(pattern) = parsed
            && let Some(regex) = pattern.regex()
        {
            regex.compile();
        }
        parsed
    }

    /// Adds a replacement for the invalid expression `text`, which [`get`](Self::get) then returns.
    /// The replacement matches all paths that start with the returned prefix.
    pub fn cover(&mut self, text: &str) -> Box<str> {
        let pattern = self
            .covering
            .entry(text.into())
            .or_insert_with(|| Arc::new(PathPattern::covering(text)));
        pattern.prefix().into()
    }

    /// Returns `None` if the expression was not compiled, or is invalid and has no replacement.
    pub fn get<'a>(&'a self, set: &'a RouteSet, text: &str) -> Option<&'a Arc<PathPattern>> {
        match set.patterns.get(text).or_else(|| self.simple.get(text))? {
            Ok(pattern) => Some(pattern),
            Err(_) => self.covering.get(text),
        }
    }
}

pub(super) type PathKey = (PathMatch, Arc<str>);

/// Returns the lookup key for a rule's path, with ingress-nginx semantics if `is_nginx`. If
/// `patterns` is given, the path is a regular expression. For an invalid path, the error is a key
/// that matches at least the same requests.
pub(super) fn key(
    set: &RouteSet,
    rule: &PathRule,
    patterns: Option<&mut Patterns>,
    is_nginx: bool,
    found: &mut Vec<Diagnostic>,
) -> Result<PathKey, PathKey> {
    let path = &rule.path;
    let Some(patterns) = patterns else {
        return literal(set, rule, is_nginx, found);
    };
    // As a regular expression, `/` matches all paths, just like the prefix.
    if **path == *"/" {
        return Ok((PathMatch::Prefix, path.clone()));
    }

    match patterns.compile(set, path) {
        Ok(compiled) => {
            // These warnings are about `rewrite-target`. A canary's own is not checked, because it
            // uses the rewrite of its main route.
            if !set.is_canary()
                && let Some(target) = &rule.effects.rewriting.target
            {
                if compiled.groups() < target.groups() {
                    found.push(missing_group(set, rule, target.groups(), compiled.groups()));
                }

                // This is a common mistake in manifests for old ingress-nginx releases.
                if target.as_str() == "/" {
                    found.extend(rest_dropped(set, rule));
                }
            }
            Ok((PathMatch::Pattern, path.clone()))
        }
        Err(error) => {
            // The decoder has already reported a rule that it refused.
            if rule.answer != RuleAction::Refuse {
                let message = format!(
                    "{} is not a valid regular expression: {error}. The path is not served.",
                    quoted(path)
                );
                found.push(path_diagnostic(
                    set,
                    rule,
                    Severity::Error,
                    Reason::InvalidPattern,
                    message,
                ));
            }
            Err((PathMatch::Pattern, path.clone()))
        }
    }
}

/// Returns the key for a rule's path, read as literal text, if it is valid.
pub(super) fn literal_key(rule: &PathRule, is_nginx: bool) -> Option<PathKey> {
    let canonical = canonical_path(&rule.path).ok()?;
    let kind = match_kind(rule, &canonical, is_nginx);
    Some((kind, shared_name(&canonical)))
}

/// Like [`key`], for a path that is not a regular expression.
fn literal(
    set: &RouteSet,
    rule: &PathRule,
    is_nginx: bool,
    found: &mut Vec<Diagnostic>,
) -> Result<PathKey, PathKey> {
    let path = &*rule.path;
    let mut report = |severity, reason, message: String| {
        // The decoder has already reported a rule that it refused.
        if rule.answer != RuleAction::Refuse {
            found.push(path_diagnostic(set, rule, severity, reason, message));
        }
    };

    match canonical_path(path) {
        Ok(canonical) => {
            // Warn if the path looks like a regular expression. A canary only repeats its main
            // route's path.
            if !set.is_canary()
                && let Some(message) = literal_path(path, "set the use-regex annotation")
            {
                report(Severity::Warning, Reason::LiteralPath, message);
            }

            // Requests are matched in canonical form, so the path must be too.
            if canonical != path {
                let message = format!(
                    "{} is not in canonical form and is used as {}.",
                    quoted(path),
                    quoted(&canonical)
                );
                report(Severity::Info, Reason::PathNormalised, message);
            }
            Ok((match_kind(rule, &canonical, is_nginx), canonical.into()))
        }
        Err(error) => {
            let message = format!(
                "{} is not a valid path: {error}. The path is not served.",
                quoted(path)
            );
            report(Severity::Error, Reason::InvalidPath, message);
            Err((PathMatch::Prefix, covering_path(path).into()))
        }
    }
}

fn match_kind(rule: &PathRule, canonical: &str, is_nginx: bool) -> PathMatch {
    match rule.path_type {
        PathType::Exact => PathMatch::Exact,
        PathType::ImplementationSpecific if is_nginx && canonical != "/" => PathMatch::Text,
        PathType::Prefix | PathType::ImplementationSpecific => PathMatch::Prefix,
    }
}

fn path_diagnostic(
    set: &RouteSet,
    rule: &PathRule,
    severity: Severity,
    reason: Reason,
    message: String,
) -> Diagnostic {
    Diagnostic::new(
        severity,
        set.object(),
        format!("{}.path", rule.field),
        reason,
        message,
    )
}

/// Warns that `rewrite-target` refers to a capture group that the path does not have.
fn missing_group(set: &RouteSet, rule: &PathRule, wanted: usize, groups: usize) -> Diagnostic {
    let message = format!(
        "rewrite-target uses the capture group {wanted}, but the path {} has {groups}: the group \
         is empty.",
        quoted(&rule.path)
    );
    path_diagnostic(set, rule, Severity::Warning, Reason::MissingGroup, message)
}

/// Warns that `rewrite-target: /` replaces the whole path. Before ingress-nginx 0.22, it replaced
/// only the prefix.
fn rest_dropped(set: &RouteSet, rule: &PathRule) -> Option<Diagnostic> {
    let prefix = rule.path.strip_suffix("(/|$)(.*)").unwrap_or(&rule.path);

    // An exact path has no rest to drop, and no advice fits a custom regular expression.
    if rule.path_type == PathType::Exact || prefix.contains(['$', '(', '*', '+', '[', '?']) {
        return None;
    }

    let message = format!(
        "rewrite-target sends all requests below {} to /. To remove only the prefix, use the path \
         {} with rewrite-target: /$2.",
        quoted(prefix),
        quoted(&format!("{}(/|$)(.*)", prefix.trim_end_matches('/')))
    );
    Some(path_diagnostic(
        set,
        rule,
        Severity::Warning,
        Reason::RewriteDropsPath,
        message,
    ))
}

/// Returns whether the rule matches differently as a regular expression. Only the prefix `/` does
/// not.
pub(super) fn depends_on_syntax(rule: &PathRule) -> bool {
    *rule.path != *"/" || rule.path_type == PathType::Exact
}

/// Warns that a set's paths are regular expressions because of the Ingress `cause`.
pub(super) fn turned_into_patterns(
    set: &RouteSet,
    host: &HostPattern,
    cause: &ObjectName,
) -> Option<Diagnostic> {
    let mut rules = set.rules_of(host).iter();
    let affected = rules.find(|rule| depends_on_syntax(rule))?;
    let RuleField::Path { rule, .. } = affected.field else {
        return None;
    };

    let cause = ObjectRef::new(Kind::Ingress, cause);
    let message = format!(
        "{cause} uses use-regex or rewrite-target, so all paths of host {host} are \
         regular expressions. They match case-insensitively at the start of a path."
    );
    let field = format!("spec.rules[{rule}].host");
    Some(set.warning(field, Reason::PathsArePatterns, message))
}

/// Warns that `upstream-vhost` needs a port number, but the rule has a port name.
pub(super) fn unknown_port(set: &RouteSet, rule: &PathRule) -> Diagnostic {
    let field = format!("{}.backend.service.port", rule.field);
    let message = "upstream-vhost uses $service_port, which requires a port number in the rule: \
                   the backend gets the Host of the client.";
    set.warning(field, Reason::UnknownPort, message)
}

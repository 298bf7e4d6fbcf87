//! The hosts and paths that an Ingress names.

use std::collections::HashSet;

use portcullis_base::names::HostPattern;

use super::UnreadableParts;
use crate::guard_annotations;
use crate::objects::ingress::{MAX_PATH_LENGTH, decode_tls};
use crate::objects::{
    Diagnostics, Element, Field, Ingress, IngressBackend, IngressPath, IngressRule, Metadata,
    PathType, is_subdomain,
};

/// The maximum size of `spec.tls` in bytes. A larger one is not read, because it may be why the
/// Ingress was refused.
const MAX_TLS_SIZE: usize = 16 << 10;

/// Reads the hosts and paths that an invalid Ingress names, and records in `gaps` what cannot be
/// read. All backends are marked invalid, so that their requests get 503.
pub(super) fn read(metadata: Metadata, root: &Field<'_>, gaps: &mut UnreadableParts) -> Ingress {
    let is_guarded = guard_annotations::may_have_guard(&metadata.annotations);

    // The caller sets this flag if there are too many paths to list. All of the namespace's paths on
    // these hosts then get 503.
    let lists_paths = !gaps.has_unknown_paths;
    let spec = root.member("spec");

    let mut rules = Vec::new();
    let mut bare_hosts = HashSet::new();
    for (index, rule) in spec.element().items_at(["rules"]).iter().enumerate() {
        let written = rule.items_at(["http", "paths"]);
        let mut paths = Vec::new();
        if lists_paths {
            paths.extend(written.iter().enumerate().filter_map(path));

            // A rule with no paths and no default backend has probably lost its paths to a mistake.
            // If a path with a guard (access rule) is lost or unreadable, any path may have been
            // meant. Without a guard, a lost path exposes nothing.
            let has_lost_paths = written.is_empty() && spec.get("defaultBackend").is_none();
            gaps.has_unknown_paths |= is_guarded && (paths.len() < written.len() || has_lost_paths);
        }

        // A rule with neither a host nor paths covers nothing. A rule with no `host` key at all
        // covers all hosts. `get` returns `None` for a null too, so the keys are searched to tell
        // the two apart.
        let host = match rule.get("host") {
            None if rule.get("http").is_none() => continue,
            None if !Field::root(rule)
                .all_entries()
                .any(|(key, _)| key == "host") =>
            {
                None
            }
            Some(Element::String(host)) if HostPattern::parse(host).is_ok() => Some(&**host),
            // The host is null or invalid. Treating it as absent would make the rule cover all
            // hosts.
            _ => {
                gaps.has_unknown_host = true;
                continue;
            }
        };

        // A host without paths only needs to be listed once.
        if !paths.is_empty() || bare_hosts.insert(host) {
            let host = host.map(Into::into);
            rules.push(IngressRule { index, host, paths });
        }
    }
    // A default backend serves all hosts only if no rules were written, not if they are all
    // unreadable.
    gaps.has_unknown_host |= rules.is_empty() && !spec.element().items_at(["rules"]).is_empty();

    // The hosts keep their certificates, so that clients get the 503 rather than a TLS error. A
    // very large `spec.tls` is not read, because it may be why the Ingress was refused.
    let mut tls = Vec::new();
    if spec.member("tls").element().size() <= MAX_TLS_SIZE {
        tls = decode_tls(&spec, &mut Diagnostics::new());
    }

    let class = spec.element().get_str("ingressClassName");
    Ingress {
        metadata,
        // A class that is not a valid name counts as unreadable, so the last good version supplies
        // it.
        class: class
            .map(str::to_ascii_lowercase)
            .filter(|class| is_subdomain(class)),
        default_backend: spec.get("defaultBackend").map(|_| IngressBackend::Invalid),
        tls,
        rules,
    }
}

fn requires_path(kind: Option<PathType>) -> bool {
    matches!(kind, Some(PathType::Exact | PathType::Prefix))
}

/// Reads one path entry. Returns `None` if the path cannot be read.
fn path((index, entry): (usize, &Element<'_>)) -> Option<IngressPath> {
    let mut kind = entry.get_str("pathType").and_then(PathType::parse);
    let mut path = match entry.get("path") {
        Some(path) => path.text_at([])?,
        None if entry.get("backend").is_some() && !requires_path(kind) => "/",
        None => return None,
    };
    if path.len() > MAX_PATH_LENGTH {
        path = literal_prefix(path);
        kind = Some(PathType::Prefix);
    }

    Some(IngressPath {
        index,
        path: path.to_owned(),
        kind: kind.unwrap_or(PathType::ImplementationSpecific),
        backend: IngressBackend::Invalid,
    })
}

/// Returns a short literal prefix that covers `path`, which may be a regular expression.
fn literal_prefix(path: &str) -> &str {
    const MAX_LENGTH: usize = 512;
    const OPERATORS: [char; 11] = ['\\', '+', '*', '?', '(', ')', '[', ']', '{', '^', '$'];

    if path.contains('|') {
        return "/";
    }
    let literal = path.split(OPERATORS).next().unwrap_or_default();
    let slashes = literal.match_indices('/').map(|(at, _)| at);
    let end = slashes.take_while(|at| *at <= MAX_LENGTH).last();
    end.and_then(|end| literal.get(..end))
        .filter(|folder| folder.starts_with('/'))
        .unwrap_or("/")
}

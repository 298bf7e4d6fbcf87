//! Documents whose `kind` or `apiVersion` is missing or unsupported.

use portcullis_base::diagnostics::quoted;
use portcullis_settings::schema;

use super::words::{misspells, nearest};
use crate::objects::{Element, Kind};

/// The kinds that other gateways use for routes, with their API groups.
const FOREIGN_ROUTE_KINDS: [(&str, &str); 4] = [
    ("traefik.io/", "IngressRoute"),
    ("traefik.containo.us/", "IngressRoute"),
    ("projectcontour.io/", "HTTPProxy"),
    ("k8s.nginx.org/", "VirtualServer"),
];

/// Returns all kinds, each with its preferred API version.
fn kinds() -> impl Iterator<Item = (&'static str, &'static str)> + Clone {
    let versioned =
        Kind::with_api().filter_map(|kind| Some((kind.as_str(), *kind.api_versions().first()?)));
    // Endpoints has no `Kind`, because the folder source converts it to EndpointSlices.
    versioned.chain([("Endpoints", "v1")])
}

/// Returns a message for a kind that the gateway ignores, if its author probably expects it to be
/// read.
pub fn intended_kind(api_version: &str, kind: &str) -> Option<String> {
    let ignored = || {
        format!(
            "kind {} with apiVersion {} is not read",
            quoted(kind),
            quoted(api_version)
        )
    };

    if FOREIGN_ROUTE_KINDS
        .iter()
        .any(|(group, start)| api_version.starts_with(group) && kind.starts_with(start))
    {
        return Some(format!(
            "{}: it belongs to another gateway, so write an Ingress or a route",
            ignored()
        ));
    }

    // A letter of another script can look like the right one, so a suggestion would not help.
    if !kind.is_ascii() {
        return Some(format!("{}: retype the kind with ASCII letters", ignored()));
    }

    let (meant, version) = meant_kind(api_version, kind)?;
    Some(format!(
        "{}: did you mean kind {meant} with apiVersion {version}?",
        ignored()
    ))
}

/// Returns whether a document of an unknown kind is meant as one that the gateway reads.
pub fn is_damaged_kind(api_version: &str, kind: &str, document: &Element<'_>) -> bool {
    // Experimental kinds have the names of standard ones, with an `X` in front.
    if meant_kind(api_version, kind).is_some_and(|(meant, _)| meant != "Endpoints") {
        return !api_version.contains("x-k8s.io/");
    }

    // In these API versions, no other kind has rules, or lacks a name.
    let mut known = Kind::with_api().filter(|known| known.is_read_in(api_version));
    let is_nameless = document.text_at(["metadata", "name"]).is_none();
    known.any(|known| {
        let is_cut_off = known.as_str().starts_with(kind);
        !kind.is_ascii()
            || document.at(["spec", "rules"]).is_some()
            || is_nameless && (is_cut_off || document.get("items").is_some())
    })
}

fn meant_kind(api_version: &str, kind: &str) -> Option<(&'static str, &'static str)> {
    let by_plural = Kind::with_api()
        .find(|known| known.plural().eq_ignore_ascii_case(kind))
        .map(Kind::as_str);
    let meant = by_plural.or_else(|| misspells(kind, kinds().map(|(name, _)| name)))?;
    let (_, version) = kinds().find(|(name, _)| *name == meant)?;

    // Other projects have kinds with the same names, in groups of their own domains. A group
    // without a dot or under `k8s.io` belongs to Kubernetes, and one that resembles the expected
    // group is a typo.
    let given = group(api_version);
    let is_ours = !given.contains('.')
        || given.ends_with("k8s.io")
        || nearest(given, [group(version)]).is_some();
    is_ours.then_some((meant, version))
}

/// Returns whether every key of `document` is the name of a setting.
pub fn is_settings(document: &Element<'_>) -> bool {
    matches!(document, Element::Map(entries)
        if !entries.is_empty() && entries.iter().all(|(key, _)| schema::field(key).is_some()))
}

fn group(api_version: &str) -> &str {
    api_version.split('/').next().unwrap_or_default()
}

/// Returns the message for a document that lacks `apiVersion` or `kind`, which names the likely
/// mistake.
pub fn untyped(document: &Element<'_>) -> String {
    if let Element::Map(entries) = document {
        for meant in ["apiVersion", "kind"]
            .into_iter()
            .filter(|key| document.get(key).is_none())
        {
            // A key with a null value counts as missing, but is not misspelled.
            let is_misspelled = |key: &str| key != meant && nearest(key, [meant]).is_some();
            if let Some((key, _)) = entries.iter().find(|(key, _)| is_misspelled(key)) {
                return format!(
                    "the document has no {meant}: correct the field {}",
                    quoted(key)
                );
            }
        }
    }

    match (document.get_str("apiVersion"), document.get_str("kind")) {
        (Some(_), _) => "the document has no kind: add one, such as kind: Ingress".into(),
        (None, Some(kind)) => match kinds().find(|(name, _)| *name == kind) {
            Some((_, version)) => {
                format!("the document has no apiVersion: add apiVersion: {version}")
            }
            None => "the document has no apiVersion: add the one for its kind".into(),
        },
        (None, None) => "the document has no apiVersion and kind: add them, remove a --- inside \
                         an object, or move the file out of the folder"
            .into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_of_other_apis_are_not_reported() {
        for (api_version, kind) in [
            ("apps/v1", "Deployment"),
            ("v1", "Node"),
            ("v1", "ServiceAccount"),
            ("serving.knative.dev/v1", "Service"),
            ("networking.istio.io/v1", "Gateway"),
            ("route.openshift.io/v1", "Route"),
            ("policy.linkerd.io/v1beta3", "HTTPRoute"),
            ("policy.linkerd.io/v1alpha1", "AuthorizationPolicy"),
            ("cert-manager.io/v1", "Certificate"),
        ] {
            assert_eq!(intended_kind(api_version, kind), None, "{kind}");
        }
    }
}

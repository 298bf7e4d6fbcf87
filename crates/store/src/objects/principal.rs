//! The principals in an AuthorizationPolicy: `TRUST-DOMAIN/ns/NAMESPACE/sa/NAME`, or a pattern.

use portcullis_tls::spiffe::SpiffeId;

pub const SPIFFE_SCHEME: &str = "spiffe://";

/// The segments of a principal. Any valid text can stand for the names.
const EXAMPLE: [&str; 5] = ["domain", "ns", "namespace", "sa", "name"];

/// Returns whether some client can have a principal that matches `pattern`.
pub fn is_possible_principal(pattern: &str) -> bool {
    let mut segments: Vec<_> = pattern.split('/').collect();

    // In a complete principal, the trust domain can be a prefix of its own.
    let is_complete = segments.len() == EXAMPLE.len();
    if let Some(first) = segments.first_mut()
        && is_complete
        && first.len() > 1
    {
        *first = first.strip_suffix('*').unwrap_or(first);
    }

    let pattern = segments.join("/");
    let Some(missing) = EXAMPLE.len().checked_sub(segments.len()) else {
        return false;
    };
    let candidate = if let Some(end) = pattern.strip_prefix('*') {
        let (partial, rest) = end.split_once('/').unwrap_or((end, ""));
        let first = complete(EXAMPLE[missing], |word| word.ends_with(partial), partial);
        [&EXAMPLE[..missing], &[first, rest]].concat().join("/")
    } else if let Some(start) = pattern.strip_suffix('*') {
        let position = segments.len() - 1;
        let (rest, partial) = start.rsplit_once('/').unwrap_or(("", start));
        let last = complete(EXAMPLE[position], |word| word.starts_with(partial), partial);
        [&[rest, last], &EXAMPLE[position + 1..]].concat().join("/")
    } else {
        return SpiffeId::parse(&format!("{SPIFFE_SCHEME}{pattern}")).is_ok();
    };
    SpiffeId::parse(&format!("{SPIFFE_SCHEME}{}", candidate.trim_matches('/'))).is_ok()
}

/// Returns whether some client can have a namespace or a ServiceAccount that matches `pattern`.
pub fn is_possible_name(pattern: &str) -> bool {
    let name = pattern.replace('*', "a");
    is_possible_principal(&format!("domain/ns/{name}/sa/name"))
}

/// Returns the segment that a wildcard next to `partial` can stand for.
fn complete<'a>(example: &'a str, fits: impl Fn(&str) -> bool, partial: &'a str) -> &'a str {
    if fits(example) { example } else { partial }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn impossible_principals_are_recognized() {
        for pattern in [
            "*/ns/batch/*",
            "cluster.local/ns/*/sa/job",
            "cluster.local/batch/job",
            "cluster.local/batch/*",
            "cluster.local/ns/batch",
            "cluster.local/ns/batch/sa/job/",
            "Cluster.Local/ns/batch/sa/job",
            "*/namespace/batch/sa/job",
            "job",
        ] {
            assert!(!is_possible_principal(pattern), "{pattern}");
        }
        assert!(is_possible_principal("cluster.*/ns/batch/sa/job"));
    }

    #[test]
    fn impossible_names_are_recognized() {
        for pattern in ["batch,shop", "batch:job", "batch shop", "ns/batch"] {
            assert!(!is_possible_name(pattern), "{pattern}");
        }
        for pattern in ["batch", "*", "team-*", "*-dev", "job.v2"] {
            assert!(is_possible_name(pattern), "{pattern}");
        }
    }

    #[test]
    fn every_start_and_end_of_a_principal_is_possible() {
        let principal = "cluster.local/ns/batch-1/sa/job.v2";
        assert!(is_possible_principal(principal));
        for at in 0..=principal.len() {
            let (start, end) = principal.split_at(at);
            assert!(is_possible_principal(&format!("{start}*")), "{start}*");
            assert!(is_possible_principal(&format!("*{end}")), "*{end}");
        }
    }

    proptest! {
        #[test]
        fn no_text_panics(text in "(ns|sa|a|/|\\*|\u{e4}){0,12}") {
            is_possible_principal(&text);
        }
    }
}

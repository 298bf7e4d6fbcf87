//! `location` blocks of snippets: they serve requests in place of a route.

use std::borrow::Cow;
use std::sync::Arc;

use percent_encoding::percent_decode_str;
use portcullis_base::regex::BoundedRegex;
use portcullis_base::work;

use super::Snippet;

#[derive(Clone, Debug, PartialEq)]
pub struct LocationBlock {
    pub path: LocationPath,
    pub snippet: Arc<Snippet>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum LocationPath {
    /// `location = /path`.
    Exact(Box<str>),
    /// `location /path`, or `location ^~ /path`, which wins over regular expressions.
    Prefix { path: Box<str>, is_final: bool },
    /// `location ~ path` or `location ~* path`.
    Pattern(BoundedRegex),
}

/// The path of the route that would serve a request.
#[derive(Clone, Copy, Debug, Default)]
pub struct CompetingRoute<'a> {
    pub path: &'a str,
    pub is_pattern: bool,
    /// A prefix location of the same length takes precedence.
    pub loses_ties: bool,
    pub restricts_access: bool,
    /// Those of its own snippet.
    pub locations: &'a [LocationBlock],
}

impl CompetingRoute<'_> {
    fn is_shorter_than(self, prefix: usize) -> bool {
        self.path.len() < prefix + usize::from(self.loses_ties)
    }
}

/// Whether `pattern` matches a value of `$uri` as in nginx, where no escape remains and `$` also matches before a final
/// line feed.
pub(super) fn matches_path(pattern: &BoundedRegex, path: &str) -> bool {
    let is_escaped = path.contains('%');
    if !work::spend(if is_escaped {
        4 * path.len()
    } else {
        path.len() / 8
    }) {
        return false;
    }
    let bytes = if is_escaped {
        Cow::from(percent_decode_str(path))
    } else {
        path.as_bytes().into()
    };
    let line = bytes
        .strip_suffix(b"\n")
        .filter(|_| pattern.as_str().contains('$'));
    pattern.is_match(&bytes) || line.is_some_and(|line| pattern.is_match(line))
}

/// Whether nginx redirects `path` to the location that forwards it with a final slash.
pub fn lacks_slash(locations: &[LocationBlock], path: &str) -> bool {
    let plain = locations
        .iter()
        .filter_map(|location| match &location.path {
            LocationPath::Exact(own) | LocationPath::Prefix { path: own, .. } => {
                Some((&**own, &location.snippet))
            }
            LocationPath::Pattern(_) => None,
        });
    plain
        .clone()
        .any(|(own, snippet)| snippet.pass.is_some() && own.strip_suffix('/') == Some(path))
        && plain.clone().all(|(own, _)| own != path)
}

/// The location that nginx would choose for `path`: an exact one, then the longest prefix with `^~` or with such a match
/// in it, then the first regular expression, then the longest prefix. A route wins over a shorter prefix.
pub fn find<'a>(
    locations: &'a [LocationBlock],
    path: &str,
    rival: Option<CompetingRoute<'_>>,
) -> Option<&'a LocationBlock> {
    work::spend(50 * locations.len()).then_some(())?;
    let exact = |location: &&LocationBlock| matches!(&location.path, LocationPath::Exact(own) if **own == *path);
    if let Some(location) = locations.iter().find(exact) {
        return Some(location);
    }
    let prefixes = locations
        .iter()
        .filter_map(|location| match &location.path {
            LocationPath::Prefix {
                path: own,
                is_final,
            } if path.starts_with(&**own) => Some((own.len(), *is_final, location)),
            _ => None,
        });
    let longest = prefixes.max_by_key(|(length, ..)| *length);
    let is_longer =
        |length: usize| rival.is_none_or(|rival| rival.is_pattern || rival.is_shorter_than(length));
    let route = rival.filter(|rival| !rival.is_pattern);
    match longest.filter(|(length, ..)| is_longer(*length)) {
        Some((_, is_final, location))
            if is_final || ends_search(&location.snippet.locations, path) =>
        {
            return Some(location);
        }
        None if route.is_some_and(|route| ends_search(route.locations, path)) => return None,
        _ => {}
    }
    let matches = |location: &&LocationBlock| match &location.path {
        LocationPath::Pattern(pattern) => matches_path(pattern, path),
        _ => false,
    };
    // Regular expressions of a snippet take precedence over routes.
    let pattern = locations
        .iter()
        .take_while(|_| !work::is_exhausted())
        .find(matches);
    // For its own path, a route has an exact location in nginx.
    let is_protected = route.is_some_and(|route| route.restricts_access && route.path == path);
    pattern
        .filter(|location| !is_protected || location.snippet.pass.is_none())
        .or_else(|| {
            let (length, _, location) = longest?;
            let is_chosen =
                rival.is_none_or(|rival| !rival.is_pattern && rival.is_shorter_than(length));
            is_chosen.then_some(location)
        })
}

/// Whether an exact location or a regular expression matches, at any depth. Those of outer blocks are then not tried.
fn ends_search(mut locations: &[LocationBlock], path: &str) -> bool {
    while work::spend(50 * locations.len()) {
        let matches = |location: &LocationBlock| match &location.path {
            LocationPath::Exact(own) => **own == *path,
            LocationPath::Pattern(pattern) => matches_path(pattern, path),
            LocationPath::Prefix { .. } => false,
        };
        let prefixes = locations
            .iter()
            .filter_map(|location| match &location.path {
                LocationPath::Prefix {
                    path: own,
                    is_final,
                } if path.starts_with(&**own) => {
                    Some((own.len(), *is_final, &location.snippet.locations))
                }
                _ => None,
            });
        let longest = prefixes.max_by_key(|(length, ..)| *length);
        let skips_patterns = longest.is_some_and(|(_, is_final, _)| is_final);
        let mut tried = locations
            .iter()
            .filter(|it| !skips_patterns || matches!(it.path, LocationPath::Exact(_)));
        if tried.any(matches) {
            return true;
        }
        let Some((_, _, inner)) = longest else {
            return false;
        };
        locations = inner;
    }
    false
}

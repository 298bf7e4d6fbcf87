//! `location` blocks of snippets: they serve requests in place of a route.

use std::sync::Arc;

use portcullis_base::regex::BoundedRegex;
use portcullis_base::work;

use super::Snippet;
use super::path_patterns::matches_path;

/// Work units to compare a path with one location.
const LOCATION_COST: usize = 50;

/// A `location` and its content.
#[derive(Clone, Debug, PartialEq)]
pub struct LocationBlock {
    pub path: LocationPath,
    pub snippet: Arc<Snippet>,
}

/// The paths that a location matches.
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
    /// The locations of the route's own snippet.
    pub locations: &'a [LocationBlock],
}

impl CompetingRoute<'_> {
    fn is_shorter_than(self, prefix: usize) -> bool {
        self.path.len() < prefix + usize::from(self.loses_ties)
    }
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

/// The location that nginx would choose for `path`: an exact one, then the longest prefix with `^~`
/// or with such a match in it, then the first regular expression, then the longest prefix. A route
/// wins over a shorter prefix.
pub fn find<'a>(
    locations: &'a [LocationBlock],
    path: &str,
    rival: Option<CompetingRoute<'_>>,
) -> Option<&'a LocationBlock> {
    if !work::spend(LOCATION_COST * locations.len()) {
        return None;
    }

    if let Some(exact) = locations.iter().find(|location| location.is_exactly(path)) {
        return Some(exact);
    }

    // The longest prefix can end the search before the regular expressions are tried. It belongs
    // to a location or to the route.
    let prefix_route = rival.filter(|rival| !rival.is_pattern);
    let longest = longest_prefix(locations, path)
        .filter(|prefix| prefix_route.is_none_or(|route| route.is_shorter_than(prefix.length)));
    if let Some(prefix) = longest {
        if prefix.is_final || ends_search(&prefix.location.snippet.locations, path) {
            return Some(prefix.location);
        }
    } else if let Some(route) = prefix_route
        && ends_search(route.locations, path)
    {
        return None;
    }

    // Regular expressions of a snippet take precedence over routes. But for its own path, a route
    // has an exact location in nginx, so no location may forward that path around its guards.
    let is_protected =
        prefix_route.is_some_and(|route| route.restricts_access && route.path == path);
    let mut affordable = locations.iter().take_while(|_| !work::is_exhausted());
    if let Some(location) = affordable.find(|location| location.matches_as_pattern(path))
        && (!is_protected || location.snippet.pass.is_none())
    {
        return Some(location);
    }

    // A route that is a regular expression also comes before any prefix.
    if rival.is_some_and(|rival| rival.is_pattern) {
        return None;
    }
    longest.map(|prefix| prefix.location)
}

impl LocationBlock {
    #[inline]
    fn is_exactly(&self, path: &str) -> bool {
        matches!(&self.path, LocationPath::Exact(own) if **own == *path)
    }

    #[inline]
    fn matches_as_pattern(&self, path: &str) -> bool {
        matches!(&self.path, LocationPath::Pattern(pattern) if matches_path(pattern, path))
    }
}

#[derive(Clone, Copy)]
struct PrefixMatch<'a> {
    location: &'a LocationBlock,
    length: usize,
    is_final: bool,
}

#[inline]
fn longest_prefix<'a>(locations: &'a [LocationBlock], path: &str) -> Option<PrefixMatch<'a>> {
    let prefixes = locations
        .iter()
        .filter_map(|location| match &location.path {
            LocationPath::Prefix {
                path: own,
                is_final,
            } if path.starts_with(&**own) => Some(PrefixMatch {
                location,
                length: own.len(),
                is_final: *is_final,
            }),
            _ => None,
        });
    prefixes.max_by_key(|prefix| prefix.length)
}

/// Whether an exact location or a regular expression matches, at any depth. Those of outer blocks
/// are then not tried.
fn ends_search(mut locations: &[LocationBlock], path: &str) -> bool {
    while work::spend(LOCATION_COST * locations.len()) {
        let longest = longest_prefix(locations, path);
        let tries_patterns = longest.is_none_or(|prefix| !prefix.is_final);
        for location in locations {
            if location.is_exactly(path) || (tries_patterns && location.matches_as_pattern(path)) {
                return true;
            }
        }

        let Some(prefix) = longest else {
            return false;
        };
        locations = &prefix.location.snippet.locations;
    }
    false
}

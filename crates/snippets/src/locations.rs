//! `location` blocks in snippets, which serve requests in place of a route.

use std::sync::Arc;

use portcullis_base::regex::BoundedRegex;
use portcullis_base::work;

use super::Snippet;
use super::path_patterns::matches_path;

/// The cost of comparing a path with one location, in work units.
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

impl LocationPath {
    /// Returns the path or expression, without its modifier.
    pub fn as_str(&self) -> &str {
        match self {
            Self::Exact(path) | Self::Prefix { path, .. } => path,
            Self::Pattern(pattern) => pattern.as_str(),
        }
    }
}

/// The path of the route that would serve a request.
#[derive(Clone, Copy, Debug, Default)]
pub struct CompetingRoute<'a> {
    pub path: &'a str,
    pub is_pattern: bool,
    /// Whether a prefix location of the same length takes precedence.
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

/// Returns whether nginx would redirect `path` to add a trailing slash, because a location with
/// that slash forwards requests.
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

/// Returns the location that nginx would choose for `path`, or `None` if there is none or the
/// `rival` route wins.
///
/// The order is: an exact match; the longest prefix, if it has `^~` or contains an exact or regular
/// expression match; the first regular expression; and finally the longest prefix. A route wins
/// over a shorter prefix.
pub fn find<'a>(
    locations: &'a [LocationBlock],
    path: &str,
    rival: Option<CompetingRoute<'_>>,
) -> Option<&'a LocationBlock> {
    // If the request's work allowance is exhausted, the search ends without a result.
    if !work::spend(LOCATION_COST * locations.len()) {
        return None;
    }

    if let Some(exact) = locations.iter().find(|location| location.is_exactly(path)) {
        return Some(exact);
    }

    // The longest prefix, which belongs to either a location or the route, can end the search
    // before regular expressions are tried.
    let prefix_route = rival.filter(|rival| !rival.is_pattern);
    let longest = longest_prefix(locations, path)
        .filter(|prefix| prefix_route.is_none_or(|route| route.is_shorter_than(prefix.length)));
    if let Some(prefix) = longest {
        // `is_final` is the `^~` modifier. `ends_search` finds an exact or regular expression match
        // among the nested locations, after which nginx does not try the outer expressions.
        if prefix.is_final || ends_search(&prefix.location.snippet.locations, path) {
            return Some(prefix.location);
        }
    } else if let Some(route) = prefix_route
        && ends_search(route.locations, path)
    {
        return None;
    }

    // A snippet's regular expressions take precedence over routes. However, nginx gives a route an
    // exact location for its own path, so no location may forward that path past the route's guards
    // (access rules). A location without `proxy_pass` cannot reach the backend, so it may still
    // win.
    let is_protected =
        prefix_route.is_some_and(|route| route.restricts_access && route.path == path);
    let mut affordable = locations.iter().take_while(|_| !work::is_exhausted());
    if let Some(location) = affordable.find(|location| location.matches_as_pattern(path))
        && (!is_protected || location.snippet.pass.is_none())
    {
        return Some(location);
    }

    // A route with a regular expression also takes precedence over any prefix.
    if rival.is_some_and(|rival| rival.is_pattern) {
        return None;
    }
    longest.map(|prefix| prefix.location)
}

impl LocationBlock {
    /// Returns whether this is an exact or prefix location for `path`.
    pub fn matches_literally(&self, path: &str) -> bool {
        match &self.path {
            LocationPath::Prefix { path: own, .. } => path.starts_with(&**own),
            _ => self.is_exactly(path),
        }
    }

    /// Returns the path, unless it is a regular expression.
    pub fn literal_path(&self) -> Option<&str> {
        match &self.path {
            LocationPath::Exact(path) | LocationPath::Prefix { path, .. } => Some(path),
            LocationPath::Pattern(_) => None,
        }
    }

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

/// Returns whether an exact location or a regular expression matches, at any depth. If so, nginx
/// does not try the regular expressions of outer blocks.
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

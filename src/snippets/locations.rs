//! `location` blocks in the snippet of a server: they answer requests in place of the routes.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

use super::Snippet;
use crate::search::SearchPattern;

#[derive(Clone, Debug, PartialEq)]
pub struct LocationBlock {
    pub path: LocationPath,
    pub snippet: Snippet,
}

#[derive(Clone, Debug, PartialEq)]
pub enum LocationPath {
    /// `location = /path`.
    Exact(Box<str>),
    /// `location /path`, or `location ^~ /path`, which wins over regular expressions.
    Prefix { path: Box<str>, is_final: bool },
    /// `location ~ path` or `location ~* path`.
    Pattern(SearchPattern),
}

/// The path of the route that would serve a request.
#[derive(Clone, Copy, Debug)]
pub struct CompetingRoute<'a> {
    pub path: &'a str,
    pub is_pattern: bool,
}

/// Whether `pattern` matches a value of `$uri` as in nginx, where no escape remains and `$` also matches before a final
/// line feed.
pub(super) fn matches_path(pattern: &SearchPattern, path: &str) -> bool {
    let bytes = Cow::from(percent_decode_str(path));
    let line = bytes.strip_suffix(b"\n").filter(|_| pattern.as_str().contains('$'));
    pattern.is_match(&bytes) || line.is_some_and(|line| pattern.is_match(line))
}

/// The location that nginx would choose for `path`: an exact one, then the longest prefix with `^~`, then the first
/// regular expression, then the longest prefix. A route wins over a shorter prefix.
pub fn find<'a>(
    locations: &'a [LocationBlock],
    path: &str,
    rival: Option<CompetingRoute<'_>>,
) -> Option<&'a LocationBlock> {
    let exact =
        |location: &&LocationBlock| matches!(&location.path, LocationPath::Exact(own) if **own == *path);
    if let Some(location) = locations.iter().find(exact) {
        return Some(location);
    }
    let prefixes = locations.iter().filter_map(|location| match &location.path {
        LocationPath::Prefix { path: own, is_final } if path.starts_with(&**own) => {
            Some((own.len(), *is_final, location))
        }
        _ => None,
    });
    let longest = prefixes.max_by_key(|(length, ..)| *length);
    let is_longer = |length: usize| rival.is_none_or(|rival| rival.is_pattern || length > rival.path.len());
    if let Some((length, true, location)) = longest
        && is_longer(length)
    {
        return Some(location);
    }
    let matches = |location: &&LocationBlock| match &location.path {
        LocationPath::Pattern(pattern) => matches_path(pattern, path),
        _ => false,
    };
    // Regular expressions of a snippet take precedence over routes.
    locations.iter().find(matches).or_else(|| {
        let (length, _, location) = longest?;
        let is_chosen = rival.is_none_or(|rival| !rival.is_pattern && length > rival.path.len());
        is_chosen.then_some(location)
    })
}

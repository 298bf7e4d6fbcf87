//! The variants of a path: spellings that differ only in case or in the final slash. Express and
//! ASP.NET serve them all alike.

use std::borrow::Cow;
use std::collections::BTreeMap;

use portcullis_base::work;

use super::{PathMap, PathMatch, canonical_path};

/// Work units to build one variant, besides one for each byte.
const VARIANT_COST: usize = 100;

/// The literal starts of configured paths, found in any case.
pub struct PathSpellings(PathMap<Vec<Box<str>>>);

impl PathSpellings {
    pub fn new<'a>(stems: impl IntoIterator<Item = &'a str>) -> Self {
        let mut by_lower_case = BTreeMap::<String, Vec<Box<str>>>::new();
        for stem in stems {
            let stem = stem.trim_end_matches('/');
            let spellings = by_lower_case.entry(stem.to_ascii_lowercase()).or_default();
            if !spellings.iter().any(|known| **known == *stem) {
                spellings.push(stem.into());
            }
        }

        let entries = by_lower_case.into_iter();
        Self(PathMap::new(entries.map(|(lower, spellings)| {
            (PathMatch::Text, lower.into(), spellings)
        })))
    }

    /// Returns the canonical variants of `path` that a configured path may match, the most specific
    /// first.
    pub fn variants(&self, path: &str) -> Vec<String> {
        let lower = if path.bytes().any(|byte| byte.is_ascii_uppercase()) {
            Cow::Owned(path.to_ascii_lowercase())
        } else {
            Cow::Borrowed(path)
        };
        let mut all = Vec::new();
        if self.0.find(&lower).is_none() {
            return all;
        }

        for stem in self.0.find_all(&lower).flatten() {
            for variant in variants_for(stem, path) {
                if !all.contains(&variant) {
                    all.push(variant);
                }
            }
        }
        all
    }
}

/// Returns the canonical variants of `path` that start with `stem`, which has no final slash.
pub fn variants_for(stem: &str, path: &str) -> Vec<String> {
    let mut all = Vec::new();
    let Some((start, rest)) = path.split_at_checked(stem.len()) else {
        return all;
    };
    let has_capitals = rest.bytes().any(|byte| byte.is_ascii_uppercase());
    let is_plain = start == stem && !has_capitals && !rest.is_empty() && !rest.ends_with('/');
    if is_plain || !start.eq_ignore_ascii_case(stem) || !work::spend(VARIANT_COST + path.len()) {
        return all;
    }

    // What follows the stem of a regular expression is usually written in lower case.
    for rest in [rest, &rest.to_ascii_lowercase()] {
        let toggled = match rest.strip_suffix('/') {
            Some(bare) => bare,
            None if rest.is_empty() => "/",
            None => rest,
        };
        for rest in [rest, toggled] {
            if let Ok(variant) = canonical_path(&format!("{stem}{rest}"))
                && variant != path
                && !all.iter().any(|known| *known == variant)
            {
                all.push(variant.into_owned());
            }
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variants_have_the_configured_case() {
        let spellings = PathSpellings::new(["/Admin/", "/other"]);
        for (path, expected) in [
            ("/ADMIN/X%2F", "/Admin/X%2F /Admin/x%2F"),
            ("/admin", "/Admin /Admin/"),
            ("/other/", "/other"),
            ("/other/page", ""),
            ("/Public/", ""),
            ("/", ""),
        ] {
            assert_eq!(spellings.variants(path).join(" "), expected, "{path}");
        }
    }
}

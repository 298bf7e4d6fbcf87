//! The gateway's login cookies. No backend, snippet or log gets them.

use std::borrow::Cow;
use std::iter;
use std::sync::LazyLock;

use http::HeaderValue;
use memchr::memchr_iter;
use memchr::memmem::Finder;
use portcullis_base::fields::{FieldValue, Fields, Known};

/// Browsers accept a cookie with this prefix only over HTTPS and from the host itself, not from
/// another host in its domain.
pub const PREFIX: &str = "__Host-portcullis-";

/// The prefix for cookies that are limited to one path, which [`PREFIX`] does not allow.
pub const PATH_PREFIX: &str = "__Secure-portcullis-";

static FINDERS: LazyLock<[Finder<'static>; 2]> =
    LazyLock::new(|| [PREFIX, PATH_PREFIX].map(Finder::new));

/// Returns whether a `Cookie` field may contain a login cookie.
pub fn are_in(field: FieldValue<'_>) -> bool {
    has_any(field.as_bytes())
}

fn has_any(field: &[u8]) -> bool {
    FINDERS.iter().any(|finder| finder.find(field).is_some())
}

/// Returns the login cookies in a `Cookie` field, each as its name after [`PREFIX`] and its value.
pub fn find_all(field: FieldValue<'_>) -> impl Iterator<Item = (&[u8], &[u8])> {
    with_prefix(field, PREFIX)
}

#[inline]
pub fn with_prefix<'a>(
    field: FieldValue<'a>,
    prefix: &'static str,
) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
    pairs(field.as_bytes()).filter_map(move |pair| {
        let pair = pair.strip_prefix(prefix.as_bytes())?;
        let (name, value) = pair.split_at_checked(memchr::memchr(b'=', pair)?)?;
        Some((name, value.get(1..)?))
    })
}

/// Returns the field without the login cookies, or `None` if it has no others.
pub fn others(field: FieldValue<'_>) -> Option<HeaderValue> {
    HeaderValue::try_from(join_others(field.as_bytes()))
        .ok()
        .filter(|kept| !kept.is_empty())
}

/// Returns the value of a `Cookie` field without the login cookies. It is unchanged if it has none.
pub fn without(field: &[u8]) -> Cow<'_, [u8]> {
    if has_any(field) {
        join_others(field).into()
    } else {
        field.into()
    }
}

fn join_others(field: &[u8]) -> Vec<u8> {
    let mut kept = Vec::new();
    let is_own = |pair: &[u8]| {
        pair.starts_with(PREFIX.as_bytes()) || pair.starts_with(PATH_PREFIX.as_bytes())
    };

    for pair in pairs(field).filter(|pair| !pair.is_empty() && !is_own(pair)) {
        if kept.is_empty() {
            kept.reserve(field.len());
        } else {
            kept.extend_from_slice(b"; ");
        }
        kept.extend_from_slice(pair);
    }
    kept
}

/// Removes `Set-Cookie` lines with which another server would overwrite a user's login session.
pub fn remove_planted(response: &mut Fields) {
    if response.get_all(Known::SetCookie).any(are_in) {
        let kept: Vec<_> = response
            .get_all(Known::SetCookie)
            .filter(|line| !are_in(*line))
            .map(FieldValue::owned)
            .collect();
        response.remove(Known::SetCookie);
        for line in kept {
            response.append(Known::SetCookie, line);
        }
    }
}

fn pairs(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut start = 0;
    memchr_iter(b';', bytes)
        .chain(iter::once(bytes.len()))
        .filter_map(move |end| {
            let pair = bytes.get(start..end)?;
            start = end + 1;
            Some(pair.trim_ascii())
        })
}

/// A response extension with the gateway's own `Set-Cookie` lines, which are added after header
/// rules and the log have seen the response.
#[derive(Clone, Default)]
pub struct SetCookies(pub Vec<HeaderValue>);

impl SetCookies {
    /// Sets a cookie named [`PREFIX`] plus `name`. A lifetime of 0 deletes the cookie.
    pub fn add(&mut self, name: &str, value: &str, seconds: u64) {
        self.add_for("/", name, value, seconds);
    }

    /// Sets a cookie for `path`. Its name starts with [`PATH_PREFIX`], unless the path is `/`.
    pub fn add_for(&mut self, path: &str, name: &str, value: &str, seconds: u64) {
        let prefix = if path == "/" { PREFIX } else { PATH_PREFIX };
        let line = format!(
            "{prefix}{name}={value}; Max-Age={seconds}; Path={path}; Secure; HttpOnly; \
             SameSite=Lax"
        );
        self.0.extend(HeaderValue::from_bytes(line.as_bytes()));
    }

    /// Makes the browser delete the cookie that was set with this path and name.
    pub fn delete_for(&mut self, path: &str, name: &str) {
        self.add_for(path, name, "", 0);
    }
}

#[cfg(test)]
mod tests {
    use portcullis_base::fields::AsValue;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn each_cookie_is_either_taken_or_kept(
            cookies in prop::collection::vec((any::<bool>(), "[a-z_-]{1,20}", "[a-z=]{0,9}", " {0,2}"), 0..6),
        ) {
            let written = cookies.iter().map(|(is_own, name, value, space)| {
                format!("{space}{}{name}={value}", if *is_own { PREFIX } else { "" })
            });
            let field = HeaderValue::try_from(written.collect::<Vec<_>>().join(";")).unwrap();
            let (own, other): (Vec<_>, Vec<_>) = cookies.iter().partition(|(is_own, ..)| *is_own);
            let own: Vec<_> = own.iter().map(|(_, name, value, _)| (name.as_bytes(), value.as_bytes())).collect();
            let other: Vec<_> = other.iter().map(|(_, name, value, _)| format!("{name}={value}")).collect();
            prop_assert_eq!(are_in(field.as_value()), !own.is_empty());
            prop_assert_eq!(find_all(field.as_value()).collect::<Vec<_>>(), own);
            let kept = others(field.as_value()).map(|it| it.to_str().unwrap().to_owned());
            prop_assert_eq!(kept, (!other.is_empty()).then(|| other.join("; ")));
        }
    }
}

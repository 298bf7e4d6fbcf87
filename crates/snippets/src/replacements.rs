//! nginx's `proxy_redirect`, `proxy_cookie_domain` and `proxy_cookie_path`, which fix the redirects
//! and cookies of a backend that does not know its public URL.

use http::header::{LOCATION, REFRESH, SET_COOKIE};
use http::{HeaderName, HeaderValue};
use portcullis_base::fields::Fields;
use portcullis_base::regex::{BoundedRegex, Bounds, RegexOptions};
use portcullis_base::work;

use super::facts::ResponseValues;
use super::request_text::{RequestText, RequestValues};
use super::syntax;

/// The part of a response that a [`ResponseReplacement`] changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponsePart {
    /// The URL in `Location` and `Refresh`.
    Redirect,
    CookieDomain,
    CookiePath,
}

impl ResponsePart {
    pub const ALL: [Self; 3] = [Self::Redirect, Self::CookieDomain, Self::CookiePath];
}

/// One `proxy_redirect`, `proxy_cookie_domain` or `proxy_cookie_path`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResponseReplacement {
    pub part: ResponsePart,
    pub from: ReplacementPattern,
    pub to: RequestText,
}

/// The text or pattern that a [`ResponseReplacement`] searches for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplacementPattern {
    /// A whole domain, or the start of a URL or path.
    Text(RequestText),
    /// A match replaces the whole value.
    Pattern(BoundedRegex),
}

impl ReplacementPattern {
    /// Parses the first argument. `~` starts a regular expression, and `~*` a case-insensitive one.
    pub fn parse(part: ResponsePart, text: &str, own: &[Box<str>]) -> Option<Self> {
        let Some(pattern) = text.strip_prefix('~') else {
            return RequestText::parse_with_own(text, own).ok().map(Self::Text);
        };

        let ignores_case = pattern.starts_with('*') || part == ResponsePart::CookieDomain;
        let options = RegexOptions {
            ignores_case,
            ..RegexOptions::default()
        };
        BoundedRegex::with(pattern.trim_start_matches('*'), options, Bounds::USUAL)
            .ok()
            .map(Self::Pattern)
    }
}

/// Returns whether a value requests no replacement. `default` replaces nginx's internal name for a
/// backend, which backends never see.
pub fn is_off(text: &str) -> bool {
    matches!(text, "" | "off" | "default")
}

impl ResponseReplacement {
    /// Returns `None` if `from` or `to` is invalid. `own` lists the variables that snippets assign.
    pub fn new(part: ResponsePart, from: &str, to: &str, own: &[Box<str>]) -> Option<Self> {
        Some(Self {
            part,
            from: ReplacementPattern::parse(part, from, own)?,
            to: RequestText::parse_in_snippet(to, own).ok()?,
        })
    }

    /// Parses `FROM TO`, each optionally in quotes.
    pub fn parse(part: ResponsePart, text: &str, own: &[Box<str>]) -> Option<Self> {
        let [from, to] = &syntax::words(text)?[..] else {
            return None;
        };
        Self::new(part, from, to, own)
    }

    pub fn pattern(&self) -> Option<&BoundedRegex> {
        if let ReplacementPattern::Pattern(pattern) = &self.from {
            Some(pattern)
        } else {
            None
        }
    }

    /// Resolves the variables, because the request is no longer available when the response
    /// arrives.
    #[must_use]
    pub fn for_request(&self, request: &RequestValues<'_>) -> Self {
        let from = match &self.from {
            ReplacementPattern::Text(text) => ReplacementPattern::Text(text.with_request(request)),
            ReplacementPattern::Pattern(_) => self.from.clone(),
        };
        Self {
            part: self.part,
            from,
            to: self.to.with_request(request),
        }
    }

    /// Returns whether the replacement uses a response variable.
    pub fn reads_response(&self) -> bool {
        self.to.reads_response()
            || matches!(&self.from, ReplacementPattern::Text(text) if text.reads_response())
    }

    /// Fills in the response variables in a result of [`Self::for_request`].
    pub fn set_response(&mut self, response: &ResponseValues<'_>) {
        if let ReplacementPattern::Text(text) = &mut self.from {
            text.set_response(response);
        }
        self.to.set_response(response);
    }

    /// Returns the new value, or `None` if this rule does not match. A plain text matches the start
    /// of a URL or a path, but a domain only as a whole.
    fn replace(&self, value: &str) -> Option<String> {
        let from = match &self.from {
            ReplacementPattern::Pattern(pattern) => {
                return Some(self.to.fill_groups(&pattern.groups(value)?));
            }
            ReplacementPattern::Text(from) => from.fill_groups(&[]),
        };

        if self.part != ResponsePart::CookieDomain {
            return value
                .strip_prefix(&from)
                .map(|rest| self.to.fill_groups(&[]) + rest);
        }

        // A leading dot is ignored (RFC 6265, section 5.2.3), except by old clients, so the result
        // keeps it.
        let is_same = value
            .trim_start_matches('.')
            .eq_ignore_ascii_case(from.trim_start_matches('.'));
        if !is_same {
            return None;
        }
        let to = self.to.fill_groups(&[]);
        Some(if value.starts_with('.') && !to.starts_with('.') {
            format!(".{to}")
        } else {
            to
        })
    }
}

/// Adds the `inner` replacements. As in nginx, they override the `outer` ones of the same kind.
pub(super) fn nest(outer: &mut Vec<ResponseReplacement>, inner: &[ResponseReplacement]) {
    for part in ResponsePart::ALL {
        if inner.iter().any(|rule| rule.part == part) {
            outer.retain(|rule| rule.part != part);
        }
    }
    outer.extend_from_slice(inner);
}

/// Applies the first matching replacement to each value. The replacements must come from
/// [`ResponseReplacement::for_request`]. Returns whether one matched `Location`.
pub fn apply(replacements: &[ResponseReplacement], headers: &mut Fields) -> bool {
    let replace_url = |url: &str| first_replacement(replacements, ResponsePart::Redirect, url);
    let has_new_location = edit(headers, LOCATION, replace_url);

    edit(headers, REFRESH, |refresh| {
        let url_start = refresh.to_ascii_lowercase().find("url=")? + "url=".len();
        let (delay, url) = refresh.split_at_checked(url_start)?;
        Some(format!("{delay}{}", replace_url(url)?))
    });

    edit(headers, SET_COOKIE, |cookie| {
        let (pair, attributes) = cookie.split_once(';')?;
        let mut cookie = pair.to_owned();
        for attribute in attributes.split(';') {
            let replaced = replace_attribute(replacements, attribute);
            cookie.push(';');
            cookie.push_str(replaced.as_deref().unwrap_or(attribute));
        }
        Some(cookie)
    });
    has_new_location
}

#[inline]
fn first_replacement(
    rules: &[ResponseReplacement],
    part: ResponsePart,
    value: &str,
) -> Option<String> {
    let affordable = rules
        .iter()
        .take_while(|_| work::spend(20 + value.len() / 8));
    affordable
        .filter(|rule| rule.part == part)
        .find_map(|rule| rule.replace(value))
}

#[inline]
fn replace_attribute(rules: &[ResponseReplacement], attribute: &str) -> Option<String> {
    let (name, value) = attribute.split_once('=')?;
    let part = match name.trim().to_ascii_lowercase().as_str() {
        "domain" => ResponsePart::CookieDomain,
        "path" => ResponsePart::CookiePath,
        _ => return None,
    };
    let value = first_replacement(rules, part, value.trim())?;
    Some(format!("{name}={value}"))
}

/// Applies `change` to each line of the header `name`. Returns whether any line was replaced.
pub fn edit(
    headers: &mut Fields,
    name: HeaderName,
    change: impl Fn(&str) -> Option<String>,
) -> bool {
    let mut is_changed = false;
    headers.edit(|other, value| {
        if *other != name {
            return None;
        }

        let text = str::from_utf8(value.as_bytes()).ok()?;
        let changed = HeaderValue::from_bytes(change(text)?.as_bytes()).ok()?;
        is_changed = true;
        Some(changed)
    });
    is_changed
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::ResponsePart::{CookieDomain, CookiePath, Redirect};
    use super::*;

    fn replaced(replacement: ResponseReplacement, name: &HeaderName, value: &str) -> String {
        let value = HeaderValue::from_bytes(value.as_bytes()).unwrap();
        let mut headers = Fields::from_iter([(name, value)]);
        apply(&[replacement], &mut headers);
        String::from_utf8(headers.get(name).unwrap().as_bytes().to_vec()).unwrap()
    }

    #[test]
    fn replaces_like_nginx() {
        for (part, rule, name, value, expected) in [
            (
                Redirect,
                "http:// https://",
                LOCATION,
                "http://a/http://",
                "https://a/http://",
            ),
            (
                Redirect,
                "http:// https://",
                LOCATION,
                "/?to=http://a",
                "/?to=http://a",
            ),
            (
                Redirect,
                "/ /app/",
                REFRESH,
                "5; URL=/next",
                "5; URL=/app/next",
            ),
            (
                Redirect,
                r"~*^HTTP://(\w+):80(/.*) https://$1$2",
                LOCATION,
                "http://a:80/b",
                "https://a/b",
            ),
            (
                CookieDomain,
                "app.local a.test",
                SET_COOKIE,
                "a=b; domain=.APP.local",
                "a=b; domain=.a.test",
            ),
            (
                CookieDomain,
                "app a.test",
                SET_COOKIE,
                "a=b; Domain=app.local",
                "a=b; Domain=app.local",
            ),
            (
                CookiePath,
                "/ /app/",
                SET_COOKIE,
                "path=/; Path=/x; Secure",
                "path=/; Path=/app/x; Secure",
            ),
            (
                CookiePath,
                "/ \"/; HttpOnly\"",
                SET_COOKIE,
                "a=b; Path=/",
                "a=b; Path=/; HttpOnly",
            ),
            (CookiePath, "/ /app/", LOCATION, "/x", "/x"),
        ] {
            assert_eq!(
                replaced(
                    ResponseReplacement::parse(part, rule, &[]).unwrap(),
                    &name,
                    value
                ),
                expected,
                "{rule}"
            );
        }
        for rule in ["/", "a b c", "a b; deny all", "~( b", "a $unknown"] {
            assert_eq!(
                ResponseReplacement::parse(CookiePath, rule, &[]),
                None,
                "{rule}"
            );
        }
    }

    proptest! {
        #[test]
        fn cookie_name_and_value_are_unchanged(rule in "[~*/().a]{1,5} [/$1a]{1,5}", rest in "( ?Path=|[;=/aü]){0,12}") {
            if let Some(replacement) = ResponseReplacement::parse(CookiePath, &rule, &[]) {
                let cookie = replaced(replacement, &SET_COOKIE, &format!("Path=/a;{rest}"));
                prop_assert!(cookie.starts_with("Path=/a;"));
            }
        }
    }
}

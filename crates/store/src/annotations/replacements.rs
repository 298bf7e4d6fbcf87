//! Replacements in the redirects and cookies of backends.

use portcullis_snippets::replacements::{Replacement, ResponsePart, Search, is_off};
use portcullis_snippets::request_text::RequestText;

use super::row::OnInvalid::Ignored;
use super::row::{Annotation, Invalid, Reader, annotations};

const PAIR: &str = "`off`, or the old and the new value, separated by a space";

const DOMAIN: Reader<Option<Replacement>> = Reader {
    expects: PAIR,
    read: |value| {
        unless_off(value.text, |text| {
            Replacement::parse(ResponsePart::CookieDomain, text, value.variables)
        })
    },
};

const PATH: Reader<Option<Replacement>> = Reader {
    expects: PAIR,
    read: |value| {
        unless_off(value.text, |text| {
            Replacement::parse(ResponsePart::CookiePath, text, value.variables)
        })
    },
};

const FROM: Reader<Option<Search>> = Reader {
    expects: "`off`, the start of a URL, or `~` and a regular expression",
    read: |value| {
        unless_off(value.text, |text| {
            Search::parse(ResponsePart::Redirect, text, value.variables)
        })
    },
};

const TO: Reader<Option<RequestText>> = Reader {
    expects: "`off`, or a text with the variables of `auth-cache-key` and `$1` to `$9`",
    read: |value| {
        unless_off(value.text, |text| {
            RequestText::parse_in_snippet(text, value.variables).ok()
        })
    },
};

fn unless_off<T>(text: &str, parse: impl Fn(&str) -> Option<T>) -> Result<Option<T>, Invalid> {
    if is_off(text) {
        Ok(None)
    } else {
        parse(text).map(Some).ok_or(Invalid::Value)
    }
}

pub const ROWS: &[Annotation] = annotations! {
    /// Start of the URLs in `Location` and `Refresh` headers of the backend that
    /// `proxy-redirect-to` replaces. `~` starts a regular expression, `~*` one that ignores case; a
    /// match replaces the whole URL.
    "proxy-redirect-from": FROM => |stated, from| stated.replacements.redirect_from = Some(from),
        Ignored, "the setting `proxy-redirect-from`", "http://";
    /// Replacement for `proxy-redirect-from`. `$1` to `$9` are the groups of its regular
    /// expression.
    "proxy-redirect-to": TO => |stated, to| stated.replacements.redirect_to = to,
        Ignored, "no replacement", "https://";
    /// Replaces the `Domain` of cookies that the backend sets. Supports the regular expressions and
    /// variables of `proxy-redirect-from` and `proxy-redirect-to`.
    "proxy-cookie-domain":
        DOMAIN => |stated, domain| stated.replacements.cookies.push((ResponsePart::CookieDomain, domain)),
        Ignored, "the setting `proxy-cookie-domain`", "shop.internal $host";
    /// Replaces the start of the `Path` of cookies that the backend sets, like
    /// `proxy-cookie-domain`.
    "proxy-cookie-path": PATH => |stated, path| stated.replacements.cookies.push((ResponsePart::CookiePath, path)),
        Ignored, "the setting `proxy-cookie-path`", "/ /shop/";
};

//! The values that backends can read for one query parameter, cookie or header field
//! (`docs/adr/0067-guards-and-readings.md`).
//!
//! Frameworks differ in two ways. They take different *occurrences* of a name, such as the first or
//! the last, and they *decode* its value differently. Routes, snippets and mesh policies all use
//! this module. Its results are incomplete once the [`work`] allowance is exhausted.

pub(crate) mod decoding;

use std::borrow::Cow;

use http::HeaderName;
use http::header::COOKIE;
use portcullis_base::fields::Fields;
use portcullis_base::work;

use self::decoding::{before, form_decoded, percent_decoded, trimmed, unquoted};

/// The cost of each occurrence, and of each decoded byte in it, in work units.
const OCCURRENCE_COST: usize = 100;
const BYTE_COST: usize = 8;

/// Express and PHP ignore any parameters beyond this number.
const MAX_PARAMETERS: usize = 1000;

/// List-valued headers that ordinary clients and proxies split into several lines. No single line
/// is their value.
const LIST_FIELDS: [&str; 7] = [
    "accept",
    "accept-encoding",
    "accept-language",
    "cache-control",
    "forwarded",
    "via",
    "x-forwarded-for",
];

/// One place in a request where some backend finds a name.
pub struct Occurrence<'a> {
    pub sent: Cow<'a, [u8]>,
    /// The other values that backends can decode from it. Usually there are none.
    decoded: Vec<Vec<u8>>,
}

impl<'a> Occurrence<'a> {
    pub(crate) fn new(sent: impl Into<Cow<'a, [u8]>>) -> Self {
        Self {
            sent: sent.into(),
            decoded: Vec::new(),
        }
    }

    /// Returns the value as it was sent, followed by the decoded values.
    pub fn forms(&self) -> impl Iterator<Item = &[u8]> {
        let decoded = self.decoded.iter().map(Vec::as_slice);
        [&*self.sent].into_iter().chain(decoded)
    }

    pub(crate) fn add(&mut self, decoded: &[u8]) {
        if self.forms().all(|known| known != decoded) && work::spend(cost_of(decoded)) {
            self.decoded.push(decoded.to_vec());
        }
    }
}

/// Every value that backends can read for one name.
pub struct PossibleValues<'a> {
    pub occurrences: Vec<Occurrence<'a>>,
    /// Whether some backend finds none of the occurrences.
    pub may_be_absent: bool,
}

impl<'a> PossibleValues<'a> {
    /// Returns the values that backends can read for the query parameter whose decoded name is
    /// `wanted`. Frameworks differ in which occurrence they take and how they decode it, so a guard
    /// must check all of them. The result is incomplete if the request's work allowance runs out;
    /// the costs are roughly nanoseconds.
    pub fn of_parameter(query: &'a str, wanted: &str) -> Self {
        let mut values = Self::absent();
        for (position, pair) in split(query.as_bytes(), b"&").enumerate() {
            if !work::spend(30 + 2 * pair.len()) {
                break;
            }

            // Older versions of Python, Rack and Go also split at `;`.
            let parts = [pair].into_iter().chain(split(pair, b";").skip(1));
            for part in parts {
                let (name, value) = name_and_value(part);
                let name = form_decoded(name);
                if !is_taken_for(&name, wanted) || !work::spend(cost_of(value)) {
                    continue;
                }

                // The value of `a[key]` is not a value of `a`, but in PHP it overwrites `a`.
                let value = if is_member_of(&name, wanted) {
                    &[]
                } else {
                    value
                };
                let mut occurrence = Occurrence::new(value);
                occurrence.add(&form_decoded(value));

                // A backend may also end the value at `;` or `#`.
                occurrence.add(&form_decoded(before(value, b";#")));
                values.occurrences.push(occurrence);

                // Only a plain occurrence is certain to be found by every backend: one that did not
                // need the split at `;`, and has the name itself rather than a variant such as
                // `a[]`. Express and PHP also ignore the parameters beyond `MAX_PARAMETERS`.
                let is_plain =
                    part.len() == pair.len() && name.eq_ignore_ascii_case(wanted.as_bytes());
                if is_plain && position < MAX_PARAMETERS {
                    values.may_be_absent = false;
                }
            }
        }
        values
    }

    /// Returns the values that backends can read for the cookie `wanted`. Frameworks parse cookies
    /// differently, so a guard must check all of them. The result is incomplete if the request's
    /// work allowance runs out; the costs are roughly nanoseconds.
    pub fn of_cookie(headers: &'a Fields, wanted: &str) -> Self {
        let mut values = Self::absent();
        let mut is_in_quotes = false;

        let lines = headers.get_all(COOKIE);
        for pair in lines.flat_map(|line| split(line.as_bytes(), b";")) {
            if !work::spend(30 + 4 * pair.len()) {
                break;
            }
            let pair = pair.trim_ascii_start();

            // Older versions of nginx also split at commas, and Python's `http.cookies` at spaces.
            // The first part is covered by the whole pair, and a part without `=` is not a cookie.
            let parts = split(pair, b", \t").skip(1);
            let parts = parts.filter(|part| part.contains(&b'='));
            for part in [pair].into_iter().chain(parts) {
                let (name, value) = name_and_value(part);
                if is_taken_for(&form_decoded(trimmed(name)), wanted) && work::spend(cost_of(value))
                {
                    values.occurrences.push(cookie_value(value));
                }
            }

            // Flask continues a quoted value past a `;`, so a cookie inside such quotes may not be
            // found.
            if !is_in_quotes && before(pair, b"=").eq_ignore_ascii_case(wanted.as_bytes()) {
                values.may_be_absent = false;
            }

            // The quotes stay open unless the pair ends with a quote that is neither escaped nor
            // the opening one.
            let (_, value) = name_and_value(pair);
            let opens = !is_in_quotes && value.trim_ascii_start().starts_with(b"\"");
            let closes = pair.ends_with(b"\"")
                && !pair.ends_with(b"\\\"")
                && !(opens && value.trim_ascii_start().len() == 1);
            is_in_quotes = (is_in_quotes || opens) && !closes;
        }
        values
    }

    /// Returns the values that backends can read for a header. Without `keeps_underscores`,
    /// backends get no headers with `_` in their names.
    pub fn of_field(headers: &'a Fields, name: &HeaderName, keeps_underscores: bool) -> Self {
        let lines = field_lines(headers, name, keeps_underscores);
        let mut occurrences = Vec::new();

        // Several lines are normal for a list, so they form one occurrence instead of competing
        // ones.
        if lines.len() > 1 && LIST_FIELDS.contains(&name.as_str()) {
            occurrences.push(Occurrence {
                sent: lines.join(&b", "[..]).into(),
                decoded: lines.iter().map(|line| line.to_vec()).collect(),
            });
        } else {
            occurrences.extend(lines.iter().map(|line| field_value(name, line)));
        }

        // WSGI servers join lines with a comma. Node.js and PHP add a space.
        if lines.len() > 1
            && let Some(first) = occurrences.first_mut()
        {
            first.add(&lines.join(&b","[..]));
            first.add(&lines.join(&b", "[..]));
        }
        Self {
            occurrences,
            may_be_absent: !headers.contains(name),
        }
    }

    /// Returns each form of each occurrence.
    pub fn all(&self) -> impl Iterator<Item = &[u8]> {
        self.occurrences.iter().flat_map(Occurrence::forms)
    }

    fn absent() -> Self {
        Self {
            occurrences: Vec::new(),
            may_be_absent: true,
        }
    }

    pub(crate) fn single(occurrence: Occurrence<'a>) -> Self {
        Self {
            occurrences: vec![occurrence],
            may_be_absent: false,
        }
    }
}

/// Returns the lines of the header `name`, and of any header that a backend could mistake for it.
pub fn field_lines<'a>(
    headers: &'a Fields,
    name: &HeaderName,
    keeps_underscores: bool,
) -> Vec<&'a [u8]> {
    let mut lines: Vec<_> = headers.get_all(name).map(|line| line.as_bytes()).collect();

    let may_have_aliases = headers.may_have_odd_names() || name.as_str().contains(['_', '.']);
    if may_have_aliases && work::spend(headers.len() * (10 + name.as_str().len())) {
        for (other, line) in headers.iter() {
            let is_alias = other != name && is_spelling_of(other.as_str(), name.as_str());
            if is_alias && (keeps_underscores || !other.as_str().contains('_')) {
                lines.push(line.as_bytes());
            }
        }
    }

    if lines.len() > 1 {
        work::spend(lines.iter().map(|line| 30 + line.len() / 4).sum());
    }
    lines
}

/// Returns whether a backend could treat two lower-case header names as the same. CGI variables use
/// `_` for all punctuation.
#[inline]
pub fn is_spelling_of(name: &str, other: &str) -> bool {
    let is_alike =
        |(a, b): (u8, u8)| a == b || !(a.is_ascii_alphanumeric() || b.is_ascii_alphanumeric());
    name.len() == other.len() && name.bytes().zip(other.bytes()).all(is_alike)
}

/// Returns whether a backend could treat the decoded `name` of a parameter or cookie as `wanted`.
fn is_taken_for(name: &[u8], wanted: &str) -> bool {
    // ASP.NET ignores case. PHP replaces `.`, space and `[` with `_`.
    let is_alike = |(a, b): (&u8, &u8)| {
        a.eq_ignore_ascii_case(b) || (b"_. [".contains(a) && b"_. [".contains(b))
    };
    // `a[]` and `a[0]` are items of `a`, and PHP ends a name at NUL.
    let matches = |name: &[u8]| {
        name.split_at_checked(wanted.len())
            .is_some_and(|(start, rest)| {
                start.iter().zip(wanted.as_bytes()).all(is_alike)
                    && rest.first().is_none_or(|byte| b"[]\0".contains(byte))
            })
    };

    // PHP skips leading spaces, its built-in server also skips a second `?`, and Express reads
    // `[a]` as `a`.
    let mut stripped = name;
    while let [b' ' | b'?' | b'[' | b']', rest @ ..] = stripped {
        stripped = rest;
    }
    work::spend(10) && (matches(name.trim_ascii_start()) || matches(stripped))
}

/// Returns whether `name` has the form `wanted[key]`. An index or empty brackets make a list
/// instead.
fn is_member_of(name: &[u8], wanted: &str) -> bool {
    let rest = name.strip_prefix(wanted.as_bytes());
    matches!(rest, Some([b'[', first, .., b']']) if first.is_ascii_alphabetic())
}

fn cookie_value(sent: &[u8]) -> Occurrence<'_> {
    let mut occurrence = Occurrence::new(sent);
    for value in [trimmed(sent), before(trimmed(sent), b", \t")] {
        let value = unquoted(value);
        occurrence.add(&value);
        occurrence.add(&percent_decoded(&value));
        occurrence.add(&form_decoded(&value));
    }
    occurrence
}

/// Returns the readings of one header line. Frameworks pass most headers on unchanged, but parse
/// the ones handled here.
pub(crate) fn field_value<'a>(name: &HeaderName, line: &'a [u8]) -> Occurrence<'a> {
    let mut occurrence = Occurrence::new(line);
    match name.as_str() {
        "host" if work::spend(cost_of(line)) => {
            let lower = line.to_ascii_lowercase();
            occurrence.add(&lower);
            if !lower.starts_with(b"[") {
                let (host, port) = lower.split_at(before(&lower, b":").len());
                let host = host.strip_suffix(b".").unwrap_or(host);
                occurrence.add(host);
                occurrence.add(&[host, port].concat());
            }
        }
        "content-type" | "upgrade" if work::spend(cost_of(line)) => {
            occurrence.add(&before(line, b";, \t").to_ascii_lowercase());
        }
        "cookie" if work::spend(cost_of(line)) => occurrence.add(&decoding::plain_cookies(line)),
        _ => {}
    }
    occurrence
}

fn split<'a>(text: &'a [u8], separators: &'static [u8]) -> impl Iterator<Item = &'a [u8]> {
    text.split(move |byte| separators.contains(byte))
}

fn name_and_value(pair: &[u8]) -> (&[u8], &[u8]) {
    let name = before(pair, b"=");
    (name, pair.get(name.len() + 1..).unwrap_or_default())
}

pub(crate) fn cost_of(value: &[u8]) -> usize {
    OCCURRENCE_COST + BYTE_COST * value.len()
}

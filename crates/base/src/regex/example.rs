//! Generates example texts that an expression matches.

use regex_syntax::hir::literal::{Extractor, Seq};
use regex_syntax::hir::{Class, Hir, HirKind};

use super::{BoundedRegex, RegexOptions, syntax};
use crate::work;

/// The maximum length of an example, in bytes.
const MAX_LENGTH: usize = 1024;

/// The most branches that get an example, besides the first.
const MAX_BRANCHES: usize = 31;

/// Work units to parse one byte of an expression.
const PARSE_COST: usize = 500;

impl BoundedRegex {
    /// Returns matching texts in printable ASCII, including the optional parts if possible. Each
    /// takes another branch of the alternations.
    pub fn examples(&self) -> Vec<String> {
        let mut all = Vec::new();
        if !work::spend(PARSE_COST * self.0.text.len()) {
            return all;
        }
        let Ok(hir) = syntax::parse(&self.0.text, self.0.options) else {
            return all;
        };

        for branch in 0..=self.0.text.matches('|').count().min(MAX_BRANCHES) {
            let example = [1, 0].into_iter().find_map(|min_repetitions| {
                let mut text = String::new();
                append(&hir, (branch, min_repetitions), &mut text)?;
                self.is_match(text.as_bytes()).then_some(text)
            });
            if let Some(example) = example.filter(|it| !all.contains(it)) {
                all.push(example);
            }
        }
        all
    }

    /// Returns how much of the start of `text` the expression spells out, in any of its branches.
    /// For `/(api|v2)/hooks/.*`, that can be `/api/hooks`.
    pub fn spelled_length(&self, text: &str) -> usize {
        let starts = self.0.starts.get_or_init(|| {
            let options = RegexOptions {
                ignores_case: false,
                ..self.0.options
            };
            let hir = syntax::parse(&self.0.text, options).ok();
            hir.map_or_else(Seq::infinite, |it| {
                Extractor::new().limit_class(1).extract(&it)
            })
        });

        let mut longest = 0;
        for start in starts.literals().unwrap_or_default() {
            if let Some(own) = text.get(..start.len())
                && own.as_bytes().eq_ignore_ascii_case(start.as_bytes())
            {
                longest = longest.max(own.trim_end_matches('/').len());
            }
        }
        longest
    }
}

/// Appends a text that `hir` matches. Returns `None` if there is none within the maximum length.
fn append(hir: &Hir, choices: (usize, u32), text: &mut String) -> Option<()> {
    let (branch, min_repetitions) = choices;
    match hir.kind() {
        HirKind::Empty | HirKind::Look(_) => {}
        HirKind::Literal(literal) => text.push_str(str::from_utf8(&literal.0).ok()?),
        HirKind::Class(class) => text.push(member(class)?),
        HirKind::Capture(group) => append(&group.sub, choices, text)?,
        HirKind::Alternation(all) => append(all.get(branch % all.len())?, choices, text)?,
        HirKind::Concat(parts) => {
            for part in parts {
                append(part, choices, text)?;
            }
        }
        HirKind::Repetition(repetition) => {
            let start = text.len();
            let count = repetition.min.max(min_repetitions) as usize;
            if count > 0 {
                append(&repetition.sub, choices, text)?;
                let once = text.split_off(start);
                if once.len().saturating_mul(count) > MAX_LENGTH {
                    return None;
                }
                text.push_str(&once.repeat(count));
            }
        }
    }
    (text.len() <= MAX_LENGTH).then_some(())
}

/// Picks a character from `class`, preferring ones that are unlikely to complete a word.
fn member(class: &Class) -> Option<char> {
    let contains = |byte: &u8| match class {
        Class::Bytes(class) => class
            .iter()
            .any(|range| (range.start()..=range.end()).contains(byte)),
        Class::Unicode(class) => class
            .iter()
            .any(|range| (range.start()..=range.end()).contains(&char::from(*byte))),
    };
    (*b"q0")
        .into_iter()
        .chain(b'a'..=b'z')
        .chain(b'!'..=b'~')
        .find(contains)
        .map(char::from)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::regex::Bounds;

    #[test]
    fn each_branch_has_an_example_and_a_spelled_start() {
        let regex = BoundedRegex::new("/(api|v2)/hooks/.*", Bounds::USUAL).unwrap();
        assert_eq!(regex.examples(), ["/api/hooks/q", "/v2/hooks/q"]);
        assert_eq!(regex.spelled_length("/V2/hooks/a"), "/v2/hooks".len());
        assert_eq!(regex.spelled_length("/v3/hooks/a"), 0);
    }

    #[test]
    fn examples_match_and_are_short() {
        for (pattern, expected) in [
            (r"/v[1-3]+/(admin|staff)(/|$)(.*)", Some("/v1/admin/q")),
            (r"(?i)/Admin\d{2}", Some("/admin00")),
            (r"/admin$.*", Some("/admin")),
            (r"a$b", None),
            (r"(a{50}){50}", None),
        ] {
            let example = BoundedRegex::new(pattern, Bounds::USUAL)
                .unwrap()
                .examples()
                .into_iter()
                .next();
            assert_eq!(example.as_deref(), expected, "{pattern}");
        }
    }
}

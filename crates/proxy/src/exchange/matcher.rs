//! Matches header values and request targets against pattern lists from the settings.

use portcullis_base::regex::{BoundedRegex, Bounds, RegexOptions};
use portcullis_settings::map_pattern::{MapPattern, MapPatternKind};

/// The limits are higher than for Ingresses, because only administrators change the settings.
const BOUNDS: Bounds = Bounds {
    text: 16 << 10,
    automaton: 2 << 20,
};

/// Matches if any of the patterns does.
pub struct Matcher {
    /// The literal patterns, in lower case.
    texts: Vec<Vec<u8>>,
    expressions: Vec<BoundedRegex>,
    /// A pattern is too large to compile.
    is_incomplete: bool,
}

impl Matcher {
    /// Compiles `patterns`. Returns `None` for an empty list.
    pub fn new(patterns: &[MapPattern]) -> Option<Self> {
        let mut matcher = Self {
            texts: Vec::new(),
            expressions: Vec::new(),
            is_incomplete: false,
        };

        for pattern in patterns {
            let (text, ignores_case) = match pattern.compared() {
                MapPatternKind::Text(text) => {
                    matcher.texts.push(text.to_ascii_lowercase().into_bytes());
                    continue;
                }
                MapPatternKind::Expression { text, ignores_case } => (text, ignores_case),
            };

            let options = RegexOptions {
                ignores_case,
                ..RegexOptions::default()
            };
            match BoundedRegex::with(text, options, BOUNDS) {
                Ok(expression) => {
                    expression.compile();
                    matcher.expressions.push(expression);
                }
                Err(_) => matcher.is_incomplete = true,
            }
        }

        (!patterns.is_empty()).then_some(matcher)
    }

    /// Like [`Self::matches`], but a pattern that is too large to compile matches everything, so
    /// that a blocklist fails closed.
    pub fn may_match(&self, text: &[u8]) -> bool {
        self.is_incomplete || self.matches(text)
    }

    /// Returns whether one of the patterns that could be compiled matches.
    pub fn matches(&self, text: &[u8]) -> bool {
        self.texts
            .iter()
            .any(|known| known.eq_ignore_ascii_case(text))
            || self
                .expressions
                .iter()
                .any(|expression| expression.is_match(text))
    }
}

#[cfg(test)]
mod tests {
    use portcullis_settings::field::SettingUnit;
    use portcullis_settings::value::{Raw, SettingValue};

    use super::*;

    fn matcher(list: &str) -> Option<Matcher> {
        Matcher::new(&Vec::parse(&Raw::Text(list.into()), SettingUnit::None).unwrap())
    }

    #[test]
    fn texts_must_match_completely_and_expressions_partially() {
        let list = matcher("Some Bot/1.0, ~scan, ~*^evil").unwrap();
        for (text, expected) in [
            ("some bot/1.0", true),
            ("Some Bot/1.0 beta", false),
            ("a scanner", true),
            ("a Scanner", false),
            ("EVIL", true),
            ("no evil", false),
            ("", false),
        ] {
            assert_eq!(list.matches(text.as_bytes()), expected, "{text}");
        }
        assert!(matcher("").is_none());
    }

    #[test]
    fn an_oversized_pattern_may_match_anything() {
        let list = matcher("~a{1000}{1000}, known").unwrap();
        assert!(list.may_match(b"other"));
        assert!(!list.matches(b"other"));
        assert!(list.matches(b"known"));
    }
}

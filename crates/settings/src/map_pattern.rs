//! Patterns as in nginx's `map` directive: case-insensitive text, a regular expression after `~`,
//! or a case-insensitive one after `~*`.

use regex_syntax::ParserBuilder;
use serde_json::Value as Json;

use super::field::SettingUnit;
use super::value::SettingScalar;

/// A pattern as it was written. If it is a regular expression, it has been validated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MapPattern(String);

/// Parsed [`MapPattern`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MapPatternKind<'a> {
    Text(&'a str),
    Expression { text: &'a str, ignores_case: bool },
}

impl MapPattern {
    pub fn compared(&self) -> MapPatternKind<'_> {
        match (self.0.strip_prefix("~*"), self.0.strip_prefix('~')) {
            (Some(text), _) => MapPatternKind::Expression {
                text,
                ignores_case: true,
            },
            (None, Some(text)) => MapPatternKind::Expression {
                text,
                ignores_case: false,
            },
            // A backslash escapes a leading `~`.
            (None, None) => MapPatternKind::Text(self.0.strip_prefix('\\').unwrap_or(&self.0)),
        }
    }
}

impl SettingScalar for MapPattern {
    /// Spaces do not separate patterns, because user agents contain them.
    const SEPARATORS: &[char] = &[',', '\n'];

    fn read(text: &str, _: SettingUnit) -> Option<Self> {
        // Quotes are removed, because patterns are often copied from an nginx configuration.
        let quoted = |quote| text.strip_prefix(quote)?.strip_suffix(quote);
        let pattern = Self(
            quoted('"')
                .or_else(|| quoted('\''))
                .unwrap_or(text)
                .to_owned(),
        );

        let valid = match pattern.compared() {
            MapPatternKind::Text(text) => !text.is_empty(),
            MapPatternKind::Expression { text, .. } => ParserBuilder::new()
                .unicode(false)
                .utf8(false)
                .build()
                .parse(text)
                .is_ok(),
        };
        valid.then_some(pattern)
    }

    fn write(&self, _: SettingUnit) -> Json {
        Json::from(self.0.as_str())
    }

    fn expected(_: SettingUnit) -> String {
        "text, or ~ or ~* followed by a regular expression without lookaround and backreferences"
            .into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_patterns() {
        let expression =
            |text, ignores_case| Some(MapPatternKind::Expression { text, ignores_case });
        for (written, expected) in [
            ("curl/7.88.1", Some(MapPatternKind::Text("curl/7.88.1"))),
            ("\"Some Bot\"", Some(MapPatternKind::Text("Some Bot"))),
            ("\\~tilde", Some(MapPatternKind::Text("~tilde"))),
            ("~^bot", expression("^bot", false)),
            ("~*.*example\\.com.*", expression(".*example\\.com.*", true)),
            ("'~*(?i)a'", expression("(?i)a", true)),
            ("~(?=a)", None),
            ("~(", None),
            ("", None),
        ] {
            let pattern = MapPattern::read(written, SettingUnit::None);
            assert_eq!(
                pattern.as_ref().map(MapPattern::compared),
                expected,
                "{written}"
            );
        }
    }
}

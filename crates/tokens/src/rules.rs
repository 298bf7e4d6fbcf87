//! Required claims, written as `groups = admin or "Domain Admins", email_verified = true, sub`.
//!
//! Alternatives are separated by a word, because values contain all the usual separators:
//! `auth0|123`, `read:all`.

use std::fmt;

use serde_json::Value;

use crate::claims::{ClaimName, JwtClaims};

/// The most names and values in one list of rules.
pub const MAX_WORDS: usize = 512;

/// A requirement for one claim, such as `groups = admin or staff`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimRule {
    pub name: ClaimName,
    /// The claim must be one of these values, or a list that contains one. If this is empty, the
    /// claim must be [affirmative](is_affirmative).
    pub any_of: Box<[Box<str>]>,
}

impl ClaimRule {
    pub fn is_met_by(&self, claims: &JwtClaims) -> bool {
        if self.any_of.is_empty() {
            return claims.get(&self.name).is_some_and(is_affirmative);
        }

        let values = claims.values(&self.name);
        values
            .iter()
            .any(|value| self.any_of.iter().any(|allowed| **allowed == **value))
    }
}

/// Returns whether a claim's value satisfies a rule that lists no values.
pub fn is_affirmative(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(value) => *value,
        Value::Number(number) => number.as_f64() != Some(0.0),
        // Some issuers write `email_verified` as a string, and Entra ID writes `xms_edov` as a digit.
        Value::String(text) => !["", "0", "false"]
            .iter()
            .any(|no| text.eq_ignore_ascii_case(no)),
        Value::Array(items) => items.iter().any(is_affirmative),
        Value::Object(members) => !members.is_empty(),
    }
}

impl fmt::Display for ClaimRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.name)?;
        for (index, value) in self.any_of.iter().enumerate() {
            let separator = if index == 0 { "=" } else { "or" };
            write!(f, " {separator} \"{value}\"")?;
        }
        Ok(())
    }
}

/// A list of rules, all of which a token must meet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClaimRules(pub Box<[ClaimRule]>);

impl ClaimRules {
    /// Parses rules that are separated by commas or newlines. Returns `None` if `text` is invalid
    /// or has no rule.
    pub fn parse(text: &str) -> Option<Self> {
        let symbols = tokenize(text)?;
        let words = symbols
            .iter()
            .filter(|symbol| matches!(symbol, Symbol::Word(_) | Symbol::Quoted(_)))
            .count();
        if !(1..=MAX_WORDS).contains(&words) {
            return None;
        }

        let rules = symbols
            .split(|symbol| *symbol == Symbol::End)
            .filter(|rule| !rule.is_empty())
            .map(parse_rule)
            .collect::<Option<_>>()?;
        Some(Self(rules))
    }

    /// Returns whether any rule applies to `claim`.
    pub fn has_rule_for(&self, claim: &str) -> bool {
        self.0.iter().any(|rule| rule.name.as_str() == claim)
    }

    pub fn first_unmet(&self, claims: &JwtClaims) -> Option<&ClaimRule> {
        self.0.iter().find(|rule| !rule.is_met_by(claims))
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Symbol<'a> {
    Word(&'a str),
    Quoted(&'a str),
    Equals,
    Or,
    End,
}

/// Splits `text` into symbols. Returns `None` if a quotation mark is not closed.
fn tokenize(mut text: &str) -> Option<Vec<Symbol<'_>>> {
    let mut symbols = Vec::new();
    loop {
        text = text.trim_start_matches([' ', '\t', '\r']);
        if text.is_empty() {
            return Some(symbols);
        }

        let (symbol, rest) = split_symbol(text)?;
        symbols.push(symbol);
        text = rest;
    }
}

/// Returns the symbol at the start of `text`, and the text after it.
fn split_symbol(text: &str) -> Option<(Symbol<'_>, &str)> {
    if let Some(rest) = text.strip_prefix([',', '\n']) {
        return Some((Symbol::End, rest));
    }
    if let Some(rest) = text.strip_prefix('=') {
        return Some((Symbol::Equals, rest));
    }
    if let Some(rest) = text.strip_prefix('"') {
        let (quoted, rest) = rest.split_once('"')?;
        return Some((Symbol::Quoted(quoted), rest));
    }

    let end = text.find([' ', '\t', '\r', '\n', ',', '=', '"']);
    match text.split_at(end.unwrap_or(text.len())) {
        ("or", rest) => Some((Symbol::Or, rest)),
        (word, rest) => Some((Symbol::Word(word), rest)),
    }
}

/// Parses `NAME`, or `NAME = VALUE` with any number of `or VALUE`.
fn parse_rule(symbols: &[Symbol<'_>]) -> Option<ClaimRule> {
    let [Symbol::Word(name), alternatives @ ..] = symbols else {
        return None;
    };
    // `a!=b` must not be read as a rule about the claim `a!`.
    if name.ends_with(['!', '<', '>', '~']) {
        return None;
    }
    let name = ClaimName::parse(name)?;

    let mut any_of = Vec::new();
    let mut expected = Symbol::Equals;
    for alternative in alternatives.chunks(2) {
        let [separator, Symbol::Word(value) | Symbol::Quoted(value)] = *alternative else {
            return None;
        };
        if separator != expected || value.contains(char::is_control) {
            return None;
        }
        any_of.push(value.into());
        expected = Symbol::Or;
    }

    Some(ClaimRule {
        name,
        any_of: any_of.into(),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    #[test]
    fn all_rules_must_be_met_by_one_of_their_values() {
        let claims = json!({
            "sub": "auth0|123", "groups": ["dev", "Domain Admins", "cn=a,dc=b"], "scope": "read write", "name": "a b",
            "verified": true, "blocked": false, "text": "false", "level": 3, "realm": {"roles": ["ops"]}, "none": [],
            "zero": 0, "capital": "False", "list": [false],
        });
        let claims = JwtClaims::from_json(claims.to_string().as_bytes()).unwrap();
        let is_met = |text| {
            ClaimRules::parse(text)
                .unwrap()
                .first_unmet(&claims)
                .is_none()
        };
        for text in [
            "sub",
            "sub=auth0|123",
            "groups = admin or \"Domain Admins\"",
            "groups = \"cn=a,dc=b\"",
            "scope = read, scope = write,",
            "verified = true\r\nlevel = 3\n",
            "realm.roles = ops",
        ] {
            assert!(is_met(text), "{text}");
        }
        for text in [
            "email",
            "blocked",
            "text",
            "none",
            "zero",
            "capital",
            "list",
            "sub = 123",
            "groups = Dev",
            "name = a",
            "scope = read, scope = all",
        ] {
            assert!(!is_met(text), "{text}");
        }
    }

    #[test]
    fn ambiguous_rules_are_invalid() {
        for text in [
            "", " , ", "a =", "= b", "a = b c", "a = b or", "a or b", "a == b", "a != b", "a!=b",
            "a = \"b", "a: b",
        ] {
            assert_eq!(ClaimRules::parse(text), None, "{text}");
        }
    }

    #[test]
    fn the_number_of_values_is_limited() {
        let rules =
            |values| ClaimRules::parse(&format!("sub = {}", vec!["someone"; values].join(" or ")));
        assert!(rules(MAX_WORDS - 1).is_some() && rules(MAX_WORDS).is_none());
    }

    proptest! {
        #[test]
        fn printed_rules_round_trip(text in "(a|b\\.c| or |=|,|\n|\"| |\u{e4}){0,12}") {
            crate::fuzz::claim_rules(text.as_bytes());
        }
    }
}

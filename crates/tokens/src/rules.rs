//! Required claims, written as `groups = admin or "Domain Admins", email_verified = true, sub`.
//!
//! Alternatives are separated by a word, because values contain all the usual separators: `auth0|123`, `read:all`.

use std::fmt;
use std::iter::Peekable;

use serde_json::Value;

use crate::claims::{ClaimName, Claims};

/// Names and values in one list of rules.
pub const MAX_WORDS: usize = 512;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimRule {
    pub name: ClaimName,
    /// The claim must be one of these, or a list with one of them. If there are none, it must be [affirmative](is_affirmative).
    pub any_of: Box<[Box<str>]>,
}

impl ClaimRule {
    pub fn is_met_by(&self, claims: &Claims) -> bool {
        if !self.any_of.is_empty() {
            return claims
                .values(&self.name)
                .iter()
                .any(|value| self.any_of.iter().any(|it| **it == **value));
        }
        claims.get(&self.name).is_some_and(is_affirmative)
    }
}

/// Whether a value meets a rule that names none.
pub fn is_affirmative(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(value) => *value,
        Value::Number(number) => number.as_f64() != Some(0.0),
        // Some issuers write `email_verified` as a string.
        Value::String(text) => !text.is_empty() && !text.eq_ignore_ascii_case("false"),
        Value::Array(items) => items.iter().any(is_affirmative),
        Value::Object(members) => !members.is_empty(),
    }
}

impl fmt::Display for ClaimRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.name)?;
        let mut values = self.any_of.iter().enumerate();
        values.try_for_each(|(at, value)| {
            write!(f, " {} \"{value}\"", if at == 0 { "=" } else { "or" })
        })
    }
}

/// All of them must be met.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClaimRules(pub Box<[ClaimRule]>);

impl ClaimRules {
    /// Rules are separated by commas or line ends. `None` if `text` is invalid or has no rule.
    pub fn parse(text: &str) -> Option<Self> {
        let symbols = symbols(text)?;
        let words = symbols
            .iter()
            .filter(|it| matches!(it, Symbol::Word(_) | Symbol::Quoted(_)))
            .count();
        let listed = symbols
            .split(|symbol| *symbol == Symbol::End)
            .filter(|rule| !rule.is_empty());
        let rules = listed
            .map(|it| rule(it.iter().copied().peekable()))
            .collect::<Option<_>>()?;
        (1..=MAX_WORDS).contains(&words).then_some(Self(rules))
    }

    pub fn names(&self, claim: &str) -> bool {
        self.0.iter().any(|rule| rule.name.as_str() == claim)
    }

    pub fn first_unmet(&self, claims: &Claims) -> Option<&ClaimRule> {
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

fn symbols(mut text: &str) -> Option<Vec<Symbol<'_>>> {
    let mut symbols = Vec::new();
    loop {
        text = text.trim_start_matches([' ', '\t', '\r']);
        let mut rest = text.chars();
        let (symbol, rest) = match rest.next() {
            None => return Some(symbols),
            Some(',' | '\n') => (Symbol::End, rest.as_str()),
            Some('=') => (Symbol::Equals, rest.as_str()),
            Some('"') => rest
                .as_str()
                .split_once('"')
                .map(|(quoted, rest)| (Symbol::Quoted(quoted), rest))?,
            Some(_) => {
                let end = text
                    .find([' ', '\t', '\r', '\n', ',', '=', '"'])
                    .unwrap_or(text.len());
                let (word, rest) = text.split_at(end);
                (
                    if word == "or" {
                        Symbol::Or
                    } else {
                        Symbol::Word(word)
                    },
                    rest,
                )
            }
        };
        symbols.push(symbol);
        text = rest;
    }
}

fn rule<'a>(mut symbols: Peekable<impl Iterator<Item = Symbol<'a>>>) -> Option<ClaimRule> {
    // `a != b` must not be read as a rule about the claim `a!`.
    let Symbol::Word(name) = symbols.next()? else {
        return None;
    };
    let name = ClaimName::parse(name).filter(|_| !name.ends_with(['!', '<', '>', '~']))?;
    let mut any_of = Vec::new();
    while symbols
        .next_if_eq(if any_of.is_empty() {
            &Symbol::Equals
        } else {
            &Symbol::Or
        })
        .is_some()
    {
        match symbols.next()? {
            Symbol::Word(value) | Symbol::Quoted(value) if !value.contains(char::is_control) => {
                any_of.push(value.into())
            }
            _ => return None,
        }
    }
    symbols.next().is_none().then(|| ClaimRule {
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
        let claims = Claims::from_json(claims.to_string().as_bytes()).unwrap();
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
    fn a_text_with_an_unclear_meaning_is_invalid() {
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
        fn rules_are_read_as_they_are_printed(text in "(a|b\\.c| or |=|,|\n|\"| |\u{e4}){0,12}") {
            crate::fuzz::claim_rules(text.as_bytes());
        }
    }
}

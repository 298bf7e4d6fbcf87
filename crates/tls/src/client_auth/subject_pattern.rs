//! The pattern of `auth-tls-match-cn`.

use portcullis_base::regex::{BoundedRegex, Bounds, MatchExtent, RegexError, RegexOptions};
use portcullis_base::work;

/// The text is limited by the size of the object.
const BOUNDS: Bounds = Bounds {
    text: 64 << 10,
    automaton: 2 << 20,
};

/// A case-sensitive regular expression for a subject such as `CN=web,O=Shop`.
#[derive(Clone, Debug, PartialEq)]
pub struct SubjectPattern {
    anywhere: BoundedRegex,
    /// The same expression, if it must also match whole attributes.
    whole: Option<BoundedRegex>,
}

impl SubjectPattern {
    /// Parses a pattern that matches any part of a subject, as in nginx.
    pub fn anywhere(text: &str) -> Result<Self, RegexError> {
        Ok(Self {
            anywhere: BoundedRegex::new(text, BOUNDS)?,
            whole: None,
        })
    }

    /// Parses a pattern that matches whole attributes, so that `CN=web` is not `CN=website`.
    pub fn of_attributes(text: &str) -> Result<Self, RegexError> {
        let options = RegexOptions {
            ignores_case: false,
            extent: MatchExtent::Whole,
        };
        Ok(Self {
            whole: Some(BoundedRegex::with(text, options, BOUNDS)?),
            ..Self::anywhere(text)?
        })
    }

    pub fn as_str(&self) -> &str {
        self.anywhere.as_str()
    }

    pub fn expressions(&self) -> impl Iterator<Item = &BoundedRegex> {
        [&self.anywhere].into_iter().chain(&self.whole)
    }

    pub fn is_match(&self, subject: &[u8]) -> bool {
        // Only this search sees `^` and `$` at the ends of the subject.
        if !self.anywhere.is_match(subject) {
            return false;
        }
        let Some(whole) = &self.whole else {
            return true;
        };

        // A pattern may include the separators around its attributes, or leave out `CN=`.
        let mut starts = vec![0];
        let mut ends = vec![subject.len()];
        for separator in separators(subject) {
            starts.extend([separator, separator + 1]);
            ends.extend([separator, separator + 1]);
        }
        for start in starts {
            for end in ends.iter().take_while(|_| !work::is_exhausted()) {
                if let Some(part) = subject.get(start..*end)
                    && (whole.is_match(part)
                        || part
                            .strip_prefix(b"CN=")
                            .is_some_and(|it| whole.is_match(it)))
                {
                    return true;
                }
            }
        }
        false
    }
}

/// Returns the positions of the `,` and `+` between attributes. In a value, they are escaped.
fn separators(subject: &[u8]) -> Vec<usize> {
    let mut found = Vec::new();
    let mut is_escaped = false;
    for (position, byte) in subject.iter().enumerate() {
        if !is_escaped && matches!(byte, b',' | b'+') {
            found.push(position);
        }
        is_escaped = !is_escaped && *byte == b'\\';
    }
    found
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn matches_anywhere_or_whole_attributes() {
        for (pattern, subject, anywhere, whole) in [
            ("CN=admin", "CN=admin,O=x", true, true),
            ("CN=admin", "CN=admin-readonly", true, false),
            ("CN=admin", "CN=eve,O=CN=admin", true, false),
            ("CN=admin", r"CN=eve\,CN=admin", true, false),
            ("^CN=admin", "CN=admin-readonly", true, false),
            ("^CN=admin(,|$)", "CN=admin,O=x", true, true),
            ("^CN=admin$", "CN=admin,O=x", false, false),
            ("CN=a|CN=b$", "CN=ab", true, false),
            ("admin", "CN=admin,O=x", true, true),
            ("admin", "CN=eve,OU=admin", true, false),
            (",O=x,", "CN=a,O=x,C=DE", true, true),
            ("CN=(hello|world)", "O=x,CN=world", true, true),
            ("CN=svc-.*", "CN=svc-a,O=x", true, true),
            ("CN=Hello", "CN=hello", false, false),
            ("(?i)CN=Hello", "CN=hello", true, true),
            (
                r"CN=\w+\d,O=Shop\\, Inc\.",
                r"CN=web1,O=Shop\, Inc.",
                true,
                true,
            ),
            (".*", "", true, true),
            ("CN=", "", false, false),
        ] {
            let found = [SubjectPattern::anywhere, SubjectPattern::of_attributes]
                .map(|parse| parse(pattern).unwrap().is_match(subject.as_bytes()));
            assert_eq!(found, [anywhere, whole], "{pattern} on {subject}");
        }
    }

    #[test]
    fn patterns_without_linear_time_matching_are_rejected() {
        for text in [
            "(",
            "CN=(?!admin)",
            r"(a)\1",
            "a{1000}{1000}",
            "[",
            "*",
            r"\p{Greek}",
        ] {
            assert!(SubjectPattern::anywhere(text).is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn no_text_panics(text in "(\\PC|[()|*+?{}\\[\\]^$\\\\.0-9]){0,40}", subject in "[ -~]{0,60}") {
            if let Ok(pattern) = SubjectPattern::of_attributes(&text) {
                pattern.is_match(subject.as_bytes());
            }
        }
    }
}

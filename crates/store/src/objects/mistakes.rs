//! The mistakes in one document: anything that an API server would reject, or that the gateway does
//! not support.
//!
//! `schema` and the decoders add them. Decoders query which parts must fail closed.

use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, Reason, Severity};

use super::{Element, Field, Kind};

/// The maximum number of listed mistakes in each category. A document could have millions.
const MAX_LISTED: usize = 200;
/// The maximum number of fields that one message names.
const MAX_NAMED: usize = 3;

/// The problem with a field.
pub(super) enum FieldProblem {
    /// An unknown key that is ignored, with advice.
    IgnoredKey(String),
    /// An unknown key that could restrict access, or a misspelled or misplaced field.
    Unknown(String),
    WrongType(ExpectedType),
    NotOneOf(&'static [&'static str]),
    /// The item at this index is the second half of the one before it.
    SplitItem(usize),
    /// A list item is null.
    Null,
    /// The field is valid, but not implemented.
    Unsupported,
    /// A required field is missing. Decoders report this themselves if they need the field.
    Missing,
    /// A field is missing that says what a policy or a guard applies to.
    MissingTarget,
    /// An API server would reject the value, but it is served from a manifest folder, with a warning.
    Tolerated(String),
    /// A decoder has found and reported the problem.
    Reported(Reason, String),
}

/// The type that a field must have.
#[derive(Clone, Copy)]
pub(super) enum ExpectedType {
    Text,
    Number,
    Port,
    Bool,
    List,
    Mapping,
}

struct FieldMistake {
    field: String,
    problem: FieldProblem,
    finding: Finding,
    /// The part of the object that contains the mistake must fail closed.
    is_closing: bool,
    /// The message about that part already names this mistake.
    is_mentioned: bool,
}

#[derive(Default)]
pub(super) struct Mistakes {
    kind: Option<Kind>,
    list: Vec<FieldMistake>,
    /// The number of mistakes that make the object invalid.
    errors: usize,
    unknown_keys: usize,
    closing: usize,
    /// The fields at which decoders sum up the mentioned mistakes.
    summarized: Vec<String>,
}

impl Mistakes {
    pub fn of(kind: Kind) -> Self {
        Self {
            kind: Some(kind),
            ..Self::default()
        }
    }

    pub fn add(&mut self, field: &Field<'_>, problem: FieldProblem) {
        if self.count(&problem) <= MAX_LISTED {
            self.push(field, problem, false);
        }
    }

    /// Adds a mistake that makes its part of the object fail closed, unless the mistake is
    /// tolerated.
    pub fn add_closing(&mut self, field: &Field<'_>, problem: FieldProblem) {
        if matches!(problem, FieldProblem::Missing | FieldProblem::Tolerated(_)) {
            return self.add(field, problem);
        }

        self.count(&problem);
        self.closing += 1;
        if self.closing <= MAX_LISTED {
            self.push(field, problem, true);
        }
    }

    /// Returns the count to compare with `MAX_LISTED`.
    fn count(&mut self, problem: &FieldProblem) -> usize {
        match problem {
            FieldProblem::IgnoredKey(_) | FieldProblem::Unsupported => 0,
            FieldProblem::Missing | FieldProblem::Tolerated(_) => self.list.len() + 1,
            _ => {
                self.errors += 1;
                self.errors
            }
        }
    }

    pub fn has_errors(&self) -> bool {
        self.errors > 0
    }

    fn push(&mut self, field: &Field<'_>, problem: FieldProblem, is_closing: bool) {
        let path = field.to_string();
        self.list.push(FieldMistake {
            finding: problem.finding(&path, field.element(), self.kind),
            field: path,
            problem,
            is_closing,
            is_mentioned: false,
        });
    }

    /// Counts a key that is not in the schema. Returns whether there is room to describe it.
    pub fn note_unknown_key(&mut self) -> bool {
        self.unknown_keys += 1;
        self.unknown_keys <= MAX_LISTED
    }

    /// Drops the problems that are not mistakes in an object that an API server has accepted. Its
    /// fields and values may be newer than the schema.
    pub fn trust_api_server(&mut self) {
        let is_kept = |mistake: &FieldMistake| mistake.is_closing;
        let warns = self.kind == Some(Kind::Ingress);
        self.list.retain(|mistake| {
            is_kept(mistake) || warns && matches!(mistake.problem, FieldProblem::IgnoredKey(_))
        });
        if self.closing == 0 {
            self.errors = 0;
        }
    }

    /// Returns whether a mistake makes any part of the object fail closed.
    pub fn closes_anything(&self) -> bool {
        self.closing > 0
    }

    /// Describes the mistakes that make `part` fail closed. The caller reports them.
    pub fn within(&mut self, part: &Field<'_>) -> Option<Box<str>> {
        if !self.closes_anything() {
            return None;
        }
        let path = part.to_string();
        self.describe(&path, |field| {
            let rest = field.strip_prefix(&path);
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
        })
    }

    /// Like [`within`](Self::within), but for everything outside the items of these lists. Each of
    /// those items fails closed on its own. The caller reports the mistakes at `spec`.
    pub fn outside_of(&mut self, lists: &[&str]) -> Option<Box<str>> {
        self.describe("spec", |field| {
            let is_in = |list: &&str| {
                field
                    .strip_prefix(*list)
                    .is_some_and(|rest| rest.starts_with('['))
            };
            !lists.iter().any(is_in)
        })
    }

    fn describe(&mut self, part: &str, is_selected: impl Fn(&str) -> bool) -> Option<Box<str>> {
        let mut named = Vec::new();
        for mistake in &mut self.list {
            if mistake.is_closing && is_selected(&mistake.field) {
                mistake.is_mentioned = true;
                named.push(format!("{} {}", mistake.field, mistake.problem.predicate()));
            }
        }

        if !named.is_empty() {
            self.summarized.push(part.to_owned());
        }
        if named.len() > MAX_NAMED {
            named.truncate(MAX_NAMED);
            named.push("and more".into());
        }
        // Some mistakes were not listed, and any part could contain one of them.
        if named.is_empty() && self.closing > MAX_LISTED {
            named.push(format!(
                "the object has more than {MAX_LISTED} invalid fields"
            ));
        }
        (!named.is_empty()).then(|| named.join(", ").into())
    }

    /// Lets each mistake be reported on its own, and removes the decoders' summaries from `found`.
    /// Those say that a part fails closed, which is untrue if the whole object is refused.
    pub fn withdraw_summaries(&mut self, found: &mut Vec<Diagnostic>) {
        for mistake in &mut self.list {
            mistake.is_mentioned = false;
        }
        found.retain(|it| {
            it.reason != Reason::UnsupportedValue || !self.summarized.contains(&it.field)
        });
    }

    /// Returns the problems that no decoder has reported, each with its field.
    pub fn unreported(&self) -> Vec<(&str, Finding)> {
        let mut unreported = Vec::new();
        for mistake in self.list.iter().filter(|mistake| !mistake.is_mentioned) {
            let mut finding = mistake.finding.clone();
            match mistake.problem {
                FieldProblem::Reported(..) => continue,
                // If there are other errors, these are mostly side effects, for example of a
                // misspelled key.
                FieldProblem::Missing | FieldProblem::Tolerated(_) if self.has_errors() => {
                    continue;
                }
                FieldProblem::Missing | FieldProblem::Tolerated(_) => {
                    finding.severity = Severity::Warning;
                    finding
                        .detail
                        .append("; a folder tolerates this, but an API server would refuse it");
                }
                _ => {}
            }
            unreported.push((&*mistake.field, finding));
        }
        unreported
    }
}

impl FieldProblem {
    /// Converts the problem to a diagnostic for the field at `path`, which has this `value`.
    fn finding(&self, path: &str, value: &Element<'_>, kind: Option<Kind>) -> Finding {
        let (reason, message) = match self {
            Self::IgnoredKey(advice) => {
                let message = format!("unknown field, which is ignored; {advice}");
                return Finding::warning(Reason::UnknownField, message)
                    .with_effect(Effect::Ignored);
            }
            Self::Unknown(advice) => (Reason::UnknownField, format!("unknown field; {advice}")),
            Self::WrongType(expected) => expected.mismatch(value, kind),
            Self::NotOneOf(values) => {
                // Some fields accept an empty string, which would be an invisible item in the
                // message.
                let values: Vec<_> = values.iter().copied().filter(|it| !it.is_empty()).collect();
                (
                    Reason::InvalidValue,
                    format!("expected one of {}", values.join(", ")),
                )
            }
            Self::SplitItem(index) => {
                let message = format!("item {index} continues the one before it: remove its dash");
                (Reason::InvalidValue, message)
            }
            Self::Null => (Reason::InvalidValue, "the item must not be null".into()),
            Self::Unsupported => (
                Reason::UnsupportedValue,
                "the field is not supported".into(),
            ),
            Self::Missing | Self::MissingTarget => (
                Reason::MissingField,
                format!("the {path} field is required"),
            ),
            Self::Tolerated(message) => (Reason::InvalidValue, message.clone()),
            Self::Reported(reason, message) => (*reason, message.clone()),
        };
        Finding::error(reason, message)
    }

    /// Returns the words that follow the field's path in a sentence.
    fn predicate(&self) -> String {
        match self {
            Self::IgnoredKey(_) | Self::Unknown(_) => "is an unknown field".into(),
            Self::WrongType(ExpectedType::Text) => "is not a string".into(),
            Self::WrongType(ExpectedType::Number | ExpectedType::Port) => {
                "is not a whole number".into()
            }
            Self::WrongType(ExpectedType::Bool) => "is not true or false".into(),
            Self::WrongType(ExpectedType::List) => "is not a list".into(),
            Self::WrongType(ExpectedType::Mapping) => "is not a mapping".into(),
            Self::NotOneOf(values) => format!("is not one of {}", values.join("/")),
            Self::SplitItem(index) => format!("has a dash too many before item {index}"),
            Self::Null => "is null".into(),
            Self::MissingTarget => "is missing".into(),
            Self::Unsupported => "is not supported".into(),
            Self::Missing | Self::Tolerated(_) | Self::Reported(..) => "is invalid".into(),
        }
    }
}

impl ExpectedType {
    /// Returns the reason and message for a `value` of the wrong type, with a fix for common YAML
    /// mistakes.
    pub fn mismatch(self, value: &Element<'_>, kind: Option<Kind>) -> (Reason, String) {
        // A Secret's value must never appear in a message, so its advice does not quote the number.
        let is_secret = kind == Some(Kind::Secret);
        let advice = match (value, self) {
            (Element::Integer(_), Self::Text) if is_secret => ": put the value in quotes",
            // The quotes are only the mistake if the text is a plausible number.
            (Element::String(text), Self::Port | Self::Number) if text.parse::<u16>().is_ok() => {
                ": remove the quotes"
            }
            (Element::Bool(_) | Element::Number(_), Self::Text) => ": put the value in quotes",
            (Element::Map(_) | Element::String(_), Self::List) => {
                ": start each item with a dash and a space"
            }
            (Element::List(_), Self::Mapping) => ": remove the dashes in front of its entries",
            _ => "",
        };
        let expected = match (self, value) {
            (Self::Text, Element::Integer(number)) if !is_secret => {
                &format!("a string (\"{number}\" in quotes)")
            }
            (Self::Text, _) => "a string",
            (Self::Number, _) => "a whole number",
            (Self::Port, _) => "a number from 1 to 65535",
            (Self::Bool, _) => "true or false",
            (Self::List, _) => "a list",
            (Self::Mapping, _) => "a mapping",
        };

        // Reasons are part of the interface, and mesh policies use the general one.
        let reason = match kind {
            Some(kind) if kind.is_mesh_policy() => Reason::InvalidValue,
            _ => Reason::WrongType,
        };
        let message = format!("expected {expected}, found {}{advice}", value.shape());
        (reason, message)
    }
}

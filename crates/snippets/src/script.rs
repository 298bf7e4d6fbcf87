//! Directives of nginx's rewrite phase: `set`, `if`, `return`, `rewrite` and `break`.

mod rewrite;

use std::borrow::Cow;
use std::sync::Arc;

use http::StatusCode;
use portcullis_base::regex::BoundedRegex;
use portcullis_base::work;

pub use self::rewrite::{RewriteDirective, RewriteFlag};
use super::facts::ResponseValues;
use super::header_rules::{InputRule, ResponseRule};
use super::path_patterns::path_groups;
use super::proxying::{ProxyPass, UpstreamService};
use super::readings::cost_of;
use super::readings::decoding::unreserved_decoded;
use super::request_text::{Assigned, RequestText, RequestValues};
use super::variables::choices::{AlternativeReading, Choices, ReadingForm};
use super::variables::{KEPT_BYTE_COST, name_of_sent_form};

/// A directive of the rewrite phase.
#[derive(Clone, Debug, PartialEq)]
pub enum ScriptStatement {
    Set(Box<str>, RequestText),
    /// `set $args`.
    SetQuery(RequestText),
    /// `set $proxy_upstream_name`.
    SetBackend(UpstreamService),
    If(IfCondition, IfBlock),
    Return(ReturnDirective),
    Rewrite(RewriteDirective),
    Break,
}

impl ScriptStatement {
    /// Whether this is a `return`, or an `if` that has one.
    pub fn may_return(&self) -> bool {
        match self {
            Self::If(_, branch) => branch.statements.iter().any(Self::may_return),
            statement => matches!(statement, Self::Return(_)),
        }
    }

    pub(super) fn may_deny(&self) -> bool {
        match self {
            Self::Return(directive) => directive.status.as_u16() >= 400,
            Self::If(_, branch) => branch.statements.iter().any(Self::may_deny),
            _ => false,
        }
    }

    pub(super) fn visit_patterns<'a>(&'a self, visit: &mut impl FnMut(&'a BoundedRegex)) {
        match self {
            Self::If(condition, branch) => {
                if let IfCondition::Matches { pattern, .. } = condition {
                    visit(pattern);
                }
                for statement in &branch.statements {
                    statement.visit_patterns(visit);
                }
            }
            Self::Rewrite(rewrite) => visit(&rewrite.pattern),
            Self::Set(..)
            | Self::SetQuery(_)
            | Self::SetBackend(_)
            | Self::Return(_)
            | Self::Break => {}
        }
    }
}

/// The block of an `if`.
#[derive(Clone, Debug, PartialEq)]
pub struct IfBlock {
    pub statements: Box<[ScriptStatement]>,
    pub fields: Box<[ResponseRule]>,
    pub input: Box<[InputRule]>,
    pub pass: Option<Arc<ProxyPass>>,
}

/// The condition of an `if`.
#[derive(Clone, Debug, PartialEq)]
pub enum IfCondition {
    /// The text is neither empty nor `0`.
    Holds(RequestText),
    Equals {
        text: RequestText,
        value: RequestText,
        is_negated: bool,
    },
    Matches {
        text: RequestText,
        pattern: BoundedRegex,
        is_negated: bool,
    },
}

impl IfCondition {
    fn text(&self) -> &RequestText {
        let (Self::Holds(text) | Self::Equals { text, .. } | Self::Matches { text, .. }) = self;
        text
    }

    /// Returns the decoded and the sent form in which this condition compares `other`, a value that
    /// a backend could read for a variable instead of `nginx_value`. `Holds` is a bare
    /// `if ($variable)`.
    fn forms<'a>(
        &self,
        nginx_value: &'a [u8],
        other: &'a AlternativeReading,
    ) -> [Cow<'a, [u8]>; 2] {
        let AlternativeReading { sent, decoded } = other;
        let checks_presence = match self {
            Self::Holds(_) => true,
            Self::Equals { value, .. } => value.is(""),
            Self::Matches { .. } => false,
        };
        // Any value passes a presence check, so a client gains nothing from an empty duplicate, and
        // nginx's value is used. That only holds for a variable that comes straight from the
        // request: an empty `map` result can stand for a denial. `spend` charges the request's work
        // allowance, and fails once that is exhausted.
        if checks_presence
            && self.text().is_request_variable()
            && decoded.is_empty()
            && work::spend(nginx_value.len())
        {
            return [nginx_value.into(), nginx_value.into()];
        }

        // A pattern with `%` was written for the raw text, so the escapes that clients need are not
        // decoded. If both forms are equal, nothing was escaped.
        if let Self::Matches { pattern, .. } = self
            && sent != decoded
            && pattern.as_str().contains('%')
            && work::spend(cost_of(sent))
        {
            let escapes = |text: &[u8]| text.iter().filter(|byte| b"%+".contains(byte)).count();
            let plain = unreserved_decoded(sent);

            // `plain` decodes only unreserved characters. It is used if full decoding has removed
            // further escapes, which the pattern expects to see.
            if escapes(decoded) < escapes(&plain) {
                return [plain.into(), sent.into()];
            }
        }
        [decoded.into(), sent.into()]
    }

    /// Records in `choices` which other readings could make the comparison differ from `matches`.
    fn record_outcome(&self, matches: bool, choices: &Choices) {
        let has_two_variables = matches!(self, Self::Equals { value, .. } if !value.is_literal());

        // Readings can only be tested one at a time if the condition depends on a single request
        // variable.
        if has_two_variables || !self.text().is_request_variable() {
            choices.record_combination();
            return;
        }

        let is_met = |text: &str| match self {
            Self::Holds(_) => is_true(text),
            Self::Equals { value, .. } => value.is(text),
            Self::Matches { pattern, .. } => pattern.is_match(text.as_bytes()),
        };
        let captures = matches && matches!(self, Self::Matches { .. });
        choices.record_comparison(captures, |own, other| {
            let forms = self.forms(own, other);
            forms
                .iter()
                .any(|form| is_met(&String::from_utf8_lossy(form)))
                != matches
        });
    }
}

fn is_true(text: &str) -> bool {
    !matches!(text, "" | "0")
}

/// A `return` directive.
#[derive(Clone, Debug, PartialEq)]
pub struct ReturnDirective {
    pub status: StatusCode,
    /// The URL of a redirect, or a body.
    pub text: Option<RequestText>,
}

/// How a script ends: the request continues, or it gets a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScriptOutcome {
    /// The request continues. After `break`, it stays on its route even if its path has changed.
    Continue { stays: bool },
    Reply {
        status: StatusCode,
        text: Option<String>,
    },
}

/// The changes that a block's statements have made to the handling of a request.
#[derive(Debug, Default)]
pub struct ScriptEffects {
    /// Whether a `rewrite` has matched.
    pub is_rewritten: bool,
    /// The replacement of the last `rewrite`, without the parts that come from the request.
    pub written: Option<String>,
    /// Whether `$uri` has the client's escapes and query, as it does after
    /// `rewrite ^ $request_uri`.
    pub is_undecoded: bool,
    /// `$proxy_upstream_name`.
    pub backend: Option<UpstreamService>,
    /// The request header changes from the `if` blocks that were entered.
    pub input: Vec<InputRule>,
    /// The `proxy_pass` of the last `if` that was entered.
    pub pass: Option<Arc<ProxyPass>>,
}

/// The cost of running one statement, in work units.
const STATEMENT_COST: usize = 100;

/// One run of a script. It ends early if the [`work`] allowance is exhausted.
pub struct Run<'a> {
    pub request: RequestValues<'a>,
    /// The canonical path of the request.
    pub path: &'a str,
    pub assigned: &'a mut Assigned,
    /// The response header rules from the `if` blocks that were entered.
    pub fields: &'a mut Vec<ResponseRule>,
    pub effects: &'a mut ScriptEffects,
}

impl Run<'_> {
    pub fn run(&mut self, statements: &[ScriptStatement]) -> ScriptOutcome {
        self.run_statements(statements)
            .unwrap_or(ScriptOutcome::Continue { stays: false })
    }

    /// Runs `statements` until one ends the script, and returns its outcome. Returns `None` if none
    /// does, or if the work allowance is exhausted.
    fn run_statements(&mut self, statements: &[ScriptStatement]) -> Option<ScriptOutcome> {
        for statement in statements {
            if !work::spend(STATEMENT_COST) {
                break;
            }

            match statement {
                ScriptStatement::Set(name, value) => self.set(name, value),
                ScriptStatement::SetQuery(query) => self.set_query(query),
                ScriptStatement::SetBackend(backend) => {
                    self.effects.backend = Some(backend.clone())
                }
                ScriptStatement::If(condition, branch) => {
                    if self.holds(condition)
                        && let Some(outcome) = self.enter(branch)
                    {
                        return Some(outcome);
                    }
                }
                ScriptStatement::Rewrite(rewrite) => {
                    if let Some(outcome) = self.rewrite(rewrite) {
                        return Some(outcome);
                    }
                }
                ScriptStatement::Return(reply) => return Some(self.reply(reply)),
                // After `break`, the request stays on its route even if a rewrite has changed its
                // path.
                ScriptStatement::Break => return Some(ScriptOutcome::Continue { stays: true }),
            }
        }
        None
    }

    #[inline]
    fn set(&mut self, name: &str, text: &RequestText) {
        let value = text.fill_bytes(&self.values_in(ReadingForm::Decoded));
        if self.request.is_other_reading() {
            let sent = text.fill_bytes(&self.values_in(ReadingForm::Sent));
            self.assigned.set(&name_of_sent_form(name), sent);
        }
        self.assigned.set(name, value);
        if let Some((choices, _)) = self.request.reading {
            choices.record_copy();
        }
    }

    #[inline]
    fn set_query(&mut self, query: &RequestText) {
        let query = query.fill_for_query(&self.values());
        let path = self.current_path();
        let target = if query.is_empty() {
            path.to_owned()
        } else {
            format!("{path}?{query}")
        };
        work::spend(KEPT_BYTE_COST * target.len());
        self.assigned.target = Some(target);
    }

    /// Runs the block of an `if` whose condition holds.
    #[inline]
    fn enter(&mut self, branch: &IfBlock) -> Option<ScriptOutcome> {
        let copied_rules = branch.fields.len() + branch.input.len();
        work::spend(4 * self.fields.len() + 500 * copied_rules);

        // As in nginx, `add_header` in a block replaces the `add_header` rules from outside it.
        if branch.fields.iter().any(ResponseRule::is_added) {
            self.fields.retain(|rule| !rule.is_added());
        }
        self.fields.extend(branch.fields.iter().cloned());
        self.effects.input.extend(branch.input.iter().cloned());
        self.effects.pass.clone_from(&branch.pass);

        self.run_statements(&branch.statements)
    }

    #[inline]
    fn reply(&self, reply: &ReturnDirective) -> ScriptOutcome {
        // In the text of a `return`, `$status` is already the status that is being returned.
        let response = ResponseValues {
            status: Some(reply.status),
            ..self.request.response_so_far()
        };
        let values = RequestValues {
            response: Some(&response),
            ..self.values()
        };
        ScriptOutcome::Reply {
            status: reply.status,
            text: reply.text.as_ref().map(|text| text.fill(&values)),
        }
    }

    /// Returns the request's values, including what the script has assigned so far.
    #[inline]
    fn values(&self) -> RequestValues<'_> {
        RequestValues {
            assigned: Some(self.assigned),
            reading: None,
            ..self.request
        }
    }

    /// Like [`Self::values`], but in the current reading. It is only used for values that can reach
    /// a condition.
    #[inline]
    fn values_in(&self, form: ReadingForm) -> RequestValues<'_> {
        RequestValues {
            assigned: Some(self.assigned),
            ..self.request.in_form(form)
        }
    }

    fn holds(&mut self, condition: &IfCondition) -> bool {
        let matches = if self.request.is_other_reading() {
            self.compare_other_reading(condition)
        } else {
            let filled = condition.text().fill(&self.values_in(ReadingForm::Decoded));
            self.compare(condition, &filled, ReadingForm::Decoded)
        };
        if let Some((choices, _)) = self.request.reading {
            condition.record_outcome(matches, choices);
        }

        match condition {
            IfCondition::Holds(_) => matches,
            IfCondition::Equals { is_negated, .. } | IfCondition::Matches { is_negated, .. } => {
                matches != *is_negated
            }
        }
    }

    fn compare_other_reading(&mut self, condition: &IfCondition) -> bool {
        let text = condition.text();
        let other = AlternativeReading {
            decoded: text.fill_bytes(&self.values_in(ReadingForm::Decoded)),
            sent: text.fill_bytes(&self.values_in(ReadingForm::Sent)),
        };
        // nginx's value can only stand in for an empty reading, so it is not computed otherwise.
        let own = if other.decoded.is_empty() {
            text.fill_bytes(&self.values())
        } else {
            Vec::new()
        };

        let [decoded, sent] = condition.forms(&own, &other);
        self.compare(
            condition,
            &String::from_utf8_lossy(&decoded),
            ReadingForm::Decoded,
        ) || self.compare(
            condition,
            &String::from_utf8_lossy(&sent),
            ReadingForm::Sent,
        )
    }

    /// Evaluates `condition` without its negation. `filled` is its text in `form`.
    fn compare(&mut self, condition: &IfCondition, filled: &str, form: ReadingForm) -> bool {
        match condition {
            IfCondition::Holds(_) => is_true(filled),
            IfCondition::Equals { value, .. } => filled == value.fill(&self.values_in(form)),
            IfCondition::Matches { text, pattern, .. } => {
                self.match_and_capture(text, pattern, filled)
            }
        }
    }

    /// Returns whether `pattern` matches. If so, its groups become `$1` to `$9`.
    #[inline]
    fn match_and_capture(
        &mut self,
        text: &RequestText,
        pattern: &BoundedRegex,
        value: &str,
    ) -> bool {
        let groups = if text.is_path() {
            path_groups(pattern, value)
        } else {
            pattern.groups(value)
        };

        let Some(groups) = groups else {
            return false;
        };
        self.assigned.groups = groups;
        true
    }

    fn current_path(&self) -> &str {
        let current = self.assigned.target.as_deref();
        work::spend(current.map_or(0, str::len) / 8);
        current.map_or(self.path, |target| {
            target.split('?').next().unwrap_or_default()
        })
    }

    /// Replaces the request target if its path matches. Returns `None` if the script continues,
    /// either because the pattern does not match or because the directive has no flag.
    fn rewrite(&mut self, rewrite: &RewriteDirective) -> Option<ScriptOutcome> {
        let path = self.current_path();

        // After `rewrite ^ $request_uri`, nginx matches the raw target, so it is not decoded again.
        self.assigned.groups = if self.effects.is_undecoded {
            rewrite.pattern.groups(path)?
        } else {
            path_groups(&rewrite.pattern, path)?
        };
        self.effects.is_rewritten = true;
        self.effects.is_undecoded |= rewrite.replacement.is_target();
        self.effects.written = Some(rewrite.replacement.without_variables());

        let target = rewrite.target(&self.values());
        work::spend(self.request.target.len() / 8 + KEPT_BYTE_COST * target.len());

        let outcome = match rewrite.then {
            RewriteFlag::Redirect(status) => {
                let text = Some(target);
                return Some(ScriptOutcome::Reply { status, text });
            }
            RewriteFlag::Last => Some(ScriptOutcome::Continue { stays: false }),
            RewriteFlag::Break => Some(ScriptOutcome::Continue { stays: true }),
            RewriteFlag::Next => None,
        };
        self.assigned.target = Some(target);
        outcome
    }
}

//! Directives of nginx's rewrite phase: `set`, `if`, `return`, `rewrite` and `break`.

use std::sync::Arc;

use http::StatusCode;
use portcullis_base::regex::BoundedRegex;
use portcullis_base::work;

use super::facts::ResponseValues;
use super::header_rules::{InputRule, ResponseRule};
use super::locations::matches_path;
use super::proxying::{ProxyPass, ServicePort};
use super::request_text::{Assigned, RequestText, RequestValues};
use super::variables::choices::Form;
use super::variables::{KEPT_BYTE_COST, name_of_sent_form};

/// A directive of the rewrite phase.
#[derive(Clone, Debug, PartialEq)]
pub enum Statement {
    Set(Box<str>, RequestText),
    /// `set $args`.
    SetQuery(RequestText),
    /// `set $proxy_upstream_name`.
    SetBackend(ServicePort),
    If(Condition, Branch),
    Return(Reply),
    Rewrite(RewriteDirective),
    Break,
}

impl Statement {
    pub(super) fn visit_patterns<'a>(&'a self, visit: &mut impl FnMut(&'a BoundedRegex)) {
        match self {
            Self::If(condition, branch) => {
                if let Condition::Matches { pattern, .. } = condition {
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
pub struct Branch {
    pub statements: Box<[Statement]>,
    pub fields: Box<[ResponseRule]>,
    pub input: Box<[InputRule]>,
    pub pass: Option<Arc<ProxyPass>>,
}

/// The condition of an `if`.
#[derive(Clone, Debug, PartialEq)]
pub enum Condition {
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

/// A `return` directive.
#[derive(Clone, Debug, PartialEq)]
pub struct Reply {
    pub status: StatusCode,
    /// The URL of a redirect, or a body.
    pub text: Option<RequestText>,
}

/// A `rewrite` directive.
#[derive(Clone, Debug, PartialEq)]
pub struct RewriteDirective {
    pub pattern: BoundedRegex,
    pub replacement: RequestText,
    /// The query of the request is appended.
    pub keeps_query: bool,
    pub then: RewriteFlag,
}

/// The flag of a `rewrite`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RewriteFlag {
    Next,
    /// Selects the route again for the new path.
    Last,
    /// The same route with the new path.
    Break,
    Redirect(StatusCode),
}

/// How a script ends: the request continues, or it gets a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScriptOutcome {
    /// The request continues. After `break` it stays with its route, even if its path has changed.
    Continue { stays: bool },
    Reply {
        status: StatusCode,
        text: Option<String>,
    },
}

/// How the statements of a block have changed the way of a request.
#[derive(Debug, Default)]
pub struct ScriptEffects {
    /// A `rewrite` has matched.
    pub is_rewritten: bool,
    /// The replacement of the last `rewrite`, without the parts from the request.
    pub written: Option<String>,
    /// After `rewrite ^ $request_uri`, `$uri` has the escapes and the query of the client.
    pub is_undecoded: bool,
    /// `$proxy_upstream_name`.
    pub backend: Option<ServicePort>,
    /// The changes to request fields of the `if` blocks that were entered.
    pub input: Vec<InputRule>,
    /// The `proxy_pass` of the last `if` that was entered.
    pub pass: Option<Arc<ProxyPass>>,
}

/// Work units.
const STATEMENT_COST: usize = 100;

/// One run of a script. It ends early if the [`work`] allowance is exhausted.
pub struct Run<'a> {
    pub request: RequestValues<'a>,
    /// The canonical path of the request.
    pub path: &'a str,
    pub assigned: &'a mut Assigned,
    /// Fields of the `if` blocks that were entered.
    pub fields: &'a mut Vec<ResponseRule>,
    pub effects: &'a mut ScriptEffects,
}

impl Run<'_> {
    pub fn run(&mut self, statements: &[Statement]) -> ScriptOutcome {
        self.run_statements(statements)
            .unwrap_or(ScriptOutcome::Continue { stays: false })
    }

    /// Runs `statements` until one ends the script, and returns its outcome. Returns `None` if none
    /// does, or if the work allowance is used up.
    fn run_statements(&mut self, statements: &[Statement]) -> Option<ScriptOutcome> {
        for statement in statements {
            if !work::spend(STATEMENT_COST) {
                break;
            }

            match statement {
                Statement::Set(name, value) => self.set(name, value),
                Statement::SetQuery(query) => self.set_query(query),
                Statement::SetBackend(backend) => self.effects.backend = Some(backend.clone()),
                Statement::If(condition, branch) => {
                    if self.holds(condition)
                        && let Some(outcome) = self.enter(branch)
                    {
                        return Some(outcome);
                    }
                }
                Statement::Rewrite(rewrite) => {
                    if let Some(outcome) = self.rewrite(rewrite) {
                        return Some(outcome);
                    }
                }
                Statement::Return(reply) => return Some(self.reply(reply)),
                Statement::Break => return Some(ScriptOutcome::Continue { stays: true }),
            }
        }
        None
    }

    #[inline]
    fn set(&mut self, name: &str, text: &RequestText) {
        let value = text.fill_bytes(&self.values_in(Form::Decoded));
        if self.request.is_other_reading() {
            let sent = text.fill_bytes(&self.values_in(Form::Sent));
            self.assigned.set(&name_of_sent_form(name), sent);
        }
        self.assigned.set(name, value);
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
    fn enter(&mut self, branch: &Branch) -> Option<ScriptOutcome> {
        let copied_rules = branch.fields.len() + branch.input.len();
        work::spend(4 * self.fields.len() + 500 * copied_rules);

        // The fields of a block replace those that `add_header` sets around it.
        if branch.fields.iter().any(ResponseRule::is_added) {
            self.fields.retain(|rule| !rule.is_added());
        }
        self.fields.extend(branch.fields.iter().cloned());
        self.effects.input.extend(branch.input.iter().cloned());
        self.effects.pass.clone_from(&branch.pass);

        self.run_statements(&branch.statements)
    }

    #[inline]
    fn reply(&self, reply: &Reply) -> ScriptOutcome {
        // In the text of a `return`, `$status` is already its status.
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

    /// The values of the request, with what the script has assigned so far.
    #[inline]
    fn values(&self) -> RequestValues<'_> {
        RequestValues {
            assigned: Some(self.assigned),
            reading: None,
            ..self.request
        }
    }

    /// Like [`Self::values`], in the current reading. Only what can reach a condition uses it.
    #[inline]
    fn values_in(&self, form: Form) -> RequestValues<'_> {
        RequestValues {
            assigned: Some(self.assigned),
            ..self.request.in_form(form)
        }
    }

    fn fill(&self, text: &RequestText) -> String {
        text.fill(&self.values())
    }

    fn holds(&mut self, condition: &Condition) -> bool {
        let matches = self.compare(condition, Form::Decoded)
            || (self.request.is_other_reading() && self.compare(condition, Form::Sent));
        match condition {
            Condition::Holds(_) => matches,
            Condition::Equals { is_negated, .. } | Condition::Matches { is_negated, .. } => {
                matches != *is_negated
            }
        }
    }

    /// Evaluates `condition` without its negation.
    fn compare(&mut self, condition: &Condition, form: Form) -> bool {
        let values = self.values_in(form);
        match condition {
            Condition::Holds(text) => !matches!(&*text.fill(&values), "" | "0"),
            Condition::Equals { text, value, .. } => text.fill(&values) == value.fill(&values),
            Condition::Matches { text, pattern, .. } => self.match_and_capture(text, pattern, form),
        }
    }

    /// Returns whether `pattern` matches. If so, its groups become `$1` to `$9`.
    #[inline]
    fn match_and_capture(
        &mut self,
        text: &RequestText,
        pattern: &BoundedRegex,
        form: Form,
    ) -> bool {
        let value = text.fill(&self.values_in(form));

        // The decision is made on the decoded path, as in nginx. The groups keep its escapes,
        // because they can end up in a field or a target.
        let groups = pattern.groups(&value);
        let is_escaped_path = text.is_path() && value.contains('%');
        let matches = if is_escaped_path {
            matches_path(pattern, &value)
        } else {
            groups.is_some()
        };

        if matches {
            self.assigned.groups = groups.unwrap_or_default();
        }
        matches
    }

    fn current_path(&self) -> &str {
        let current = self.assigned.target.as_deref();
        work::spend(current.map_or(0, str::len) / 8);
        current.map_or(self.path, |target| {
            target.split('?').next().unwrap_or_default()
        })
    }

    /// Replaces the target if its path matches. Returns `None` if the script continues: the pattern
    /// does not match, or the directive has no flag.
    fn rewrite(&mut self, rewrite: &RewriteDirective) -> Option<ScriptOutcome> {
        self.assigned.groups = rewrite.pattern.groups(self.current_path())?;
        self.effects.is_rewritten = true;
        self.effects.is_undecoded |= rewrite.replacement.is_target();
        self.effects.written = Some(rewrite.replacement.without_variables());

        // As in nginx, the old query is appended to the replacement.
        let mut target = self.fill(&rewrite.replacement);
        let sent = self
            .assigned
            .target
            .as_deref()
            .unwrap_or(self.request.target);
        let query = sent.split_once('?').map_or("", |(_, query)| query);
        // The replacement may have the query already, by `$request_uri`.
        if rewrite.keeps_query && !query.is_empty() && !target.ends_with(query) {
            let separator = if target.contains('?') { '&' } else { '?' };
            target = format!("{target}{separator}{query}");
        }
        work::spend(sent.len() / 8 + KEPT_BYTE_COST * target.len());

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

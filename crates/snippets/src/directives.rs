//! Interpretation of directives in the blocks where nginx allows them.
//!
//! Each method for a group of directives returns `None` if the directive is not in its group, or is not supported with
//! these arguments or in this block. Reading continues after that, so that the error names all causes.

mod bodies;
mod conditions;
pub(super) mod declarations;
mod error_pages;
mod fields;
mod forwarding;
mod hints;
mod ignored;
mod statements;
mod units;

use std::collections::BTreeSet;

use http::Method;
use portcullis_base::regex::{BoundedRegex, Bounds, Options, RegexError};

use self::conditions::condition;
use self::declarations::{Declarations, named_groups};
use self::statements::assign_groups;
use super::access_rules::{AccessRules, MethodRule};
use super::error::{Cause, Causes};
use super::locations::{LocationBlock, LocationPath};
use super::places::{self, Place};
use super::proxying::ServicePort;
use super::rate_rules::{self, RateRule};
use super::request_text::{RequestText, unknown_variables};
use super::script::{Branch, Condition, Statement};
use super::syntax::Directive;
use super::variables::is_reserved;
use super::{Context, Origin, Snippet, SnippetError};
use crate::modsecurity;

/// In one block.
const MAX_RATE_RULES: usize = 8;

/// What holds for all blocks of a snippet.
struct Scope<'a> {
    root: Context,
    /// Those of this snippet, and of the others of its object.
    variables: &'a [Box<str>],
    declared: &'a Declarations,
    /// `None` in a setting.
    namespace: Option<&'a str>,
    dispensable: fn(&str) -> bool,
}

/// What all blocks of a snippet contribute to.
#[derive(Default)]
struct Findings {
    causes: Causes,
    gaps: Causes,
    left_out: BTreeSet<Box<str>>,
    services: BTreeSet<ServicePort>,
    zones: BTreeSet<Box<str>>,
    /// The variables of each `set` that is left out, with their `$`.
    unassigned: Vec<String>,
}

type Group<'a> = fn(&mut Reader<'a>, &str, &[&str]) -> Option<()>;

/// Reads one block.
struct Reader<'a> {
    snippet: Snippet,
    context: Context,
    /// The context of the enclosing block.
    outer: Context,
    /// The path of a location that is no regular expression.
    prefix: Option<&'a str>,
    scope: &'a Scope<'a>,
    findings: &'a mut Findings,
    /// `limit_req_dry_run` of this block or an enclosing one.
    is_dry_run: Option<bool>,
    /// The current directive failed because of a variable.
    lacks_variable: bool,
    /// The limit that a regular expression of the current directive exceeds.
    excess: Option<Cause>,
}

pub(super) fn read(
    directives: &[Directive],
    context: Context,
    origin: Origin<'_>,
) -> Result<Snippet, SnippetError> {
    let mut declared = Declarations::of(directives)?;
    let (namespace, others, dispensable): (_, _, fn(&str) -> bool) = match origin {
        Origin::Setting {
            dispensable,
            variables,
        } => (None, variables, dispensable),
        Origin::Annotation {
            namespace,
            variables,
        } => (Some(namespace), variables, |_| false),
    };
    // A variable whose `set` is left out is unknown, so that no guard takes it for empty.
    let (snippet, findings) = loop {
        let variables = &[others, &declared.names].concat();
        let scope = Scope {
            root: context,
            variables,
            declared: &declared,
            namespace,
            dispensable,
        };
        let mut findings = Findings::default();
        let snippet = Reader::new(context, context, &scope, &mut findings).read(directives);
        if !declared.remove(&findings.unassigned) {
            break (snippet, findings);
        }
    };
    let Findings {
        mut causes,
        gaps,
        left_out,
        services,
        zones,
        ..
    } = findings;
    let is_own = |name: &str| {
        directives
            .iter()
            .any(|it| it.name == "location" && it.arguments == [name])
    };
    if namespace.is_some() && snippet.missing_pages().any(is_own) {
        causes.add(Cause::Directive {
            name: "error_page".into(),
            instead: hints::instead_of("error_page"),
        });
    }
    if !causes.listed.is_empty() {
        return Err(SnippetError::Unsupported(causes));
    }
    let left_out = left_out.into_iter().collect();
    let services = services.into_iter().collect();
    Ok(Snippet {
        variables: declared.names,
        left_out,
        gaps,
        services,
        zones: zones.into_iter().collect(),
        ..snippet
    })
}

/// The directive that denies requests and has become a part of `arguments`, because a semicolon is missing.
fn swallowed_guard<'a>(arguments: &[&'a str]) -> Option<&'a str> {
    let is_guard = |pair: &&[&str]| match **pair {
        ["allow" | "deny", who] => AccessRules::default().add(true, who).is_some(),
        ["return", status] => status.len() == 3 && status.bytes().all(|byte| byte.is_ascii_digit()),
        _ => false,
    };
    arguments.windows(2).find(is_guard)?.first().copied()
}

impl<'a> Reader<'a> {
    fn new(
        context: Context,
        outer: Context,
        scope: &'a Scope<'a>,
        findings: &'a mut Findings,
    ) -> Self {
        let snippet = Snippet::default();
        Self {
            snippet,
            context,
            outer,
            prefix: None,
            scope,
            findings,
            is_dry_run: None,
            lacks_variable: false,
            excess: None,
        }
    }

    fn read(mut self, directives: &[Directive]) -> Snippet {
        let dry_run = directives.iter().find(|it| it.name == "limit_req_dry_run");
        self.is_dry_run = dry_run
            .and_then(|it| units::switch(it.arguments.first()?))
            .or(self.is_dry_run);
        for Directive {
            name,
            arguments,
            block,
        } in directives
        {
            let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
            (self.lacks_variable, self.excess) = (false, None);
            if let Some(swallowed) = swallowed_guard(&arguments) {
                let instead =
                    "it is an argument of the directive before it: end that one with a semicolon";
                self.findings.causes.add(Cause::Directive {
                    name: swallowed.into(),
                    instead,
                });
                continue;
            }
            let outcome = match block {
                Some(block) => self.with_block(name, &arguments, block),
                None => self.simple(name, &arguments),
            };
            if outcome.is_some() {
                let place = Place::of_directive(name);
                let gaps = &mut self.findings.gaps;
                let values = arguments.iter().filter(|_| !ignored::is_tuning(name));
                values.for_each(|value| place.add_gaps(value, self.scope.variables, gaps));
                continue;
            }
            if block.is_none()
                && (ignored::is_left_out(name, self.context) || (self.scope.dispensable)(name))
            {
                self.remove_fields_of(name, &arguments);
                self.findings.unassigned.extend(
                    arguments
                        .first()
                        .filter(|_| name == "set")
                        .map(|it| (*it).to_owned()),
                );
                self.findings.left_out.insert(name.as_str().into());
                let values = arguments.iter().filter(|_| self.lacks_variable);
                for unknown in
                    values.flat_map(|value| unknown_variables(value, self.scope.variables))
                {
                    self.findings.gaps.add_variable(unknown, places::UNKNOWN);
                }
            } else {
                self.refuse(name, &arguments);
            }
        }
        self.snippet
    }

    /// Records why the current directive is not supported.
    fn refuse(&mut self, name: &str, arguments: &[&str]) {
        let assigned = arguments
            .first()
            .filter(|_| matches!(name, "set" | "auth_request_set"));
        let reserved = assigned
            .and_then(|it| it.strip_prefix('$'))
            .filter(|it| is_reserved(it));
        let cause = match reserved {
            _ if self.lacks_variable => None,
            Some(it) => Some(Cause::Variable {
                name: format!("${it}").into(),
                instead: hints::for_assignment(it),
            }),
            None => Some(Cause::Directive {
                name: name.into(),
                instead: hints::instead_of(name),
            }),
        };
        let groups = arguments
            .first()
            .filter(|_| name == "rewrite")
            .map(|it| named_groups(it))
            .unwrap_or_default();
        // Code has its own syntax.
        let values = arguments
            .iter()
            .skip(assigned.iter().len())
            .filter(|_| !name.contains("_by_lua"));
        let unknown = values.flat_map(|value| unknown_variables(value, self.scope.variables));
        let unknown = unknown.filter(|it| groups.iter().all(|(group, _)| group != it));
        let unknown = unknown.map(|it| Cause::Variable {
            name: format!("${it}").into(),
            instead: places::UNKNOWN,
        });
        let causes: Vec<_> = self
            .excess
            .take()
            .or(cause)
            .into_iter()
            .chain(unknown)
            .collect();
        // A `$` without a name.
        let fallback = causes.is_empty().then(|| Cause::Variable {
            name: "$".into(),
            instead: hints::DOLLAR,
        });
        causes
            .into_iter()
            .chain(fallback)
            .for_each(|cause| self.findings.causes.add(cause));
    }

    /// The context of the block, or for an `if` that of the block around it.
    fn level(&self) -> Context {
        if self.context == Context::If {
            self.outer
        } else {
            self.context
        }
    }

    fn simple(&mut self, name: &str, arguments: &[&str]) -> Option<()> {
        let groups: &[Group<'a>] = match (self.context, self.level()) {
            (Context::If, Context::Login) => &[Self::statement],
            (Context::If, Context::Server) => &[Self::statement, Self::response_field, Self::pass],
            (Context::If, _) => &[
                Self::statement,
                Self::response_field,
                Self::input_field,
                Self::pass,
            ],
            (Context::Login, _) if name.ends_with("_input_headers") => &[],
            (Context::Login, _) => &[Self::statement, Self::request_field, Self::tls],
            (Context::Server | Context::Route | Context::Location, _) => &[
                Self::statement,
                Self::response_field,
                Self::request_field,
                Self::backend_field,
                Self::body,
                Self::pass,
                Self::access,
                Self::limit,
                Self::tls,
                Self::rate,
                Self::error_page,
            ],
        };
        match (name, arguments) {
            ("proxy_http_version", ["1.1"])
            | ("modsecurity" | "proxy_intercept_errors", ["off"]) => Some(()),
            // The client does not get the response of the service.
            ("proxy_pass_request_body", ["off"])
            | (
                "proxy_redirect" | "proxy_cookie_domain" | "proxy_cookie_path" | "default_type",
                _,
            ) if self.context == Context::Login => Some(()),
            ("modsecurity_rules", [rules]) if modsecurity::only_detects(rules) => {
                self.findings.left_out.insert(name.into());
                Some(())
            }
            _ if ignored::is_tuning(name) => Some(()),
            _ => groups.iter().find_map(|apply| apply(self, name, arguments)),
        }
    }

    fn with_block(&mut self, name: &str, arguments: &[&str], block: &[Directive]) -> Option<()> {
        match (name, self.context) {
            ("if", _) => self.branch(arguments, block),
            ("location", Context::Server) if matches!(arguments, [name] if name.starts_with('@')) =>
            {
                self.named_location(&arguments.concat(), block);
                Some(())
            }
            ("location", _) => self.location(arguments, block),
            ("limit_except", Context::Route | Context::Location) => {
                self.limit_except(arguments, block)
            }
            _ => None,
        }
    }

    fn text(&mut self, text: &str) -> Option<RequestText> {
        let text = RequestText::parse_in_snippet(text, self.scope.variables).ok();
        self.lacks_variable |= text.is_none();
        text
    }

    /// `None` if it is invalid, beyond a limit, or has look-around or references.
    fn pattern(&mut self, text: &str, ignores_case: bool) -> Option<BoundedRegex> {
        match BoundedRegex::with(
            text,
            Options {
                ignores_case,
                ..Options::default()
            },
            Bounds::USUAL,
        ) {
            Ok(pattern) => return Some(pattern),
            Err(RegexError::Syntax(_)) => {}
            Err(error) => {
                self.excess = Some(Cause::Pattern {
                    text: text.into(),
                    error,
                })
            }
        }
        None
    }

    /// Reads a nested block.
    fn block(
        &mut self,
        directives: &[Directive],
        context: Context,
        prefix: Option<&str>,
    ) -> Snippet {
        let outer = self.level();
        let is_dry_run = self.is_dry_run;
        Reader {
            prefix,
            is_dry_run,
            ..Reader::new(context, outer, self.scope, self.findings)
        }
        .read(directives)
    }

    fn branch(&mut self, arguments: &[&str], block: &[Directive]) -> Option<()> {
        let block = self.block(block, Context::If, None);
        let condition = condition(arguments, self).filter(|_| self.context != Context::If)?;
        let mut statements = match &condition {
            Condition::Matches {
                pattern,
                is_negated: false,
                ..
            } => assign_groups(pattern.as_str()),
            _ => Vec::new(),
        };
        statements.extend(block.statements);
        let fields = block.headers.response.into();
        let input = block.headers.input.into();
        let branch = Branch {
            statements: statements.into(),
            fields,
            input,
            pass: block.pass,
        };
        self.snippet
            .statements
            .push(Statement::If(condition, branch));
        Some(())
    }

    fn location(&mut self, arguments: &[&str], block: &[Directive]) -> Option<()> {
        // nginx does not require a space after the modifier.
        let written = arguments.concat();
        let modifier = ["=", "^~", "~*", "~", ""]
            .into_iter()
            .find(|it| written.starts_with(it))?;
        let text = written.strip_prefix(modifier)?;
        let is_pattern = modifier.starts_with('~');
        let mut snippet = self.block(block, Context::Location, (!is_pattern).then_some(text));
        let is_allowed = matches!(
            self.context,
            Context::Server | Context::Route | Context::Location
        );
        let path = match modifier {
            _ if !is_allowed || !matches!((arguments.len(), modifier.len()), (1, _) | (2, 1..)) => {
                return None;
            }
            _ if is_pattern => LocationPath::Pattern(self.pattern(text, modifier == "~*")?),
            _ if !text.starts_with('/') => return None,
            "=" => LocationPath::Exact(text.into()),
            _ => LocationPath::Prefix {
                path: text.into(),
                is_final: modifier == "^~",
            },
        };
        if is_pattern {
            snippet.statements.splice(..0, assign_groups(text));
        }
        let uses_balancer = snippet
            .pass
            .as_ref()
            .is_some_and(|pass| pass.server.is_none());
        let has_backend = snippet
            .statements
            .iter()
            .any(|it| matches!(it, Statement::SetBackend(_)));
        if uses_balancer && !has_backend && self.scope.root == Context::Server {
            self.findings.causes.add(Cause::Directive {
                name: "proxy_pass".into(),
                instead: hints::BALANCER,
            });
        }
        self.snippet.locations.push(LocationBlock {
            path,
            snippet: snippet.into(),
        });
        Some(())
    }

    fn rate(&mut self, name: &str, arguments: &[&str]) -> Option<()> {
        match (name, arguments) {
            ("limit_req", _) => {
                let rule = RateRule::parse(arguments)
                    .filter(|_| self.snippet.rates.rules.len() < MAX_RATE_RULES)?;
                self.findings.zones.insert(rule.zone.clone());
                self.snippet.rates.rules.push(RateRule {
                    is_dry_run: self.is_dry_run,
                    is_of_settings: self.scope.namespace.is_none(),
                    ..rule
                });
            }
            ("limit_req_status", [status]) => {
                self.snippet.rates.status = Some(rate_rules::status(status)?)
            }
            ("limit_req_dry_run", [on]) => self.snippet.rates.is_dry_run = Some(units::switch(on)?),
            ("limit_req_log_level", [_]) => {}
            _ => return None,
        }
        Some(())
    }

    fn limit_except(&mut self, methods: &[&str], block: &[Directive]) -> Option<()> {
        let mut rule = MethodRule::default();
        for Directive {
            name, arguments, ..
        } in block
        {
            let added = match (&**name, &**arguments) {
                ("allow" | "deny", [who]) => rule.access.add(name == "allow", who),
                _ => None,
            };
            if added.is_none() {
                self.findings.causes.add(Cause::Directive {
                    name: name.as_str().into(),
                    instead: hints::LIMIT_EXCEPT,
                });
            }
        }
        for method in methods {
            let method: Method = method.to_ascii_uppercase().parse().ok()?;
            rule.exempt.extend(
                (method == Method::GET)
                    .then_some(Method::HEAD)
                    .into_iter()
                    .chain([method]),
            );
        }
        (!methods.is_empty()).then(|| self.snippet.method_rules.push(rule))
    }
}

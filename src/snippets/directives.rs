//! Interpretation of directives in the blocks where nginx allows them.

mod conditions;
mod hints;

use http::header::{CONNECTION, HOST, SET_COOKIE, UPGRADE};
use http::{HeaderName, StatusCode};

use self::conditions::{condition, pattern};
use self::hints::instead_of;
use super::header_rules::{InputRule, ResponseRule};
use super::locations::{LocationBlock, LocationPath};
use super::replacements::{self, Replacement, ResponsePart};
use super::request_text::{RequestText, is_variable};
use super::script::{Branch, Reply, RewriteDirective, RewriteFlag, Statement};
use super::syntax::Directive;
use super::{Context, Snippet, SnippetError};

/// Directives that tune nginx, with no effect on what clients or backends get.
const TUNING: &[&str] = &[
    "access_log",
    "chunked_transfer_encoding",
    "client_body_buffer_size",
    "error_log",
    "keepalive_requests",
    "keepalive_timeout",
    "log_not_found",
    "proxy_buffer_size",
    "proxy_buffering",
    "proxy_buffers",
    "proxy_busy_buffers_size",
    "proxy_max_temp_file_size",
    "proxy_request_buffering",
    "proxy_temp_file_write_size",
    "rewrite_log",
    "send_timeout",
    "sendfile",
    "tcp_nodelay",
    "tcp_nopush",
];

struct Reader<'a> {
    snippet: Snippet,
    context: Context,
    /// The variables that snippets of the host set.
    variables: Vec<Box<str>>,
    dispensable: &'a dyn Fn(&str) -> bool,
}

pub(super) fn read(
    directives: Vec<Directive>,
    context: Context,
    variables: &[Box<str>],
    dispensable: fn(&str) -> bool,
) -> Result<Snippet, SnippetError> {
    let mut assigned = Vec::new();
    collect_variables(&directives, &mut assigned);
    let mut reader = Reader {
        snippet: Snippet::default(),
        context,
        variables: variables.iter().cloned().chain(assigned.iter().cloned()).collect(),
        dispensable: &dispensable,
    };
    reader.snippet.variables = assigned;
    reader.read(directives)?;
    Ok(reader.snippet)
}

/// Collects the variables that directives assign, including in nested blocks: their scope in nginx is global.
fn collect_variables(directives: &[Directive], found: &mut Vec<Box<str>>) {
    for directive in directives {
        if let ("set" | "auth_request_set", [name, _]) = (&*directive.name, &*directive.arguments)
            && let Some(name) = name.strip_prefix('$')
            && !is_variable(name)
        {
            found.push(name.into());
        }
        collect_variables(directive.block.as_deref().unwrap_or_default(), found);
    }
}

impl Reader<'_> {
    fn read(&mut self, directives: Vec<Directive>) -> Result<(), SnippetError> {
        for directive in directives {
            let name: Box<str> = directive.name.as_str().into();
            let arguments = directive.arguments.clone();
            match self.apply(directive) {
                Some(result) => result?,
                None if (self.dispensable)(&name) => {
                    self.remove_fields_of(&name, &arguments);
                    self.snippet.left_out.push(name);
                }
                None => return Err(SnippetError::Directive { instead: instead_of(&name), name }),
            }
        }
        Ok(())
    }

    /// Removes the request fields that an unsupported directive would set, so that the backend does not take the values
    /// of the client for those of the gateway.
    fn remove_fields_of(&mut self, directive: &str, arguments: &[String]) {
        let headers = &mut self.snippet.headers;
        match directive {
            "proxy_set_header" => {
                let name = arguments.first().and_then(|name| name.parse().ok()).filter(|name| name != HOST);
                headers.request.extend(name.map(|name| (name, RequestText::literal(""))));
            }
            "more_set_input_headers" | "more_clear_input_headers" => {
                let names = arguments.iter().filter_map(|field| field.split(':').next());
                headers.input.extend(names.filter_map(removal));
            }
            _ => {}
        }
    }

    /// `None` if the directive is unsupported, at least with these arguments or in this block.
    fn apply(&mut self, directive: Directive) -> Option<Result<(), SnippetError>> {
        let Directive { name, arguments, block } = directive;
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        if let Some(block) = block {
            return match (&*name, self.context) {
                ("if", Context::If) => None,
                ("if", _) => self.branch(&arguments, block),
                ("location", Context::Server) => self.location(&arguments, block),
                _ => None,
            };
        }
        let known = self.response_field(&name, &arguments).or_else(|| self.rewrite_phase(&name, &arguments));
        let known = known.or_else(|| match self.context {
            Context::If => None,
            Context::Server | Context::Route | Context::Location => {
                self.replacement(&name, &arguments).or_else(|| self.other(&name, &arguments))
            }
        });
        known.map(Ok)
    }

    fn replacement(&mut self, name: &str, arguments: &[&str]) -> Option<()> {
        let part = match name {
            "proxy_redirect" => ResponsePart::Redirect,
            "proxy_cookie_domain" => ResponsePart::CookieDomain,
            "proxy_cookie_path" => ResponsePart::CookiePath,
            _ => return None,
        };
        match arguments {
            [off] if replacements::is_off(off) => {}
            [from, to] => self.snippet.headers.replacements.push(Replacement::new(part, from, to)?),
            _ => return None,
        }
        Some(())
    }

    fn text(&self, text: &str) -> Option<RequestText> {
        RequestText::parse_in_snippet(text, &self.variables).ok()
    }

    /// Applies the directives of a nested block.
    fn block(&self, directives: Vec<Directive>, context: Context) -> Result<Snippet, SnippetError> {
        let mut reader = Reader {
            snippet: Snippet::default(),
            context,
            variables: self.variables.clone(),
            dispensable: self.dispensable,
        };
        reader.read(directives)?;
        Ok(reader.snippet)
    }

    fn branch(&mut self, arguments: &[&str], block: Vec<Directive>) -> Option<Result<(), SnippetError>> {
        let condition = condition(arguments, |text| self.text(text))?;
        Some(self.block(block, Context::If).map(|block| {
            let (statements, fields) = (block.statements.into(), block.headers.response.into());
            self.snippet.statements.push(Statement::If(condition, Branch { statements, fields }));
        }))
    }

    fn location(&mut self, arguments: &[&str], block: Vec<Directive>) -> Option<Result<(), SnippetError>> {
        let path = match arguments {
            ["=", path] => LocationPath::Exact((*path).into()),
            ["~", text] => LocationPath::Pattern(pattern(text, false)?),
            ["~*", text] => LocationPath::Pattern(pattern(text, true)?),
            ["^~", path] => LocationPath::Prefix { path: (*path).into(), is_final: true },
            [path] if path.starts_with('/') => LocationPath::Prefix { path: (*path).into(), is_final: false },
            _ => return None,
        };
        Some(self.block(block, Context::Location).map(|snippet| {
            self.snippet.locations.push(LocationBlock { path, snippet });
        }))
    }

    /// Directives for response headers.
    fn response_field(&mut self, name: &str, arguments: &[&str]) -> Option<()> {
        let mut rules = Vec::new();
        match (name, arguments) {
            ("more_set_headers", fields) if is_plain(fields) => {
                for field in fields {
                    let (name, value) = field.split_once(':').unwrap_or((field, ""));
                    let (name, value) = (name.trim().parse().ok()?, value.trim());
                    rules.push(if value.is_empty() {
                        ResponseRule::Remove(name)
                    } else {
                        ResponseRule::Set(name, self.text(value)?)
                    });
                }
            }
            ("more_clear_headers", names) if is_plain(names) => {
                for name in names.iter().map(|name| name.trim_end_matches(':')) {
                    rules.push(match name.strip_suffix('*') {
                        Some(start) => ResponseRule::RemovePrefix(start.to_ascii_lowercase().into()),
                        None => ResponseRule::Remove(name.parse().ok()?),
                    });
                }
            }
            // The gateway forwards the cookies of the authentication service by itself.
            ("add_header", [name, value, ..])
                if name.eq_ignore_ascii_case("set-cookie")
                    && self.login_field(value) == Some(&SET_COOKIE) => {}
            ("add_header", [name, value, rest @ ..]) if matches!(rest, [] | ["always"]) => {
                let (name, value) = (name.parse().ok()?, self.text(value)?);
                rules.push(ResponseRule::Add { name, value, always: !rest.is_empty() });
            }
            _ => return None,
        }
        self.snippet.headers.response.append(&mut rules);
        Some(())
    }

    /// `set`, `return`, `rewrite` and `break`.
    fn rewrite_phase(&mut self, name: &str, arguments: &[&str]) -> Option<()> {
        let statement = match (name, arguments) {
            ("set", [name, value]) => {
                let name = name.strip_prefix('$').filter(|name| !is_variable(name))?;
                Statement::Set(name.into(), self.text(value)?)
            }
            ("break", []) => Statement::Break,
            ("return", [url]) if is_url(url) => {
                Statement::Return(Reply { status: StatusCode::FOUND, text: Some(self.text(url)?) })
            }
            // nginx closes the connection for 444. An error response denies access too.
            ("return", ["444"]) => Statement::Return(Reply { status: StatusCode::FORBIDDEN, text: None }),
            ("return", [status, text @ ..]) if text.len() < 2 => {
                let status: StatusCode = status.parse().ok().filter(|it: &StatusCode| it.as_u16() >= 200)?;
                let text = match text {
                    [text] => Some(self.text(text)?),
                    _ if is_redirect(status) => return None,
                    _ => None,
                };
                Statement::Return(Reply { status, text })
            }
            ("rewrite", [text, replacement, flag @ ..]) => {
                let then = match flag {
                    ["permanent"] => RewriteFlag::Redirect(StatusCode::MOVED_PERMANENTLY),
                    ["redirect"] => RewriteFlag::Redirect(StatusCode::FOUND),
                    [] | ["last" | "break"] if is_url(replacement) => {
                        RewriteFlag::Redirect(StatusCode::FOUND)
                    }
                    [] => RewriteFlag::Next,
                    ["last"] => RewriteFlag::Last,
                    ["break"] => RewriteFlag::Break,
                    _ => return None,
                };
                let kept = replacement.strip_suffix('?');
                Statement::Rewrite(RewriteDirective {
                    pattern: pattern(text, false)?,
                    replacement: self.text(kept.unwrap_or(replacement))?,
                    keeps_query: kept.is_none(),
                    then,
                })
            }
            _ => return None,
        };
        self.snippet.statements.push(statement);
        Some(())
    }

    /// Directives that are not allowed inside `if`.
    fn other(&mut self, name: &str, arguments: &[&str]) -> Option<()> {
        let snippet = &mut self.snippet;
        match (name, arguments) {
            ("allow" | "deny", [who]) => snippet.access.add(name == "allow", who)?,
            ("default_type", [kind]) => snippet.media_type = Some((*kind).into()),
            // The field of the backend is removed before others are set.
            ("proxy_hide_header", [name]) => {
                snippet.headers.response.insert(0, ResponseRule::Remove(name.parse().ok()?));
            }
            ("proxy_set_header", [name, value]) => self.request_field(name.parse().ok()?, value)?,
            ("more_set_input_headers", fields) if is_plain(fields) => {
                for field in fields {
                    let (name, value) = field.split_once(':').unwrap_or((field, ""));
                    let rule = InputRule::Set(name.trim().parse().ok()?, self.text(value.trim())?);
                    self.snippet.headers.input.push(rule);
                }
            }
            ("more_clear_input_headers", names) if is_plain(names) => {
                for name in names {
                    snippet.headers.input.push(removal(name.trim_end_matches(':'))?);
                }
            }
            ("auth_request_set", [variable, value]) => {
                let field = value.strip_prefix("$upstream_http_")?.replace('_', "-").parse().ok()?;
                let name = variable.strip_prefix('$').filter(|name| !is_variable(name))?;
                snippet.headers.login_variables.push((name.into(), field));
            }
            ("proxy_ssl_name", [name]) if self.context == Context::Route => {
                // Variables are not supported in the server name.
                snippet.backend_tls.name = (!name.contains('$')).then(|| (*name).into());
                snippet.backend_tls.name.as_ref()?;
            }
            ("proxy_ssl_server_name", [switch @ ("on" | "off")]) if self.context == Context::Route => {
                snippet.backend_tls.sends_name = Some(*switch == "on");
            }
            ("proxy_ssl_verify", ["off"]) | ("proxy_http_version", ["1.1"]) => {}
            (name, _) if TUNING.contains(&name) => {}
            _ => return None,
        }
        Some(())
    }

    fn request_field(&mut self, name: HeaderName, value: &str) -> Option<()> {
        // The gateway already sets these headers.
        let is_usual = matches!(name, UPGRADE | CONNECTION)
            || (name == HOST && matches!(value, "$host" | "$http_host" | "$best_http_host"))
            || (name == "x-request-id" && matches!(value, "$req_id" | "$request_id"));
        if is_usual {
            return Some(());
        }
        let value = self.text(value)?;
        self.snippet.headers.request.push((name, value));
        Some(())
    }

    /// The field of the authentication service that a variable stands for.
    fn login_field(&self, variable: &str) -> Option<&HeaderName> {
        let mut known = self.snippet.headers.login_variables.iter();
        known.find(|(known, _)| variable.strip_prefix('$') == Some(known)).map(|(_, field)| field)
    }
}

/// The rule that removes a request field, or all that start with a name that ends in `*`.
fn removal(name: &str) -> Option<InputRule> {
    Some(match name.trim().strip_suffix('*') {
        Some(start) => InputRule::RemovePrefix(start.to_ascii_lowercase().into()),
        None => InputRule::Set(name.trim().parse().ok()?, RequestText::literal("")),
    })
}

/// Whether there are arguments, and no options among them that narrow a directive.
fn is_plain(arguments: &[&str]) -> bool {
    !arguments.is_empty() && !arguments.iter().any(|argument| argument.starts_with('-'))
}

fn is_url(text: &str) -> bool {
    ["http://", "https://", "$scheme://"].iter().any(|start| text.starts_with(start))
}

/// Whether `return` takes a URL with this status.
pub(super) fn is_redirect(status: StatusCode) -> bool {
    matches!(status.as_u16(), 301 | 302 | 303 | 307 | 308)
}

/// Lua blocks have their own syntax, so their directive is the more useful cause.
pub(super) fn syntax_error(text: &str) -> SnippetError {
    let mut words = text.split(|it: char| !it.is_ascii_alphanumeric() && it != '_');
    match words.find(|word| word.ends_with("_by_lua_block")) {
        Some(name) => SnippetError::Directive { name: name.into(), instead: instead_of(name) },
        None => SnippetError::Malformed,
    }
}

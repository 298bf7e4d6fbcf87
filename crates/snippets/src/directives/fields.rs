//! Directives for the header fields of requests and responses.

use std::sync::Arc;

use http::HeaderName;
use http::header::{CONNECTION, HOST, UPGRADE};

use super::{Case, Reader, units};
use crate::cookie_flags::{CookieFlags, Cookies};
use crate::header_rules::{Expiry, InputRule, ResponseFilter, ResponseRule};
use crate::replacements::{Replacement, ResponsePart};
use crate::request_text::RequestText;
use crate::variables::is_reserved;
use crate::{Context, replacements};

/// The most values of `-s` and `-t` in one directive. Each response is compared with all of them.
const MAX_FILTER_VALUES: usize = 64;

impl Reader<'_> {
    /// Reads the directives that change the fields of any response; these are also allowed in `if`.
    /// Returns `None` for other directives, and for unsupported arguments.
    pub(super) fn read_response_field(&mut self, name: &str, arguments: &[&str]) -> Option<()> {
        let (filter, arguments) = match name {
            "more_set_headers" | "more_clear_headers" => split_filter(arguments)?,
            _ => (None, arguments.to_vec()),
        };

        // The rules are collected first, so that an unsupported argument adds none of them.
        let mut rules = Vec::new();
        match (name, &*arguments) {
            ("more_set_headers", fields) if has_only_fields(fields) => {
                for field in fields {
                    let (name, value) = name_and_value(field)?;
                    rules.push(if value.is_empty() {
                        ResponseRule::Remove(name)
                    } else {
                        ResponseRule::Set(name, self.text(value)?)
                    });
                }
            }
            ("more_clear_headers", names) if has_only_fields(names) => {
                for name in names.iter().map(|name| name.trim_end_matches(':')) {
                    rules.push(match name.strip_suffix('*') {
                        Some(start) => {
                            ResponseRule::RemovePrefix(start.to_ascii_lowercase().into())
                        }
                        None => ResponseRule::Remove(name.parse().ok()?),
                    });
                }
            }
            // The gateway forwards the cookies of the authentication service by itself.
            ("add_header", [name, value, ..])
                if name.eq_ignore_ascii_case("set-cookie") && self.is_login_cookie(value) => {}
            ("add_header", [name, value, rest @ ..]) if matches!(rest, [] | ["always"]) => {
                let name = name.parse().ok()?;
                let value = self.text(value)?;
                rules.push(ResponseRule::Add {
                    name,
                    value,
                    always: !rest.is_empty(),
                });
            }
            ("expires", [time]) => rules.push(ResponseRule::Expires(expiry(time)?)),
            _ => return None,
        }

        for rule in rules {
            self.snippet.headers.response.push(match &filter {
                Some(filter) => ResponseRule::Only(filter.clone(), rule.into()),
                None => rule,
            });
        }
        Some(())
    }

    /// Reads the directives for the response fields that a backend has sent. Returns `None` for
    /// other directives, and for unsupported arguments.
    pub(super) fn read_backend_field(&mut self, name: &str, arguments: &[&str]) -> Option<()> {
        let headers = &mut self.snippet.headers;
        match (name, arguments) {
            ("proxy_hide_header", [name]) => headers.hidden.push(name.parse().ok()?),
            ("proxy_pass_header", [name]) if is_accel(name) => {
                headers.pass_accel(&name.parse().ok()?)
            }
            ("proxy_ignore_headers", fields) if fields.iter().any(|field| is_accel(field)) => {
                let has = |name| fields.iter().any(|field| field.eq_ignore_ascii_case(name));
                headers.ignores_accel_redirect |= has("x-accel-redirect");
                headers.ignores_accel_buffering |= has("x-accel-buffering");

                // The other `X-Accel-*` fields have no effect anyway.
                let others = fields.iter().filter(|field| !is_accel(field));
                self.findings
                    .left_out
                    .extend(others.map(|field| format!("{name} {field}").into()));
            }
            ("proxy_redirect", _) => self.read_replacement(ResponsePart::Redirect, arguments)?,
            ("proxy_cookie_domain", _) => {
                self.read_replacement(ResponsePart::CookieDomain, arguments)?
            }
            ("proxy_cookie_path", _) => {
                self.read_replacement(ResponsePart::CookiePath, arguments)?
            }
            ("proxy_cookie_flags", ["off"]) => headers.cookie_flags = Some(Vec::new().into()),
            ("proxy_cookie_flags", [cookies, flags @ ..]) if !flags.is_empty() => {
                let flags = CookieFlags::new(self.cookies(cookies)?, flags)?;
                self.snippet.headers.add_cookie_flags([flags]);
            }
            _ => return None,
        }
        Some(())
    }

    fn cookies(&mut self, selector: &str) -> Option<Cookies> {
        match selector.strip_prefix('~') {
            Some("") => Some(Cookies::All),
            Some(pattern) => self
                .pattern(pattern, Case::Insensitive)
                .map(Cookies::Matching),
            None if selector.contains('$') => None,
            None => Some(Cookies::Named(selector.into())),
        }
    }

    fn read_replacement(&mut self, part: ResponsePart, arguments: &[&str]) -> Option<()> {
        match arguments {
            [off] if replacements::is_off(off) => {}
            [from, to] => {
                // This records an unknown variable as the cause, which `Replacement` would not.
                self.text(to)?;
                let replacement = Replacement::new(part, from, to, self.scope.variables)?;
                self.snippet.headers.replacements.push(replacement);
            }
            _ => return None,
        }
        Some(())
    }

    /// Reads the directives for the fields of requests. Returns `None` for other directives, and
    /// for unsupported arguments.
    pub(super) fn read_request_field(&mut self, name: &str, arguments: &[&str]) -> Option<()> {
        match (name, arguments) {
            ("proxy_set_header", [name, value]) => {
                let name: HeaderName = name.parse().ok()?;
                // If a block sets fields but not Host, nginx sends the authority of `proxy_pass`.
                let sets_host = &mut self.snippet.proxy.sets_host;
                *sets_host = Some(name == HOST || *sets_host == Some(true));
                if !self.is_sent_anyway(&name, value) {
                    let value = self.text(value)?;
                    self.snippet.headers.request.push((name, value));
                }
            }
            ("grpc_set_header", [name, value]) => {
                let name = name.parse().ok()?;
                if !self.is_sent_anyway(&name, value) {
                    let value = self.text(value)?;
                    self.snippet.grpc_fields.push((name, value));
                }
            }
            ("auth_request_set", [variable, value]) => {
                let name = variable
                    .strip_prefix('$')
                    .filter(|name| !is_reserved(name))?;
                let value = self.text(value)?;
                self.snippet
                    .headers
                    .login_variables
                    .push((name.into(), value));
            }
            _ => return self.read_input_field(name, arguments),
        }
        Some(())
    }

    /// The directives for requests that are also allowed inside an `if` of a location.
    pub(super) fn read_input_field(&mut self, name: &str, arguments: &[&str]) -> Option<()> {
        match (name, arguments) {
            ("more_set_input_headers", fields) if has_only_fields(fields) => {
                for field in fields {
                    let (name, value) = name_and_value(field)?;
                    let rule = InputRule::Set(name, self.text(value)?);
                    self.snippet.headers.input.push(rule);
                }
            }
            ("more_clear_input_headers", names) if has_only_fields(names) => {
                for name in names {
                    self.snippet
                        .headers
                        .input
                        .push(removal(name.trim_end_matches(':'))?);
                }
            }
            _ => return None,
        }
        Some(())
    }

    /// Whether the gateway already sends this field.
    fn is_sent_anyway(&self, name: &HeaderName, value: &str) -> bool {
        let is_host = matches!(value, "$host" | "$http_host" | "$best_http_host");
        matches!(*name, UPGRADE | CONNECTION)
            || (name == HOST && is_host && self.context != Context::Location)
            || (name == "x-request-id" && matches!(value, "$req_id" | "$request_id"))
    }

    /// Whether a variable stands for `Set-Cookie` of the authentication service.
    fn is_login_cookie(&self, variable: &str) -> bool {
        let mut known = self.snippet.headers.login_variables.iter();
        match known.find(|(known, _)| variable.strip_prefix('$') == Some(known)) {
            Some((_, value)) => {
                RequestText::parse("$upstream_http_set_cookie").is_ok_and(|cookie| cookie == *value)
            }
            None => {
                variable == "$auth_cookie"
                    && self
                        .scope
                        .variables
                        .iter()
                        .all(|own| &**own != "auth_cookie")
            }
        }
    }

    /// Removes the request fields that an unsupported directive would set, so that the backend does
    /// not take the values of the client for those of the gateway.
    pub(super) fn remove_fields_of(&mut self, directive: &str, arguments: &[&str]) {
        let headers = &mut self.snippet.headers;
        match directive {
            "proxy_set_header" => {
                if let Some(name) = arguments.first()
                    && let Ok(name) = name.parse::<HeaderName>()
                    && name != HOST
                {
                    headers.request.push((name, RequestText::literal("")));
                }
            }
            "more_set_input_headers" | "more_clear_input_headers" => {
                let names = arguments
                    .iter()
                    .filter_map(|field| field.trim().split([':', ' ']).next());
                headers.input.extend(names.filter_map(removal));
            }
            _ => {}
        }
    }
}

/// Separates the options `-s` and `-t` of headers-more from the other arguments.
fn split_filter<'a>(arguments: &[&'a str]) -> Option<(Option<Arc<ResponseFilter>>, Vec<&'a str>)> {
    let mut filter = ResponseFilter::default();
    let mut fields = Vec::new();

    let mut arguments = arguments.iter().copied();
    while let Some(argument) = arguments.next() {
        match argument {
            "-s" => {
                for status in arguments.next()?.split_whitespace() {
                    filter.statuses.push(status.parse().ok()?);
                }
            }
            "-t" => {
                let media_types = arguments.next()?.split_whitespace();
                filter.media_types.extend(media_types.map(Box::from));
            }
            _ => fields.push(argument),
        }
    }

    // The filter is checked for each field, so a new type must not hide the old one from it.
    if !filter.media_types.is_empty() {
        fields.sort_by_key(|field| field.to_ascii_lowercase().starts_with("content-type"));
    }

    match filter.statuses.len() + filter.media_types.len() {
        0 => Some((None, fields)),
        1..=MAX_FILTER_VALUES => Some((Some(filter.into()), fields)),
        _ => None,
    }
}

/// Splits an argument of headers-more, where the name ends at a colon or a space.
fn name_and_value(field: &str) -> Option<(HeaderName, &str)> {
    let field = field.trim();
    let (name, rest) = field.split_at(field.find([':', ' ', '\t']).unwrap_or(field.len()));
    let rest = rest.trim_start();
    Some((
        name.parse().ok()?,
        rest.strip_prefix(':').unwrap_or(rest).trim_start(),
    ))
}

/// Whether it is one of the `X-Accel-*` fields that nginx knows.
fn is_accel(field: &str) -> bool {
    let field = field.to_ascii_lowercase();
    matches!(
        field.strip_prefix("x-accel-"),
        Some("buffering" | "charset" | "expires" | "limit-rate" | "redirect")
    )
}

fn expiry(text: &str) -> Option<Expiry> {
    Some(match (text, text.strip_prefix('-')) {
        ("off", _) => Expiry::Off,
        ("epoch", _) => Expiry::Epoch,
        ("max", _) => Expiry::Max,
        (_, Some(time)) => Expiry::Past(units::time(time)?),
        (_, None) => Expiry::After(units::time(text.trim_start_matches('+'))?),
    })
}

/// The rule that removes a request field, or all that start with a name that ends in `*`.
fn removal(name: &str) -> Option<InputRule> {
    Some(match name.trim().strip_suffix('*') {
        Some(start) => InputRule::RemovePrefix(start.to_ascii_lowercase().into()),
        None => InputRule::Set(name.trim().parse().ok()?, RequestText::literal("")),
    })
}

/// Whether there are arguments, and no options among them that narrow a directive.
fn has_only_fields(arguments: &[&str]) -> bool {
    !arguments.is_empty() && !arguments.iter().any(|argument| argument.starts_with('-'))
}

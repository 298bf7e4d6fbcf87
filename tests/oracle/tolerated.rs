//! The differences that are intended. Each names a row of `src/cli/migrate/differences.rs`, and counts only where
//! `portcullis migrate` reports that row for the case.

use std::collections::BTreeSet;

use crate::case::{Case, Request};
use crate::outcome::{self, Difference, Outcome};

pub struct Context<'a> {
    pub case: &'a Case,
    pub request: &'a Request,
    pub nginx: &'a Outcome,
    pub portcullis: &'a Outcome,
}

type Covers = fn(&Difference<'_>, &Context<'_>) -> bool;

pub const TOLERATED: &[(&str, Covers)] = &[
    ("OwnResponseText", own_response_text),
    ("SlashKeptInRedirect", slash_kept_in_redirect),
    ("CanonicalPath", canonical_path),
    ("NoUpgradeToHttp", no_upgrade_to_http),
    ("RepeatedFields", repeated_fields),
    ("TrustedFieldsInSubrequests", trusted_fields_in_subrequests),
    ("VariablesOfClient", variables_of_client),
    ("RulesOnEveryResponse", rules_on_every_response),
    ("DotsInFieldNames", dots_in_field_names),
    ("ErrorPageWithoutBody", error_page_without_body),
    ("CustomHeaderVariables", custom_header_variables),
];

/// Describes the differences that no row in `reported` covers, and adds the rows that cover one to `needed`.
/// `refused` is the row because of which only nginx forwards the request.
pub fn faults(
    at: &Context<'_>,
    refused: Option<&String>,
    reported: &BTreeSet<&str>,
    needed: &mut BTreeSet<&'static str>,
) -> Vec<String> {
    if let Some(row) = refused {
        let expectations = [
            (reported.contains(row.as_str()), "migrate does not report it"),
            (at.nginx.reached("backend"), "nginx does not forward the request"),
            (!at.portcullis.reached("backend"), "Portcullis forwards the request"),
        ];
        return expectations.iter().filter(|it| !it.0).map(|it| format!("{row}: {}", it.1)).collect();
    }
    let mut faults = Vec::new();
    for difference in outcome::differences(at.nginx, at.portcullis) {
        match TOLERATED.iter().find(|(row, covers)| reported.contains(row) && covers(&difference, at)) {
            Some((row, _)) => _ = needed.insert(row),
            None => faults.push(difference.to_string()),
        }
    }
    faults
}

fn own_response_text(it: &Difference<'_>, at: &Context<'_>) -> bool {
    let is_html = at.nginx.get("client", "content-type") == ["text/html"];
    let is_page = at.nginx.get("client", ":body").iter().all(|body| body.starts_with("<html>"));
    it.receiver == "client" && is_html && (it.part == "content-type" || it.part == ":body" && is_page)
}

fn slash_kept_in_redirect(it: &Difference<'_>, at: &Context<'_>) -> bool {
    let is_to_https = at.nginx.get("client", ":status") == ["308"];
    is_to_https && it.part == "location" && it.portcullis.concat() == it.nginx.concat() + "/"
}

fn canonical_path(it: &Difference<'_>, at: &Context<'_>) -> bool {
    let canonical = |values: &[String]| values.concat().replace("/x/../a/./", "/a/").replace("%2F", "/");
    let is_rewritten = at.case.mentions("rewrite") && it.part == ":request";
    (at.request.target.contains("/../") || is_rewritten) && canonical(it.nginx) == canonical(it.portcullis)
}

fn no_upgrade_to_http(it: &Difference<'_>, _: &Context<'_>) -> bool {
    it.part == "upgrade" && it.portcullis.is_empty() && (it.nginx == ["h2c"] || it.nginx == ["TLS/1.0"])
}

fn repeated_fields(it: &Difference<'_>, at: &Context<'_>) -> bool {
    let cookies_are_joined = it.part == "cookie" && it.portcullis == [it.nginx.join("; ")];
    let from_login = at.case.replies.get("login").into_iter().flatten();
    let lines = from_login.filter(|line| line.to_lowercase().starts_with(it.part)).count();
    let lines_are_kept = lines > 1 && it.nginx == [it.portcullis.join(", ")];
    let is_set = at.case.mentions(&format!("proxy_set_header {} ", it.part));
    let last_replaces = is_set && it.nginx.len() > 1 && it.nginx[it.nginx.len() - 1..] == *it.portcullis;
    cookies_are_joined || lines_are_kept || last_replaces
}

/// Covers only fields for which nginx has no value of its own, and only if Portcullis has none of the client.
fn trusted_fields_in_subrequests(it: &Difference<'_>, at: &Context<'_>) -> bool {
    let starts = ["x-forwarded-", "x-original-forwarded-", "x-real-ip", "x-request-id", "x-scheme", "x-user"];
    let sent = at.request.fields.iter().filter(|(name, _)| name.eq_ignore_ascii_case(it.part));
    let sent: Vec<_> = sent.map(|(_, value)| value.clone()).collect();
    ["login", "mirror", "errors"].contains(&it.receiver)
        && starts.iter().any(|start| it.part.starts_with(start))
        && (it.nginx.is_empty() || it.nginx == sent)
        && !it.portcullis.iter().any(|value| sent.contains(value))
}

fn variables_of_client(it: &Difference<'_>, _: &Context<'_>) -> bool {
    it.receiver == "login" && it.nginx.concat().contains("/_external-auth-")
}

fn rules_on_every_response(it: &Difference<'_>, at: &Context<'_>) -> bool {
    let is_sign_in =
        at.case.mentions("auth-signin") && at.nginx.get("client", "location").concat().contains('?');
    let is_elsewhere = is_sign_in || at.nginx.reached("errors");
    let has_rule = is_elsewhere && it.part.starts_with("x-") && at.case.mentions(it.part);
    it.receiver == "client" && it.nginx.is_empty() && (has_rule || it.part == "strict-transport-security")
}

/// `X.User` is not covered: a backend could take it for the identity.
fn dots_in_field_names(it: &Difference<'_>, _: &Context<'_>) -> bool {
    it.part == "x.a" && it.nginx.is_empty()
}

fn error_page_without_body(it: &Difference<'_>, _: &Context<'_>) -> bool {
    it.receiver == "errors" && it.part == ":body" && it.portcullis.is_empty()
}

fn custom_header_variables(it: &Difference<'_>, at: &Context<'_>) -> bool {
    at.case.mentions("custom-headers") && it.nginx == ["$host"] && it.portcullis == [at.request.host.clone()]
}

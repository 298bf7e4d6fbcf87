//! Compares the guards that two Ingresses put in front of a request.
//!
//! The annotations are compared instead of the compiled routes, because manifests often lack their
//! Secrets, and a rule that loses its path has no route.

use portcullis_settings::Settings;
use portcullis_snapshot::access::client_addresses::Networks;
use portcullis_snippets::Snippet;
use portcullis_snippets::access_rules::Satisfy;
use portcullis_snippets::script::ScriptStatement;
use portcullis_store::routes::effects::Effects;

/// Returns the annotation or setting of a guard that a request meets with the options `before`, and
/// can avoid with the options `after`.
pub(super) fn first_missing(
    before: &Effects,
    after: &Effects,
    settings: &Settings,
) -> Option<&'static str> {
    if let Some(password) = &before.password
        && after.password.as_ref().map(|other| &other.secret) != Some(&password.secret)
    {
        return Some("auth-secret");
    }

    if let Some(login) = &before.login
        && after.login.as_ref().map(|other| &other.url) != Some(&login.url)
    {
        return Some("auth-url");
    }
    if has_global_auth(before, settings) && !has_global_auth(after, settings) {
        return Some("global-auth-url");
    }

    if let Some(list) = missing_address_list(before, after, settings) {
        return Some(list);
    }

    if before.snippet.as_deref().is_some_and(turns_clients_away) && before.snippet != after.snippet
    {
        return Some("configuration-snippet");
    }

    // With `satisfy: any`, a client that passes one guard skips the others.
    let is_any = |effects: &Effects| effects.policy.satisfy == Some(Satisfy::Any);
    let ways_in = match count_guards(before, settings) {
        0 => return None,
        guards if is_any(before) => guards,
        _ => 1,
    };
    (is_any(after) && count_guards(after, settings) > ways_in).then_some("satisfy")
}

fn has_global_auth(effects: &Effects, settings: &Settings) -> bool {
    settings.global_auth_url.is_some()
        && effects.login.is_none()
        && effects.global_login != Some(false)
}

/// Counts the guards of which one is enough with `satisfy: any`.
fn count_guards(effects: &Effects, settings: &Settings) -> usize {
    let guards = [
        effects.password.is_some(),
        effects.login.is_some() || has_global_auth(effects, settings),
        !allowlist(effects, settings).is_empty(),
    ];
    guards.into_iter().filter(|is_set| *is_set).count()
}

/// Returns the address list that denies a client `before`, but not `after`.
fn missing_address_list(
    before: &Effects,
    after: &Effects,
    settings: &Settings,
) -> Option<&'static str> {
    // A list with all IPv4 addresses is how an Ingress lifts the global allowlist.
    let restricts = |list: &Networks| {
        !list.is_empty() && list.networks().all(|network| network.prefix_len() > 0)
    };
    let (old, new) = (allowlist(before, settings), allowlist(after, settings));
    if restricts(&old) && (new.is_empty() || !includes(&old, &new)) {
        return Some("whitelist-source-range");
    }

    let (old, new) = (denylist(before, settings), denylist(after, settings));
    (!includes(&new, &old)).then_some("denylist-source-range")
}

fn allowlist(effects: &Effects, settings: &Settings) -> Networks {
    let own = effects.sources.allowed.as_deref();
    Networks::new(own.unwrap_or(&settings.whitelist_source_range))
}

fn denylist(effects: &Effects, settings: &Settings) -> Networks {
    let own = effects.sources.denied.as_deref();
    Networks::new(own.unwrap_or(&settings.denylist_source_range))
}

fn includes(outer: &Networks, inner: &Networks) -> bool {
    let both = Vec::from_iter(outer.networks().chain(inner.networks()));
    Networks::new(&both) == *outer
}

/// Returns whether the snippet can deny a request or respond to it, as with a redirect to a login.
fn turns_clients_away(snippet: &Snippet) -> bool {
    snippet.may_deny() || may_return(&snippet.statements)
}

fn may_return(statements: &[ScriptStatement]) -> bool {
    statements.iter().any(|statement| match statement {
        ScriptStatement::If(_, branch) => may_return(&branch.statements),
        ScriptStatement::Return(_) => true,
        _ => false,
    })
}

//! Finds claim rules that are valid, but admit different users than their author intends.

use portcullis_base::diagnostics::quoted;
use portcullis_snapshot::access::oidc::{EMAIL, EMAIL_DOMAIN};
use portcullis_tokens::rules::{ClaimRule, ClaimRules};
use portcullis_tokens::vendors;

/// Claims that have a single value.
const SINGLE_VALUED: [&str; 6] = [EMAIL, EMAIL_DOMAIN, "azp", "hd", "sub", "tid"];
/// Other well-known claims, whose names are never mistaken for a value.
const WELL_KNOWN: [&str; 7] = [
    "acr",
    "amr",
    "email_verified",
    "groups",
    "preferred_username",
    "roles",
    "scope",
];

/// An issuer whose tokens anyone can get, with a rule that would limit them.
#[derive(Debug, thiserror::Error)]
#[error("Anyone can get a token from this issuer: add a rule such as \"{0}\"")]
pub(crate) struct SharedIssuer(&'static str);

/// Anyone can create an Entra ID tenant, so an issuer for all tenants needs a rule for `tid`.
pub(crate) fn check_tenants(issuer: &str, rules: &ClaimRules) -> Result<(), SharedIssuer> {
    if vendors::is_for_all_tenants(issuer) && !rules.has_rule_for("tid") {
        return Err(SharedIssuer("tid = ID or OTHER-ID"));
    }
    Ok(())
}

/// Checks that the rules limit an issuer that gives anyone a token for any audience.
pub(crate) fn check_shared(issuer: &str, rules: &ClaimRules) -> Result<(), SharedIssuer> {
    check_tenants(issuer, rules)?;

    let Some((example, identifying)) = vendors::identifying_claims_if_shared(issuer) else {
        return Ok(());
    };

    // A rule without a value, or on a claim such as the branch, admits strangers too.
    let names_clients = |rule: &ClaimRule| {
        let mut claims = identifying.split(' ').chain(["sub"]);
        !rule.any_of.is_empty() && claims.any(|claim| claim == rule.name.as_str())
    };
    if !rules.0.iter().any(names_clients) {
        return Err(SharedIssuer(example));
    }
    Ok(())
}

/// Returns the reason why probably no token can satisfy the rules.
pub(crate) fn unmeetable_by_tokens(rules: &ClaimRules) -> Option<String> {
    if rules.has_rule_for(EMAIL_DOMAIN) {
        return Some(format!(
            "{EMAIL_DOMAIN} is computed only for logins, and is not in tokens: use a claim such \
             as hd or tid."
        ));
    }
    unmeetable(rules)
}

pub(crate) fn user_flow_warning(issuer: &str, rules: &ClaimRules) -> Option<String> {
    let advice = "All user flows of the tenant sign with the same keys: add a rule on tfp or acr \
                  to accept only this one.";
    (vendors::is_user_flow(issuer) && !rules.has_rule_for("tfp") && !rules.has_rule_for("acr"))
        .then(|| advice.into())
}

/// Returns the reason why probably no user can satisfy the rules.
pub(crate) fn unmeetable(rules: &ClaimRules) -> Option<String> {
    let mut previous = None;
    for rule in rules.0.iter() {
        let problem = invalid_value_warning(rule)
            .or_else(|| comma_warning(previous?, rule))
            .or_else(|| conflict_warning(rule, rules));
        if problem.is_some() {
            return problem;
        }
        previous = Some(rule);
    }
    None
}

fn is_domain(text: &str) -> bool {
    text.split('.')
        .all(|label| !label.is_empty() && !label.contains(['@', '*', ',', ' ', '/', '|']))
}

fn is_address(text: &str) -> bool {
    text.split_once('@')
        .is_some_and(|(local, domain)| !["", "*"].contains(&local) && is_domain(domain))
}

/// Reports a value that is not a complete domain or email address, such as a wildcard.
fn invalid_value_warning(rule: &ClaimRule) -> Option<String> {
    let (is_valid, advice): (fn(&str) -> bool, _) = match rule.name.as_str() {
        EMAIL_DOMAIN | "hd" => (
            is_domain,
            "write whole domains, as in \"= example.com or example.org\"",
        ),
        EMAIL => (
            is_address,
            "write whole addresses, or a rule on their domain",
        ),
        _ => return None,
    };

    let value = rule.any_of.iter().find(|value| !is_valid(value))?;
    Some(format!(
        "No user has the {} {}: {advice}.",
        rule.name,
        quoted(value)
    ))
}

/// Reports a list such as `groups = a, b`, whose second value was parsed as a separate rule.
fn comma_warning(before: &ClaimRule, rule: &ClaimRule) -> Option<String> {
    let name = rule.name.as_str();
    let is_value =
        rule.any_of.is_empty() && !SINGLE_VALUED.contains(&name) && !WELL_KNOWN.contains(&name);
    if !is_value || before.any_of.is_empty() {
        return None;
    }

    Some(format!(
        "A comma starts another rule, so only users with a claim named {} pass. For another value \
         of {}, write \"or\" in place of the comma. If that claim is meant, put it first.",
        quoted(name),
        before.name
    ))
}

/// Reports two rules on a single-valued claim that have no value in common.
fn conflict_warning(rule: &ClaimRule, rules: &ClaimRules) -> Option<String> {
    if !SINGLE_VALUED.contains(&rule.name.as_str()) || rule.any_of.is_empty() {
        return None;
    }

    let is_shared = |other: &ClaimRule| {
        other.any_of.is_empty()
            || other
                .any_of
                .iter()
                .any(|a| rule.any_of.iter().any(|b| a.eq_ignore_ascii_case(b)))
    };
    let mut on_same_claim = rules.0.iter().filter(|other| other.name == rule.name);
    if on_same_claim.all(is_shared) {
        return None;
    }

    Some(format!(
        "A user has one {} and must meet all rules: write its values in one rule, with \"or\".",
        rule.name
    ))
}

/// Returns a warning if a provider's email addresses do not mean what the login rules assume.
pub(crate) fn provider_warning(issuer: &str, rules: &ClaimRules) -> Option<&'static str> {
    (vendors::is_entra(issuer) && (rules.has_rule_for(EMAIL) || rules.has_rule_for(EMAIL_DOMAIN)))
        .then_some(
            "Entra ID marks an address as verified only with the optional claims email and \
             xms_edov, and all users are denied without them: add them to the ID token, or name \
             groups, roles or tid.",
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rules_that_match_no_user_are_reported() {
        let is_reported = |text| unmeetable(&ClaimRules::parse(text).unwrap()).is_some();
        for text in [
            "email_domain = @corp.example",
            "email_domain = a.example, b.example",
            "email_domain = \"a.example, b.example\"",
            "email_domain = a.example or *.a.example",
            "email_domain = .corp.example",
            "email = corp.example",
            "email = *@corp.example",
            "groups = admins, support",
            "email_domain = a.example, email_domain = b.example",
        ] {
            assert!(is_reported(text), "{text}");
        }
        for text in [
            "email_domain = a.example or B.example, groups = admins or \"cn=a,dc=b\"",
            "email = ann+x@corp.example, email_verified",
            "department, groups = admins, groups = support",
            "tid = a or b, tid = b, tid",
        ] {
            assert!(!is_reported(text), "{text}");
        }
    }
}

//! Selects the user's claims that a session keeps: the fields for backends, and the claims that the
//! host's rules name.

use std::borrow::Cow;
use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::work;
use portcullis_snapshot::access::oidc::{
    EMAIL, EMAIL_DOMAIN, LoginCondition, OidcClient, OidcLogin,
};
use portcullis_tokens::claims::{JwtClaims, escape_list_item};
use portcullis_tokens::rules::is_affirmative;
use portcullis_tokens::vendors;
use serde_json::Value;

use super::session::LoginSession;

const EMAIL_VERIFIED: &str = "email_verified";
/// Work units for comparing one value of a claim with a condition.
const VALUE_COST: usize = 100;

/// Whether the ID token lacks a claim that the configuration names. `logins` are the logins that
/// share the session.
pub fn lacks_required(claims: &JwtClaims, client: &OidcClient, logins: &[Arc<OidcLogin>]) -> bool {
    let lacks = |condition: &LoginCondition| match &*condition.name {
        EMAIL | EMAIL_DOMAIN => lacks_email(claims),
        _ => claims.get(condition.claim()).is_none(),
    };
    conditions(logins).any(lacks)
        || client
            .options
            .passed_groups
            .iter()
            .any(|name| claims.get(name).is_none())
}

/// Whether the ID token lacks the email address, or does not say whether it is verified.
pub fn lacks_email(claims: &JwtClaims) -> bool {
    claims.text(EMAIL).is_none() || !claims.as_map().contains_key(EMAIL_VERIFIED)
}

/// Adds the claims from a UserInfo response. Returns `None` if it describes another user (OpenID
/// Connect Core, section 5.3.2).
pub fn merge_user_info(claims: &JwtClaims, info: &JwtClaims) -> Option<JwtClaims> {
    if claims.text("sub")? != info.text("sub")? {
        return None;
    }

    let mut all = info.as_map().clone();
    all.extend(claims.as_map().clone());

    // An address and its `email_verified` must come from the same source.
    let is_same = claims
        .text(EMAIL)
        .is_none_or(|address| Some(address) == info.text(EMAIL));
    let source = if is_same && lacks_email(claims) {
        info
    } else {
        claims
    };
    all.remove(EMAIL_VERIFIED);
    if let Some(verified) = source.as_map().get(EMAIL_VERIFIED) {
        all.insert(EMAIL_VERIFIED.to_owned(), verified.clone());
    }
    Some(all.into())
}

/// Builds the session for `claims`. Returns `None` without a `sub` that a header field can carry,
/// or if the work allowance is exhausted.
pub fn session(
    claims: &JwtClaims,
    client: &OidcClient,
    logins: &[Arc<OidcLogin>],
    now: Timestamp,
) -> Option<LoginSession> {
    let address = verified_email(claims);
    let mut session = LoginSession {
        started: now,
        ..LoginSession::default()
    };

    for condition in conditions(logins) {
        let values = values_for(condition, claims, address);
        if !work::spend(VALUE_COST * values.len()) {
            return None;
        }

        // A cookie is small, so it only gets the values that a condition names.
        let name = &*condition.name;
        let named: Vec<_> = values
            .iter()
            .filter(|value| condition.names(value))
            .map(|value| value.to_string())
            .collect();
        // The email conditions count only a verified address.
        let is_about_email = matches!(name, EMAIL | EMAIL_DOMAIN);
        let is_affirmative = if is_about_email {
            address.is_some()
        } else {
            claims.get(condition.claim()).is_some_and(is_affirmative)
        };

        // A condition without values accepts any affirmative claim, so an entry without values is
        // enough for it.
        if !named.is_empty() || (condition.accepts_any() && is_affirmative) {
            session.claims.entry(name.into()).or_default().extend(named);
        } else if claims.get(condition.claim()).is_none() && !is_about_email {
            // Remembering what was missing lets a denial explain itself.
            session
                .missing
                .insert(name.into(), claims.is_left_out(name));
        }
    }

    let groups = groups_field(claims, client, &session);
    let text = |name| claims.text(name).filter(|text| is_field_value(text));
    let address = address.map_or("", |(address, _)| address);
    let name = text("preferred_username").unwrap_or_default();
    session.user = [text("sub")?.into(), address.into(), name.into(), groups];
    Some(session)
}

/// Returns the values that `condition` is compared with. `address` is the result of
/// [`verified_email`].
fn values_for<'a>(
    condition: &LoginCondition,
    claims: &'a JwtClaims,
    address: Option<(&str, &str)>,
) -> Vec<Cow<'a, str>> {
    match (&*condition.name, address) {
        (EMAIL, Some((address, _))) => vec![address.to_ascii_lowercase().into()],
        (EMAIL_DOMAIN, Some((_, domain))) if !is_private_google_account(claims, domain) => {
            vec![domain.to_ascii_lowercase().into()]
        }
        (EMAIL | EMAIL_DOMAIN, _) => Vec::new(),
        _ => claims.values(condition.claim()),
    }
}

/// Whether a private Google account was created with an address at `domain`. It outlives the job
/// that came with the address. Only a company's own accounts have the `hd` claim.
fn is_private_google_account(claims: &JwtClaims, domain: &str) -> bool {
    claims
        .text("iss")
        .is_some_and(|iss| vendors::issuer_matches(vendors::GOOGLE, iss, None))
        && claims.text("hd").is_none()
        && !domain.eq_ignore_ascii_case("gmail.com")
}

/// Returns the groups for the backend: all values of the configured claim, or else the groups that
/// conditions name.
fn groups_field(claims: &JwtClaims, client: &OidcClient, session: &LoginSession) -> String {
    let mut groups: Vec<Cow<'_, str>> = match &client.options.passed_groups {
        Some(claim) => claims.values(claim),
        None => session
            .claims
            .get("groups")
            .into_iter()
            .flatten()
            .map(|group| group.as_str().into())
            .collect(),
    };
    groups.retain(|group| is_field_value(group));

    // A backend would read a name with a comma as two groups.
    let groups: Vec<_> = groups.iter().map(|group| escape_list_item(group)).collect();
    groups.join(",")
}

fn conditions(logins: &[Arc<OidcLogin>]) -> impl Iterator<Item = &LoginCondition> {
    logins.iter().flat_map(|login| &login.conditions)
}

/// Returns the email address and its domain, if the provider has verified it and no parser could
/// find another domain in it.
fn verified_email(claims: &JwtClaims) -> Option<(&str, &str)> {
    // Some providers send the boolean as a string or a digit.
    let is_true = |value: &Value| {
        *value == true || *value == 1 || matches!(value.as_str(), Some("true" | "True" | "1"))
    };
    // In Entra ID, `xms_edov` says that the domain's owner has verified the address.
    let verified = [EMAIL_VERIFIED, "xms_edov"]
        .iter()
        .find_map(|name| claims.as_map().get(*name));
    if !verified.is_some_and(is_true) {
        return None;
    }

    let address = claims.text(EMAIL)?;
    let (local, domain) = address.split_once('@')?;
    let is_plain = |part: &str| {
        is_field_value(part)
            && !part.contains(|letter: char| {
                letter.is_whitespace() || "@\"(),:;<>[\\]".contains(letter)
            })
    };
    (is_plain(local) && is_plain(domain)).then_some((address, domain))
}

/// Whether a backend reads exactly this text from a header field.
fn is_field_value(text: &str) -> bool {
    !text.is_empty() && text.trim() == text && !text.contains(char::is_control)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::session::SessionVerdict;
    use super::super::testing::login;
    use super::*;

    fn claims(json: &Value) -> JwtClaims {
        JwtClaims::from_json(json.to_string().as_bytes()).unwrap()
    }

    fn is_allowed(rules: &str, claims: &JwtClaims) -> bool {
        let login = Arc::new(login("shop", rules));
        let session = session(
            claims,
            &login.client,
            std::slice::from_ref(&login),
            Timestamp::EPOCH,
        )
        .unwrap();
        session.verdict(&login, Timestamp::EPOCH) == SessionVerdict::Allowed
    }

    #[test]
    fn only_a_verified_and_unambiguous_address_has_a_domain() {
        for (email, verified, passes) in [
            ("ann@shop.test", json!(true), true),
            ("Ann@SHOP.test", json!("true"), true),
            ("ann@shop.test", json!("1"), true),
            ("ann@shop.test", json!("0"), false),
            ("ann@shop.test", json!(false), false),
            ("ann@shop.test", json!(null), false),
            ("ann@other.test@shop.test", json!(true), false),
            ("ann@shop.test@other.test", json!(true), false),
            ("\"ann@other.test\"@shop.test", json!(true), false),
            ("eve,ann@shop.test", json!(true), false),
            ("ann@shop.test\n", json!(true), false),
            ("ann@myshop.test", json!(true), false),
            ("ann@a.shop.test", json!(true), false),
            ("@shop.test", json!(true), false),
        ] {
            let user = json!({"sub": "1", "email": email, "email_verified": verified, "email_domain": "shop.test"});
            for rules in ["email_domain = Shop.test", "email = ann@shop.test"] {
                assert_eq!(is_allowed(rules, &claims(&user)), passes, "{rules}: {user}");
            }
        }
    }

    #[test]
    fn a_private_google_account_has_no_company_domain() {
        let mut user = json!({"iss": vendors::GOOGLE, "sub": "1", "email": "ann@shop.test", "email_verified": true});
        assert!(!is_allowed("email_domain = shop.test", &claims(&user)));
        assert!(is_allowed("email = ann@shop.test", &claims(&user)));
        user["hd"] = "shop.test".into();
        assert!(is_allowed("email_domain = shop.test", &claims(&user)));
    }

    #[test]
    fn session_keeps_only_claims_that_rules_name() {
        let groups: Vec<_> = (0..100)
            .map(|it| format!("g{it}"))
            .chain(["x,admins".into()])
            .collect();
        let user = json!({"sub": "1", "groups": groups, "org": {"plan": "gold"}, "phone": "123", "age": 40});
        let rules = [
            "groups = g7 or admins",
            "groups = g42 or \"x,admins\", org.plan = gold",
            "age, team",
        ];
        let logins = rules.map(|rules| Arc::new(login("shop", rules)));
        let session = session(
            &claims(&user),
            &logins[0].client,
            &logins,
            Timestamp::from_unix(5),
        )
        .unwrap();
        let kept = json!({"age": [], "groups": ["g42", "g7", "x,admins"], "org.plan": ["gold"]});
        assert_eq!(
            json!(session),
            json!({"t": 5, "u": ["1", "", "", "g42,g7,x%2Cadmins"], "c": kept, "m": {"team": false}})
        );
    }

    #[test]
    fn a_subject_must_fit_into_a_field() {
        let client = login("shop", "sub").client;
        for subject in [json!(null), json!(""), json!(" ann"), json!("ann\r\nx: y")] {
            assert!(
                session(
                    &claims(&json!({"sub": subject})),
                    &client,
                    &[],
                    Timestamp::EPOCH
                )
                .is_none(),
                "{subject}"
            );
        }
    }

    #[test]
    fn userinfo_completes_the_same_user() {
        let info = claims(&json!({"sub": "1", "email": "ann@shop.test", "email_verified": true}));
        let passes = |token| {
            Some(is_allowed(
                "email_domain = shop.test",
                &merge_user_info(&claims(&token), &info)?,
            ))
        };
        assert_eq!(passes(json!({"sub": "1"})), Some(true));
        assert_eq!(
            passes(json!({"sub": "1", "email": "boss@shop.test"})),
            Some(false)
        );
        assert_eq!(
            passes(json!({"sub": "1", "email": "ann@shop.test"})),
            Some(true)
        );
        assert_eq!(
            passes(json!({"sub": "1", "email": "ann@shop.test", "email_verified": false})),
            Some(false)
        );
        assert_eq!(passes(json!({"sub": "2"})), None);
    }

    #[test]
    fn a_rule_without_a_value_denies_a_claim_that_is_false() {
        let logins = ["paid", "paid = false"].map(|rules| Arc::new(login("shop", rules)));
        for (paid, passes) in [
            (json!(true), true),
            (json!(false), false),
            (json!("False"), false),
        ] {
            let session = session(
                &claims(&json!({"sub": "1", "paid": paid})),
                &logins[0].client,
                &logins,
                Timestamp::EPOCH,
            );
            assert_eq!(
                session.unwrap().verdict(&logins[0], Timestamp::EPOCH) == SessionVerdict::Allowed,
                passes,
                "{paid}"
            );
        }
    }
}

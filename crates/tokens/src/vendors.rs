//! Deviations of large providers from OpenID Connect. A provider is recognized by the issuer that a
//! route names.

pub const GOOGLE: &str = "https://accounts.google.com";
/// The tenant of all personal Microsoft accounts.
const ENTRA_PERSONAL_ACCOUNTS: &str =
    "https://login.microsoftonline.com/9188040d-6c67-4c5b-b112-36a304b66dad/v2.0";
/// The placeholder in Entra ID's multi-tenant issuer. In a token's `iss`, it is replaced with the
/// `tid` claim.
const TENANT: &str = "{tenantid}";
/// The path segments that stand for several tenants.
const TENANT_GROUPS: [&str; 2] = ["common", "organizations"];
/// The parts of a URL before its path, when split at slashes: `https:`, an empty one, and the host.
const ORIGIN_PARTS: usize = 3;
const USER_FLOW_PREFIX: &str = "b2c_1";

pub fn is_google(issuer: &str) -> bool {
    issuer == GOOGLE
}

/// If `issuer` gives anyone a token for any audience, returns a rule that names one of its clients,
/// and the claims besides `sub` whose values a stranger cannot choose, separated by spaces.
pub fn identifying_claims_if_shared(issuer: &str) -> Option<(&'static str, &'static str)> {
    Some(match issuer.trim_end_matches('/') {
        "https://token.actions.githubusercontent.com" => (
            "repository = OWNER/NAME",
            "repository repository_id repository_owner repository_owner_id enterprise \
             enterprise_id actor actor_id workflow_ref job_workflow_ref",
        ),
        "https://gitlab.com" => (
            "project_path = GROUP/NAME",
            "project_path project_id namespace_path namespace_id user_id user_login user_email \
             groups_direct ci_config_ref_uri",
        ),
        "https://agent.buildkite.com" => (
            "organization_slug = NAME",
            "organization_slug organization_id pipeline_id cluster_id",
        ),
        "https://app.terraform.io" => (
            "terraform_organization_name = NAME",
            "terraform_organization_name terraform_organization_id terraform_project_id \
             terraform_workspace_id terraform_full_workspace",
        ),
        "https://oidc.circleci.com" => (
            "oidc.circleci.com/org-id = ID",
            "oidc.circleci.com/org-id oidc.circleci.com/project-id oidc.circleci.com/context-ids \
             oidc.circleci.com/vcs-origin",
        ),
        "https://oidc.vercel.com" => ("owner_id = ID", "owner owner_id project_id"),
        ENTRA_PERSONAL_ACCOUNTS => ("oid = ID", "oid email"),
        GOOGLE | "accounts.google.com" => (
            "email = ACCOUNT@PROJECT.iam.gserviceaccount.com",
            "email hd azp google.compute_engine.project_id google.compute_engine.project_number",
        ),
        _ => return None,
    })
}

pub fn is_keycloak(issuer: &str) -> bool {
    issuer.contains("/realms/")
}

pub fn is_entra(issuer: &str) -> bool {
    ["https://login.microsoftonline.", "https://sts.windows.net/"]
        .iter()
        .any(|prefix| issuer.starts_with(prefix))
}

/// Returns whether `issuer` accepts every Entra ID tenant. Anyone can create such a tenant.
pub fn is_for_all_tenants(issuer: &str) -> bool {
    if issuer.contains(TENANT) {
        return true;
    }

    let mut segments = issuer.trim_end_matches('/').rsplit('/');
    let is_group =
        |segment: Option<&str>| segment.is_some_and(|name| TENANT_GROUPS.contains(&name));
    match segments.next() {
        Some("v2.0") => is_group(segments.next()),
        last => is_group(last) && is_entra(issuer),
    }
}

/// Returns whether `issuer` is an Azure AD B2C user flow. B2C publishes a discovery document for
/// each user flow, and all of them name the tenant's issuer.
pub fn is_user_flow(issuer: &str) -> bool {
    let mut path = issuer.split('/').skip(ORIGIN_PARTS);
    path.any(|segment| {
        let start = segment.get(..USER_FLOW_PREFIX.len());
        start.is_some_and(|start| start.eq_ignore_ascii_case(USER_FLOW_PREFIX))
    })
}

/// Returns whether tokens can have a different `iss`, which the discovery document specifies.
pub fn is_alias(issuer: &str) -> bool {
    is_for_all_tenants(issuer) || is_user_flow(issuer)
}

/// Returns whether `issuer` is neither the `iss` of any token nor a pattern for it, so that only
/// discovery can supply it.
pub fn needs_discovery(issuer: &str) -> bool {
    is_for_all_tenants(issuer) && !issuer.contains(TENANT)
}

/// Returns the issuer as a base URL, with the tenant placeholder resolved.
pub(crate) fn base_url(issuer: &str) -> String {
    issuer.replace(TENANT, "common")
}

/// Returns whether the discovery document of `issuer` may name the issuer `published`.
pub(crate) fn may_publish(issuer: &str, published: &str) -> bool {
    if published.contains(TENANT) {
        return is_for_all_tenants(issuer);
    }
    published == issuer || (is_user_flow(issuer) && origin(issuer).eq(origin(published)))
}

fn origin(url: &str) -> impl Iterator<Item = &str> {
    url.split('/').take(ORIGIN_PARTS)
}

/// Returns whether a key with this `issuer` member may sign tokens with `iss`. Only the tenant is
/// compared, because both versions of Entra ID's tokens use the same keys.
pub(crate) fn may_sign_for(issuer: &str, iss: &str) -> bool {
    let tenant = issuer
        .strip_suffix("/v2.0")
        .and_then(|rest| rest.rsplit('/').next());
    tenant.is_none_or(|tenant| tenant == TENANT || iss.split('/').any(|part| part == tenant))
}

/// Returns whether `iss` matches `issuer`. `tenant` is the `tid` claim.
pub fn issuer_matches(issuer: &str, iss: &str, tenant: Option<&str>) -> bool {
    match issuer.split_once(TENANT) {
        Some((start, end)) => {
            let named = iss
                .strip_prefix(start)
                .and_then(|rest| rest.strip_suffix(end));
            named.is_some_and(|named| !named.is_empty() && Some(named) == tenant)
        }
        None => iss == issuer || is_google(issuer) && iss == "accounts.google.com",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEMPLATE: &str = "https://login.microsoftonline.com/{tenantid}/v2.0";

    #[test]
    fn issuer_may_differ_only_for_tenants_and_user_flows() {
        let flow = "https://shop.b2clogin.com/shop.onmicrosoft.com/B2C_1_signin/v2.0";
        for (issuer, published, may) in [
            (
                "https://login.microsoftonline.com/organizations/v2.0",
                TEMPLATE,
                true,
            ),
            (
                "https://login.microsoftonline.com/common",
                "https://sts.windows.net/{tenantid}/",
                true,
            ),
            (TEMPLATE, TEMPLATE, true),
            ("https://login.microsoftonline.com/t1/v2.0", TEMPLATE, false),
            (
                "https://id.test/realms/common",
                "https://id.test/realms/{tenantid}",
                false,
            ),
            (flow, "https://shop.b2clogin.com/t1/v2.0/", true),
            (flow, "https://other.b2clogin.com/t1/v2.0/", false),
            (flow, "https://shop.b2clogin.com/{tenantid}/v2.0/", false),
            ("https://id.test/a", "https://id.test/b", false),
        ] {
            assert_eq!(may_publish(issuer, published), may, "{issuer} {published}");
        }
    }

    #[test]
    fn tenant_in_issuer_must_match_tid() {
        let iss = "https://login.microsoftonline.com/t1/v2.0";
        assert_eq!(
            [Some("t1"), Some("t2"), None].map(|tid| issuer_matches(TEMPLATE, iss, tid)),
            [true, false, false]
        );
        assert!(
            !issuer_matches(TEMPLATE, TEMPLATE, Some("t1"))
                && !issuer_matches(TEMPLATE, "https://a.test/t1/v2.0", Some("t1"))
        );
        assert!(
            issuer_matches(GOOGLE, "accounts.google.com", None)
                && !issuer_matches("https://a.test", "a.test", None)
        );
    }
}

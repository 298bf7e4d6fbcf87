//! `filters` and `backendRefs` of a rule.

use std::sync::Arc;

use http::{HeaderName, HeaderValue, StatusCode};

use super::values::{Unsupported, header_name, list, number, text};
use crate::diagnostics::quoted;
use crate::names::HostPattern;
use crate::routes::gateway::{BackendRef, Filters, MirrorFilter, PathFilter, RedirectFilter};
use crate::snapshot::cors::{Cors, OriginPattern, Origins};
use crate::snapshot::mirror::Fraction;
use crate::snapshot::paths::canonical_path;
use crate::snippets::header_rules::{HeaderRules, ResponseRule};
use crate::snippets::request_text::RequestText;
use crate::store::objects::reference_grant::decode_referent;
use crate::store::objects::{Diagnostics, Field, Node};

pub(super) fn decode_backend(
    item: &Field<'_>,
    namespace: &str,
    diagnostics: &mut Diagnostics,
) -> Option<BackendRef> {
    let to = decode_referent(item, "Service", namespace, diagnostics)?;
    let weight = match item.get("weight").map(|weight| weight.node()) {
        Some(Node::Integer(weight)) => u32::try_from(*weight).unwrap_or(0),
        _ => 1,
    };
    let mut filters = Filters::default();
    let mut kind = to.kind;
    if let Err(unsupported) = decode_filters(item, namespace, &mut filters) {
        diagnostics.error(item, "UnsupportedValue", format!("{unsupported}; its requests get 500"));
        // No backend has this kind, so that the share of its requests fails.
        kind = "".into();
    }
    let port = item.get("port").and_then(|port| port.port(diagnostics));
    Some(BackendRef { group: to.group, kind, name: to.name, port, weight, filters })
}

pub(super) fn decode_filters(
    item: &Field<'_>,
    namespace: &str,
    filters: &mut Filters,
) -> Result<(), Unsupported> {
    let Some(listed) = item.get("filters") else { return Ok(()) };
    let mut headers = HeaderRules::default();
    for item in list(&listed) {
        match text(&item, "type").unwrap_or_default() {
            "RequestHeaderModifier" => {
                let modifier = item.member("requestHeaderModifier");
                for (name, value) in named_values(&modifier, "set")? {
                    headers.request.push((name, RequestText::literal(value.to_str().unwrap_or_default())));
                }
                headers.added.extend(named_values(&modifier, "add")?);
                let removed = removed_names(&modifier)?.into_iter();
                headers.request.extend(removed.map(|name| (name, RequestText::literal(""))));
            }
            "ResponseHeaderModifier" => {
                let modifier = item.member("responseHeaderModifier");
                let literal = |value: HeaderValue| RequestText::literal(value.to_str().unwrap_or_default());
                let set = named_values(&modifier, "set")?.into_iter();
                headers.response.extend(set.map(|(name, value)| ResponseRule::Set(name, literal(value))));
                let added = named_values(&modifier, "add")?.into_iter();
                headers
                    .response
                    .extend(added.map(|(name, value)| ResponseRule::Append(name, literal(value))));
                headers.response.extend(removed_names(&modifier)?.into_iter().map(ResponseRule::Remove));
            }
            "RequestRedirect" => {
                filters.redirect = Some(decode_redirect(&item.member("requestRedirect"))?.into())
            }
            "RequestMirror" => filters.mirrors.push(decode_mirror(&item.member("requestMirror"), namespace)?),
            "URLRewrite" => {
                let rewrite = item.member("urlRewrite");
                if let Some(host) = text(&rewrite, "hostname") {
                    filters.host = Some(HeaderValue::from_str(host).map_err(|_| "the hostname is invalid")?);
                }
                filters.path = decode_path(&rewrite)?;
            }
            "CORS" => filters.cors = Some(Arc::new(decode_cors(&item.member("cors"))?)),
            other => return Err(format!("filters of type {other} are not supported").into()),
        }
        if let Some(other) = ["extensionRef", "externalAuth"].into_iter().find_map(|key| item.get(key)) {
            return Err(format!("{other} is not supported").into());
        }
    }
    filters.headers = (!headers.is_empty()).then(|| Arc::new(headers));
    Ok(())
}

fn decode_mirror(mirror: &Field<'_>, namespace: &str) -> Result<MirrorFilter, Unsupported> {
    let backend = decode_backend(&mirror.member("backendRef"), namespace, &mut Diagnostics::new());
    let fraction = mirror.member("fraction");
    let numerator = number(&mirror.member("percent"))?.or(number(&fraction.member("numerator"))?);
    let denominator = number(&fraction.member("denominator"))?.unwrap_or(100);
    Ok(MirrorFilter {
        backend: backend.ok_or("the mirror has no valid backendRef")?,
        fraction: Fraction { numerator: numerator.unwrap_or(denominator), denominator },
    })
}

/// The defaults are those of the Gateway API.
fn decode_cors(cors: &Field<'_>) -> Result<Cors, Unsupported> {
    let texts = |key| -> Vec<String> {
        let field = cors.member(key);
        let Node::List(items) = field.node() else { return Vec::new() };
        let text =
            |item: &Node<'_>| if let Node::String(text) = item { Some(text.to_string()) } else { None };
        items.iter().filter_map(text).collect()
    };
    let joined = |key| {
        HeaderValue::try_from(texts(key).join(", ")).map_err(|_| "a name in the CORS filter is invalid")
    };
    let origins = texts("allowOrigins");
    let origins = if origins.iter().any(|origin| origin == "*") {
        Origins::Any
    } else {
        let parse = |text: &String| {
            let origin = OriginPattern::parse(text).map(OriginPattern::deep);
            origin.ok_or_else(|| format!("{} is not an origin", quoted(text)))
        };
        Origins::These(origins.iter().map(parse).collect::<Result<_, _>>()?)
    };
    let mut methods = joined("allowMethods")?;
    if methods.is_empty() {
        methods = HeaderValue::from_static("GET, HEAD, POST");
    }
    let max_age = match cors.get("maxAge").map(|age| age.node()) {
        Some(Node::Integer(seconds)) => u64::try_from(*seconds).unwrap_or(0),
        _ => 5,
    };
    Ok(Cors {
        origins,
        credentials: cors.node().get("allowCredentials") == Some(&Node::Bool(true)),
        methods,
        headers: joined("allowHeaders")?,
        exposed: Some(joined("exposeHeaders")?).filter(|names| !names.is_empty()),
        max_age,
        echoes: true,
    })
}

fn named_values(modifier: &Field<'_>, key: &str) -> Result<Vec<(HeaderName, HeaderValue)>, Unsupported> {
    let Some(fields) = modifier.get(key) else { return Ok(Vec::new()) };
    let read = |item: Field<'_>| {
        let value = HeaderValue::from_str(text(&item, "value").unwrap_or_default());
        let value = value.map_err(|_| "the value of a header field is invalid")?;
        Ok((header_name(text(&item, "name").unwrap_or_default())?, value))
    };
    list(&fields).map(read).collect()
}

fn removed_names(modifier: &Field<'_>) -> Result<Vec<HeaderName>, Unsupported> {
    let Some(names) = modifier.get("remove") else { return Ok(Vec::new()) };
    let name = |item: Field<'_>| match item.node() {
        Node::String(name) => header_name(name),
        _ => Err("the name of a header field is invalid".into()),
    };
    list(&names).map(name).collect()
}

fn decode_redirect(redirect: &Field<'_>) -> Result<RedirectFilter, Unsupported> {
    let status = match redirect.get("statusCode").map(|status| status.node()) {
        Some(Node::Integer(status)) => u16::try_from(*status).ok(),
        _ => Some(302),
    };
    let status = status.and_then(|status| StatusCode::from_u16(status).ok());
    let status = status.filter(|status| status.is_redirection()).ok_or("the status code is invalid")?;
    let host = text(redirect, "hostname");
    if host.is_some_and(|host| !matches!(HostPattern::parse(host), Ok(HostPattern::Exact(_)))) {
        return Err("the hostname is invalid".into());
    }
    Ok(RedirectFilter {
        scheme: text(redirect, "scheme").map(Into::into),
        host: host.map(Into::into),
        port: redirect.get("port").and_then(|port| port.port(&mut Diagnostics::new())),
        path: decode_path(redirect)?,
        status,
    })
}

fn decode_path(field: &Field<'_>) -> Result<Option<PathFilter>, Unsupported> {
    let path = field.member("path");
    let checked = |value: &str| match value {
        "" => Ok("".into()),
        value => match canonical_path(value) {
            Ok(path) => Ok(path.into()),
            Err(error) => Err(format!("the path is invalid: {error}")),
        },
    };
    Ok(match text(&path, "type") {
        None => None,
        Some("ReplaceFullPath") => {
            Some(PathFilter::Full(checked(text(&path, "replaceFullPath").unwrap_or_default())?))
        }
        Some("ReplacePrefixMatch") => {
            Some(PathFilter::Prefix(checked(text(&path, "replacePrefixMatch").unwrap_or_default())?))
        }
        Some(other) => return Err(format!("path changes of type {other} are not supported").into()),
    })
}

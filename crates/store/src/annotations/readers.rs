//! Parsers for annotation values, and the readers that several topics share.

use std::time::Duration;

use http::HeaderValue;
use ipnet::IpNet;
use portcullis_base::names::HostName;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_settings::choices::OnOff;
use portcullis_settings::field::SettingUnit;
use portcullis_settings::value::SettingScalar;
use portcullis_snapshot::routing::cors::{AllowedOrigins, OriginPattern};
use portcullis_snapshot::routing::redirects::{LocationError, LocationTemplate};
use portcullis_snippets::request_text::RequestText;

use super::row::{InvalidValue, ValueReader};
use crate::routes::Reference;
use crate::routes::references::{ReferenceUse, SecretNameError, named_ca, named_object};

/// Accepts the same values as Go's `ParseBool`, like ingress-nginx.
pub fn boolean(value: &str) -> Result<bool, InvalidValue> {
    bool::read(value, SettingUnit::None).ok_or(InvalidValue::Value)
}

/// Parses a whole number of seconds, at least 1.
pub fn seconds(value: &str) -> Result<Duration, InvalidValue> {
    match digits(value)?.parse::<u32>() {
        Ok(seconds @ 1..) => Ok(Duration::from_secs(seconds.into())),
        _ => Err(InvalidValue::Value),
    }
}

/// Parses a whole number, at least 1.
pub fn count(value: &str) -> Result<usize, InvalidValue> {
    match digits(value)?.parse() {
        Ok(count @ 1..) => Ok(count),
        _ => Err(InvalidValue::Value),
    }
}

/// Parses a whole number. Negative numbers count as 0, as in ingress-nginx.
pub fn whole(value: &str) -> Result<u32, InvalidValue> {
    let (is_negative, number) = match value.strip_prefix('-') {
        Some(number) => (true, number),
        None => (false, value),
    };
    let number: u32 = digits(number)?.parse().map_err(|_| InvalidValue::Value)?;
    Ok(if is_negative { 0 } else { number })
}

pub fn field_value(value: &str) -> Result<&str, InvalidValue> {
    if !value.is_empty() && value.len() <= 1024 && HeaderValue::from_bytes(value.as_bytes()).is_ok()
    {
        Ok(value)
    } else {
        Err(InvalidValue::Value)
    }
}

/// Validates a header or cookie name (RFC 9110, section 5.6.2).
pub fn token(value: &str) -> Result<&str, InvalidValue> {
    let fits = |byte| matches!(byte, b'!' | b'#'..=b'\'' | b'*' | b'+' | b'-' | b'.' | b'^'..=b'`' | b'|' | b'~');
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || fits(byte);
    if !value.is_empty() && value.len() <= 128 && value.bytes().all(fits) {
        Ok(value)
    } else {
        Err(InvalidValue::Value)
    }
}

/// Validates a cookie's `Path` attribute.
pub fn cookie_path(value: &str) -> Result<&str, InvalidValue> {
    let fits = |byte: u8| byte.is_ascii_graphic() && byte != b';';
    if value.starts_with('/') && value.len() <= 1024 && value.bytes().all(fits) {
        Ok(value)
    } else {
        Err(InvalidValue::Value)
    }
}

/// Validates a cookie's `Domain` attribute.
pub fn cookie_domain(value: &str) -> Result<&str, InvalidValue> {
    let bare = value.strip_prefix('.').unwrap_or(value);
    match HostName::new(bare) {
        Ok(name) if name.as_str().eq_ignore_ascii_case(bare) && !bare.starts_with('[') => Ok(value),
        _ => Err(InvalidValue::Value),
    }
}

/// Parses a size in bytes, with nginx's units: `k`, `m` and `g` are powers of 1024.
pub fn size(value: &str) -> Result<u64, InvalidValue> {
    let unit = value.trim_start_matches(|c: char| c.is_ascii_digit());
    let factor = match unit {
        "" | "b" | "B" => 1,
        "k" | "K" => 1 << 10,
        "m" | "M" => 1 << 20,
        "g" | "G" => 1 << 30,
        _ => return Err(InvalidValue::Value),
    };
    let number = digits(value.strip_suffix(unit).unwrap_or(value))?
        .parse::<u64>()
        .ok();
    number
        .and_then(|number| number.checked_mul(factor))
        .ok_or(InvalidValue::Value)
}

pub const SWITCH: ValueReader<bool> = ValueReader {
    expects: "`true` or `false`",
    read: |value| boolean(value.text),
};

pub const COUNT: ValueReader<usize> = ValueReader {
    expects: "a whole number, at least 1",
    read: |value| count(value.text),
};

pub const WHOLE: ValueReader<u32> = ValueReader {
    expects: "a whole number",
    read: |value| whole(value.text),
};

pub const ON_OFF: ValueReader<bool> = ValueReader {
    expects: "`on` or `off`",
    read: |value| {
        OnOff::read(value.text, SettingUnit::None)
            .map(|switch| switch.0)
            .ok_or(InvalidValue::Value)
    },
};

pub const TEXT: ValueReader<RequestText> = ValueReader {
    expects: "text, with variables such as `$scheme`, `$host`, `$request_uri` or `$http_NAME`",
    read: |value| Ok(RequestText::parse_with_own(value.text, value.variables)?),
};

pub const TEXT_WITH_GROUPS: ValueReader<RequestText> = ValueReader {
    expects: "text, with variables such as `$request_uri` or `$http_NAME`, or `$1` to `$9` for the \
              path's capture groups",
    read: |value| Ok(RequestText::parse_in_snippet(value.text, value.variables)?),
};

/// An invalid name is passed on to `compile`, which reports it and makes the routes fail closed.
pub const ROUTE_SECRET: ValueReader<Result<ObjectName, SecretNameError>> = ValueReader {
    expects: "the name of a Secret in the same namespace, or `NAMESPACE/NAME` with the \
              `allow-cross-namespace-resources` setting",
    read: |value| {
        let secret = named_object(&value.owner.namespace, value.text, value.namespaces());
        value
            .references
            .extend(secret.iter().map(route_secret_reference));
        Ok(secret)
    },
};

/// Like [`ROUTE_SECRET`], but also accepts the name of a CA file.
pub const CA_SECRET: ValueReader<Result<ObjectName, SecretNameError>> = ValueReader {
    expects: ROUTE_SECRET.expects,
    read: |value| {
        let secret = named_ca(&value.owner.namespace, value.text, value.namespaces());
        value
            .references
            .extend(secret.iter().map(route_secret_reference));
        Ok(secret)
    },
};

fn route_secret_reference(name: &ObjectName) -> Reference {
    Reference {
        kind: Kind::Secret,
        name: name.clone(),
        used_for: ReferenceUse::Routes,
    }
}

pub const CONFIG_MAP: ValueReader<ObjectName> = ValueReader {
    expects: "the name of a ConfigMap in the same namespace, or `NAMESPACE/NAME` with the \
              `allow-cross-namespace-resources` setting",
    read: |value| {
        let name = named_object(&value.owner.namespace, value.text, value.namespaces())
            .map_err(|_| InvalidValue::Value)?;
        value.references.push(Reference {
            kind: Kind::ConfigMap,
            name: name.clone(),
            used_for: ReferenceUse::Routes,
        });
        Ok(name)
    },
};

pub const NETWORKS: ValueReader<Vec<IpNet>> = ValueReader {
    expects: "addresses or CIDRs such as `10.0.0.0/8, 2001:db8::1`, separated by commas",
    read: |value| networks(value.text),
};
pub const NETWORKS_EXAMPLE: &str = "10.0.0.0/8, 192.0.2.7";

/// The characters that separate list entries.
pub const SEPARATORS: [char; 5] = [',', ' ', '\t', '\r', '\n'];

/// Splits a list at commas and whitespace. Fails if it has no entries: an empty list of networks
/// would allow every client.
pub fn entries(value: &str) -> Result<impl Iterator<Item = &str> + Clone, InvalidValue> {
    let entries = value.split(SEPARATORS).filter(|entry| !entry.is_empty());
    if entries.clone().next().is_none() {
        return Err(InvalidValue::Value);
    }
    Ok(entries)
}

fn networks(value: &str) -> Result<Vec<IpNet>, InvalidValue> {
    list_of(value, |entry| IpNet::read(entry, SettingUnit::None))
}

/// Parses each entry of a list. The error names the first invalid one.
pub fn list_of<'a, T>(
    value: &'a str,
    parse: impl Fn(&'a str) -> Option<T>,
) -> Result<Vec<T>, InvalidValue> {
    entries(value)?
        .map(|entry| parse(entry).ok_or_else(|| InvalidValue::Entry(entry.into())))
        .collect()
}

pub fn origins(value: &str) -> Result<AllowedOrigins, InvalidValue> {
    if entries(value)?.any(|entry| entry == "*") {
        return Ok(AllowedOrigins::Any);
    }
    Ok(AllowedOrigins::These(
        list_of(value, OriginPattern::parse)?.into(),
    ))
}

/// Parses a list of methods or header names. `*` is a valid name.
pub fn tokens(value: &str) -> Result<HeaderValue, InvalidValue> {
    let names = list_of(value, |entry| token(entry).ok())?;
    HeaderValue::from_str(&names.join(", ")).map_err(|_| InvalidValue::Value)
}

/// Parses a URL with variables. Its size is limited because it is expanded for each route and each
/// request, and one variable can be as long as the request target.
pub fn location(value: &str, own: &[Box<str>]) -> Result<LocationTemplate, InvalidValue> {
    if value.len() > 8192 || value.matches('$').count() > 16 {
        return Err(InvalidValue::Refused(
            "a URL can have at most 8,192 characters and 16 variables",
        ));
    }
    LocationTemplate::parse_with_own(value, own).map_err(|error| match error {
        LocationError::Malformed => InvalidValue::Value,
        LocationError::UnknownVariable => InvalidValue::Unsupported,
    })
}

/// Parses a path without variables.
pub fn path(value: &str) -> Result<LocationTemplate, InvalidValue> {
    if value.starts_with('/') && !value.contains('$') {
        location(value, &[])
    } else {
        Err(InvalidValue::Value)
    }
}

/// Rejects signs, which `parse` would accept.
fn digits(value: &str) -> Result<&str, InvalidValue> {
    if value.bytes().all(|byte| byte.is_ascii_digit()) {
        Ok(value)
    } else {
        Err(InvalidValue::Value)
    }
}

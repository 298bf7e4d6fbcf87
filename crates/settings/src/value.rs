//! Parses and formats setting values.
//!
//! A setting's [`SettingUnit`] determines how numbers are interpreted. Invariant: parsing a formatted
//! value gives the same value.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use ipnet::IpNet;
use portcullis_base::diagnostics::has_leading_zeros;
use portcullis_base::names::http_url::HttpUrl;
use portcullis_base::names::object::ObjectName;
use portcullis_base::outgoing::lookup::loopback_addresses;
use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Value as Json;

/// How a setting's value is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingUnit {
    /// No unit.
    None,
    /// OpenSSL names, which can also be separated by colons. `auto` means the default.
    OpenSslNames,
    /// An object name, or the absolute path of a file that is used instead.
    NameOrPath,
    /// Number of seconds.
    Seconds,
    /// Duration such as `500ms`, `6s`, `1m` or `2h`, or a number of seconds.
    Time,
    /// Size such as `512`, `8k`, `1m` or `1g`.
    Bytes,
    /// A count. The text names what is counted.
    Count(&'static str),
}

/// Unparsed value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Raw {
    /// A scalar. Null is an empty text.
    Text(String),
    List(Vec<String>),
    Map(BTreeMap<String, String>),
}

impl fmt::Display for Raw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => f.write_str(text),
            Self::List(items) => write!(f, "[{}]", items.join(", ")),
            Self::Map(entries) => {
                let entries: Vec<_> = entries
                    .iter()
                    .map(|(key, value)| format!("{key}: {value}"))
                    .collect();
                write!(f, "{{{}}}", entries.join(", "))
            }
        }
    }
}

/// A value that cannot be parsed as the type of its setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{value:?} is not {expected}")]
pub struct InvalidSettingValue {
    pub value: String,
    /// Describes valid values, such as "a whole number from 0 to 65535".
    pub expected: String,
}

/// A type that a setting can have.
pub trait SettingValue: Sized {
    fn parse(raw: &Raw, unit: SettingUnit) -> Result<Self, InvalidSettingValue>;
    fn to_json(&self, unit: SettingUnit) -> Json;
}

/// A single value, which can also be a list item.
pub trait SettingScalar: Sized {
    /// Separators for lists in a single text.
    const SEPARATORS: &[char] = &[',', ' ', '\t', '\n'];

    fn read(text: &str, unit: SettingUnit) -> Option<Self>;
    fn write(&self, unit: SettingUnit) -> Json;
    fn expected(unit: SettingUnit) -> String;

    /// Returns the items that `word` expands to in a list, if it is a shorthand for several.
    fn expand(_word: &str) -> Option<Vec<Self>> {
        None
    }

    /// Returns an invalid value for an error message, without secrets.
    fn redacted(text: &str) -> String {
        text.to_owned()
    }
}

impl<T: SettingScalar> SettingValue for T {
    fn parse(raw: &Raw, unit: SettingUnit) -> Result<Self, InvalidSettingValue> {
        match raw {
            Raw::Text(text) => read(text, unit),
            Raw::List(_) | Raw::Map(_) => Err(InvalidSettingValue {
                value: raw.to_string(),
                expected: T::expected(unit),
            }),
        }
    }

    fn to_json(&self, unit: SettingUnit) -> Json {
        self.write(unit)
    }
}

/// Empty means `None`. A size of 0 also means `None`, like "no limit" in nginx.
impl<T: SettingScalar> SettingValue for Option<T> {
    fn parse(raw: &Raw, unit: SettingUnit) -> Result<Self, InvalidSettingValue> {
        match raw {
            Raw::Text(text)
                if text.trim().is_empty() || (unit == SettingUnit::Bytes && text.trim() == "0") =>
            {
                Ok(None)
            }
            raw => T::parse(raw, unit).map(Some),
        }
    }

    fn to_json(&self, unit: SettingUnit) -> Json {
        match self {
            Some(value) => value.write(unit),
            None if unit == SettingUnit::Bytes => Json::from("0"),
            None => Json::Null,
        }
    }
}

impl<T: SettingScalar> SettingValue for Vec<T> {
    fn parse(raw: &Raw, unit: SettingUnit) -> Result<Self, InvalidSettingValue> {
        match raw {
            // ingress-nginx uses `auto` for the default groups.
            Raw::Text(text) if unit == SettingUnit::OpenSslNames && text == "auto" => {
                Ok(Self::new())
            }
            // A ConfigMap has only text, and JSON is how it can hold an item with a separator.
            Raw::Text(text) => match serde_json::from_str(text) {
                Ok(items) => Self::parse(&Raw::List(items), unit),
                Err(_) => read_list(split(text, T::SEPARATORS, unit), unit),
            },
            Raw::List(items) => read_list(items.iter().map(String::as_str), unit),
            Raw::Map(_) => Err(InvalidSettingValue {
                value: raw.to_string(),
                expected: "a list".into(),
            }),
        }
    }

    fn to_json(&self, unit: SettingUnit) -> Json {
        self.iter().map(|item| item.write(unit)).collect()
    }
}

impl<T: SettingScalar> SettingValue for BTreeMap<String, T> {
    fn parse(raw: &Raw, unit: SettingUnit) -> Result<Self, InvalidSettingValue> {
        let entry = |item: &str| match item.split_once('=') {
            Some((key, value)) if !key.trim().is_empty() => {
                Ok((key.trim().to_owned(), read(value, unit)?))
            }
            _ => Err(InvalidSettingValue {
                value: T::redacted(item),
                expected: "an entry such as key=value".into(),
            }),
        };
        match raw {
            Raw::Text(text) => split(text, T::SEPARATORS, unit).map(entry).collect(),
            Raw::List(items) => items.iter().map(|item| entry(item)).collect(),
            Raw::Map(entries) => entries
                .iter()
                .map(|(key, value)| Ok((key.clone(), read(value, unit)?)))
                .collect(),
        }
    }

    fn to_json(&self, unit: SettingUnit) -> Json {
        self.iter()
            .map(|(key, value)| (key.clone(), value.write(unit)))
            .collect()
    }
}

fn read_list<'a, T: SettingScalar>(
    items: impl Iterator<Item = &'a str>,
    unit: SettingUnit,
) -> Result<Vec<T>, InvalidSettingValue> {
    let mut list = Vec::new();
    for item in items {
        match T::expand(item.trim()) {
            Some(several) => list.extend(several),
            None => list.push(read(item, unit)?),
        }
    }
    Ok(list)
}

fn read<T: SettingScalar>(text: &str, unit: SettingUnit) -> Result<T, InvalidSettingValue> {
    if let Some(value) = T::read(text.trim(), unit) {
        return Ok(value);
    }

    let mut expected = T::expected(unit);
    if has_leading_zeros(text.trim()) {
        expected.push_str(": remove the leading zeros");
    }
    Err(InvalidSettingValue {
        value: T::redacted(text),
        expected,
    })
}

pub(crate) fn split<'a>(
    text: &'a str,
    separators: &'a [char],
    unit: SettingUnit,
) -> impl Iterator<Item = &'a str> {
    text.split(move |c| separators.contains(&c) || (unit == SettingUnit::OpenSslNames && c == ':'))
        .map(str::trim)
        .filter(|item| !item.is_empty())
}

/// Accepts the same spellings as Kubernetes tools.
impl SettingScalar for bool {
    fn read(text: &str, _: SettingUnit) -> Option<Self> {
        match text {
            "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
            "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
            _ => None,
        }
    }

    fn write(&self, _: SettingUnit) -> Json {
        Json::from(*self)
    }

    fn expected(_: SettingUnit) -> String {
        "true or false".into()
    }
}

macro_rules! number {
    ($($type:ty),+) => {$(
        impl SettingScalar for $type {
            fn read(text: &str, unit: SettingUnit) -> Option<Self> {
                match unit {
                    SettingUnit::Bytes => parse_size(text)?.try_into().ok(),
                    _ => text.parse().ok(),
                }
            }

            fn write(&self, unit: SettingUnit) -> Json {
                match unit {
                    SettingUnit::Bytes => Json::from(format_size(*self as u64)),
                    _ => Json::from(*self),
                }
            }

            fn expected(unit: SettingUnit) -> String {
                match unit {
                    SettingUnit::Bytes => "a size such as 512, 8k, 1m or 1g".into(),
                    _ if Self::BITS == 64 => "a whole number, 0 or more".into(),
                    _ => format!("a whole number from 0 to {}", Self::MAX),
                }
            }
        }
    )+};
}

number!(u16, u32, u64, usize);

/// Without an IP address, all addresses are used.
impl SettingScalar for SocketAddr {
    fn read(text: &str, _: SettingUnit) -> Option<Self> {
        match text.strip_prefix(':') {
            Some(port) => Some(Self::new(
                IpAddr::V6(Ipv6Addr::UNSPECIFIED),
                port.parse().ok()?,
            )),
            None => text.parse().ok(),
        }
    }

    fn write(&self, _: SettingUnit) -> Json {
        Json::from(self.to_string())
    }

    fn expected(_: SettingUnit) -> String {
        "an address and a port, such as 192.0.2.10:9443 or :9443".into()
    }
}

impl SettingScalar for Duration {
    fn read(text: &str, _: SettingUnit) -> Option<Self> {
        parse_duration(text)
    }

    fn write(&self, _: SettingUnit) -> Json {
        Json::from(format_duration(*self))
    }

    fn expected(_: SettingUnit) -> String {
        "a duration such as 500ms, 6s, 1m or 2h, up to a year".into()
    }
}

impl SettingScalar for String {
    fn read(text: &str, _: SettingUnit) -> Option<Self> {
        (!text.is_empty()).then(|| text.to_owned())
    }

    fn write(&self, _: SettingUnit) -> Json {
        Json::from(self.as_str())
    }

    fn expected(_: SettingUnit) -> String {
        "text".into()
    }
}

impl SettingScalar for HttpUrl {
    fn read(text: &str, _: SettingUnit) -> Option<Self> {
        Self::parse_trusted(text).ok()
    }

    fn write(&self, _: SettingUnit) -> Json {
        Json::from(self.to_string())
    }

    fn expected(_: SettingUnit) -> String {
        "an HTTP or HTTPS URL such as http://ocsp.example.com:8080/path, without user name and \
         password"
            .into()
    }

    /// Hides passwords, because error messages appear in logs and on the admin port.
    fn redacted(text: &str) -> String {
        match (text.find("://"), text.rfind('@')) {
            (Some(scheme), Some(at)) if scheme < at => {
                format!(
                    "{}://…{}",
                    text.get(..scheme).unwrap_or_default(),
                    text.get(at..).unwrap_or_default()
                )
            }
            (_, Some(at)) => format!("…{}", text.get(at..).unwrap_or_default()),
            (_, None) => text.to_owned(),
        }
    }
}

impl SettingScalar for PathBuf {
    /// Paths can contain spaces.
    const SEPARATORS: &[char] = &[',', '\n'];

    fn read(text: &str, _: SettingUnit) -> Option<Self> {
        (!text.is_empty()).then(|| text.into())
    }

    fn write(&self, _: SettingUnit) -> Json {
        Json::from(self.to_string_lossy())
    }

    fn expected(_: SettingUnit) -> String {
        "a path".into()
    }
}

impl SettingScalar for IpAddr {
    fn read(text: &str, _: SettingUnit) -> Option<Self> {
        let bare = text
            .strip_prefix('[')
            .and_then(|rest| rest.strip_suffix(']'));
        bare.unwrap_or(text).parse().ok()
    }

    fn expand(word: &str) -> Option<Vec<Self>> {
        word.eq_ignore_ascii_case("localhost")
            .then(|| loopback_addresses().to_vec())
    }

    fn write(&self, _: SettingUnit) -> Json {
        Json::from(self.to_string())
    }

    fn expected(_: SettingUnit) -> String {
        "an IP address such as 192.0.2.1 or 2001:db8::1".into()
    }
}

impl SettingScalar for IpNet {
    fn read(text: &str, _: SettingUnit) -> Option<Self> {
        let network = text
            .parse::<IpNet>()
            .or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
        network.ok().map(|network| network.trunc())
    }

    fn write(&self, _: SettingUnit) -> Json {
        Json::from(self.to_string())
    }

    fn expected(_: SettingUnit) -> String {
        "a network such as 10.0.0.0/8 or 2001:db8::/32".into()
    }
}

impl SettingScalar for ObjectName {
    fn read(text: &str, unit: SettingUnit) -> Option<Self> {
        if unit == SettingUnit::NameOrPath && text.starts_with('/') {
            return Some(Self::of_file(text));
        }

        let is_name = |name: &str| {
            let inner =
                |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '.';
            !name.is_empty() && name.len() <= 253 && name.chars().all(inner)
        };
        let (namespace, name) = text.split_once('/')?;
        (is_name(namespace) && is_name(name)).then(|| Self::new(namespace, name))
    }

    fn write(&self, _: SettingUnit) -> Json {
        Json::from(self.to_string())
    }

    fn expected(unit: SettingUnit) -> String {
        match unit {
            SettingUnit::NameOrPath => "a name such as namespace/name, or an absolute path".into(),
            _ => "a name such as namespace/name".into(),
        }
    }
}

/// Prevents overflows when a duration is added to a time.
const MAX_DURATION: Duration = Duration::from_secs(366 * 24 * 60 * 60);

fn parse_duration(text: &str) -> Option<Duration> {
    parse_duration_up_to(text, MAX_DURATION)
}

/// Accepts combinations such as `1h30m`, fractions that are whole milliseconds, and a number of
/// seconds.
pub fn parse_duration_up_to(text: &str, max: Duration) -> Option<Duration> {
    if let Ok(seconds) = text.parse() {
        return Some(Duration::from_secs(seconds)).filter(|total| *total <= max);
    }

    let mut total = Duration::ZERO;
    let mut rest = text;
    while !rest.is_empty() {
        let (number, tail) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit() && c != '.')?);
        let unit_end = tail.find(|c: char| !c.is_ascii_alphabetic());
        let (unit, tail) = tail.split_at(unit_end.unwrap_or(tail.len()));
        total = total.checked_add(parse_duration_part(number, unit)?)?;
        rest = tail.trim_start();
    }
    (!text.is_empty() && total <= max).then_some(total)
}

fn parse_duration_part(number: &str, unit: &str) -> Option<Duration> {
    let unit_millis: u64 = match unit {
        "ms" => 1,
        "s" => 1_000,
        "m" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => return None,
    };

    // Integers keep the result exact: `1.25` is 125 / 100.
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let denominator = 10_u64.checked_pow(fraction.len().try_into().ok()?)?;
    let numerator: u64 = [whole, fraction].concat().parse().ok()?;
    let scaled = numerator.checked_mul(unit_millis)?;
    if !scaled.is_multiple_of(denominator) {
        return None;
    }
    Some(Duration::from_millis(scaled / denominator))
}

/// Formats a duration in the largest unit that leaves no remainder.
pub(super) fn format_duration(duration: Duration) -> String {
    let millis = duration.as_millis();
    match millis {
        0 => "0s".into(),
        _ if millis.is_multiple_of(3_600_000) => format!("{}h", millis / 3_600_000),
        _ if millis.is_multiple_of(60_000) => format!("{}m", millis / 60_000),
        _ if millis.is_multiple_of(1_000) => format!("{}s", millis / 1_000),
        _ => format!("{millis}ms"),
    }
}

/// Parses a size such as `512` or `8k`. The suffix may have either case.
fn parse_size(text: &str) -> Option<u64> {
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let shift = match text.get(digits.len()..)? {
        "" => 0,
        "k" | "K" => 10,
        "m" | "M" => 20,
        "g" | "G" => 30,
        _ => return None,
    };
    digits.parse::<u64>().ok()?.checked_mul(1 << shift)
}

fn format_size(bytes: u64) -> String {
    match bytes.trailing_zeros() {
        _ if bytes == 0 => "0".into(),
        30.. => format!("{}g", bytes >> 30),
        20.. => format!("{}m", bytes >> 20),
        10.. => format!("{}k", bytes >> 10),
        _ => bytes.to_string(),
    }
}

impl<'de> Deserialize<'de> for Raw {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(RawVisitor)
    }
}

/// Converts all scalars to text.
struct RawVisitor;

impl<'de> Visitor<'de> for RawVisitor {
    type Value = Raw;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a scalar, a list of scalars or a map of scalars")
    }

    fn visit_bool<E>(self, value: bool) -> Result<Raw, E> {
        Ok(Raw::Text(value.to_string()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Raw, E> {
        Ok(Raw::Text(value.to_string()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Raw, E> {
        Ok(Raw::Text(value.to_string()))
    }

    // Only ratios and HTTP version `1.0` are accepted: a name such as `1.10` would lose its last
    // digit.
    fn visit_f64<E: serde::de::Error>(self, value: f64) -> Result<Raw, E> {
        if (0.0..=1.0).contains(&value) {
            return Ok(Raw::Text(format!("{value:?}")));
        }
        Err(E::custom("a number with a fraction; put it in quotes"))
    }

    fn visit_str<E>(self, value: &str) -> Result<Raw, E> {
        Ok(Raw::Text(value.to_owned()))
    }

    fn visit_unit<E>(self) -> Result<Raw, E> {
        Ok(Raw::Text(String::new()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Raw, A::Error> {
        let mut list = Vec::new();
        while let Some(ScalarText(item)) = items.next_element()? {
            list.push(item);
        }
        Ok(Raw::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Raw, A::Error> {
        let mut map = BTreeMap::new();
        while let Some((key, ScalarText(value))) = entries.next_entry()? {
            map.insert(key, value);
        }
        Ok(Raw::Map(map))
    }
}

/// Scalar in a list or map.
struct ScalarText(String);

impl<'de> Deserialize<'de> for ScalarText {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match Raw::deserialize(deserializer)? {
            Raw::Text(text) => Ok(Self(text)),
            Raw::List(_) | Raw::Map(_) => Err(serde::de::Error::custom(
                "expected a scalar, found a list or map",
            )),
        }
    }
}

#[cfg(test)]
mod tests;

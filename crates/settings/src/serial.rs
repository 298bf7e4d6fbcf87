//! Certificate serial numbers, as operators copy them from messages and from `openssl`.

use std::fmt;

use serde_json::Value as Json;

use crate::field::SettingUnit;
use crate::value::{SettingScalar, split};

/// The serial number of a certificate, in lower-case hex without leading zeros.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Serial(Box<str>);

impl Serial {
    pub const EXPECTED: &str = "a serial number in hexadecimal, such as 04a1f3c2 or 04:A1:F3:C2";

    /// Parses each number of a list that is separated like a setting's. An invalid one is `None`.
    pub fn parse_each(text: &str) -> impl Iterator<Item = Option<Self>> {
        split(text, Self::SEPARATORS, SettingUnit::None).map(Self::parse)
    }

    pub fn parse(text: &str) -> Option<Self> {
        let digits = text.trim().replace([':', '…'], "").to_ascii_lowercase();
        let digits = digits
            .trim_start_matches("serial=")
            .trim_start_matches("0x");
        if digits.is_empty() || !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
            return None;
        }

        match digits.trim_start_matches('0') {
            "" => Some(Self("0".into())),
            significant => Some(Self(significant.into())),
        }
    }

    /// Whether this is `whole`, or the twelve digits of it that `portcullis certs` shows. Up to three
    /// of those can be leading zeros.
    pub fn stands_for(&self, whole: &Self) -> bool {
        self == whole || (9..=12).contains(&self.0.len()) && whole.0.starts_with(&*self.0)
    }
}

impl fmt::Display for Serial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl SettingScalar for Serial {
    fn read(text: &str, _: SettingUnit) -> Option<Self> {
        Self::parse(text)
    }

    fn write(&self, _: SettingUnit) -> Json {
        Json::from(&*self.0)
    }

    fn expected(_: SettingUnit) -> String {
        Self::EXPECTED.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_one_number_are_equal() {
        for (text, digits) in [
            (" 00:AB:01", Some("ab01")),
            ("00", Some("0")),
            ("serial=0B", Some("b")),
            ("0x1F", Some("1f")),
            ("", None),
            ("zz", None),
            ("0é", None),
        ] {
            assert_eq!(
                Serial::parse(text),
                digits.map(|it| Serial(it.into())),
                "{text}"
            );
        }
    }
}

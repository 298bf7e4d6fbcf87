//! Lists of TLS versions, cipher suites and groups in OpenSSL syntax. Unsupported entries are ignored as long as
//! others remain.

use std::borrow::Cow;

use super::field::Unit;
use super::value::{Invalid, Raw, Value};

/// TLS 1.2 cipher suites in the order of OpenSSL, each with the keywords that select it. TLS 1.3 suites are always
/// enabled.
pub const SUITES: [(&str, &[&str]); 6] = [
    ("ECDHE-ECDSA-AES256-GCM-SHA384", &["ECDSA", "aECDSA", "AES", "AES256", "AESGCM"]),
    ("ECDHE-RSA-AES256-GCM-SHA384", &["aRSA", "AES", "AES256", "AESGCM"]),
    ("ECDHE-ECDSA-CHACHA20-POLY1305", &["ECDSA", "aECDSA", "CHACHA20"]),
    ("ECDHE-RSA-CHACHA20-POLY1305", &["aRSA", "CHACHA20"]),
    ("ECDHE-ECDSA-AES128-GCM-SHA256", &["ECDSA", "aECDSA", "AES", "AES128", "AESGCM"]),
    ("ECDHE-RSA-AES128-GCM-SHA256", &["aRSA", "AES", "AES128", "AESGCM"]),
];

/// Key exchange groups, with their names in OpenSSL and in the IANA registry.
pub const GROUPS: [&str; 7] =
    ["X25519MLKEM768", "X25519", "prime256v1", "secp384r1", "P-256", "P-384", "secp256r1"];

/// Keywords that select all [`SUITES`].
const ALL: [&str; 10] =
    ["ALL", "DEFAULT", "HIGH", "TLSv1.2", "ECDH", "ECDHE", "EECDH", "kECDHE", "kEECDH", "FIPS"];
const OLD_VERSIONS: [&str; 5] = ["SSLv2", "SSLv3", "TLSv1", "TLSv1.0", "TLSv1.1"];

/// Value without unsupported entries.
pub(super) struct Filtered<'a> {
    pub value: Cow<'a, Raw>,
    /// Message about the unsupported entries.
    pub ignored: Option<String>,
}

/// Removes unsupported entries if `key` is one of these lists.
pub(super) fn fit<'a>(key: &str, value: &'a Raw) -> Result<Filtered<'a>, Invalid> {
    let list = || Vec::<String>::parse(value, Unit::OpenSslNames);
    let (kept, ignored, expected) = match key {
        "ssl-protocols" => {
            let (old, kept) = list()?.into_iter().partition(|name| is_one_of(&OLD_VERSIONS, name));
            (kept, old, "TLSv1.2, TLSv1.3".to_owned())
        }
        "ssl-ciphers" => {
            let (kept, ignored) = select(&list()?);
            (kept, ignored, SUITES.map(|(name, _)| name).join(", "))
        }
        "ssl-ecdh-curve" => {
            let (kept, ignored) = list()?.into_iter().partition(|name| is_one_of(&GROUPS, name));
            (kept, ignored, GROUPS[..4].join(", "))
        }
        _ => return Ok(Filtered { value: Cow::Borrowed(value), ignored: None }),
    };
    if kept.is_empty() && !ignored.is_empty() {
        let expected = format!("a list that contains one of {expected}");
        return Err(Invalid { value: ignored.join(" "), expected });
    }
    let message = format!("{} not supported and ignored; supported are {expected}", ignored.join(", "));
    let ignored = (!ignored.is_empty()).then_some(message);
    Ok(Filtered { value: Cow::Owned(Raw::List(kept)), ignored })
}

fn is_one_of(names: &[&str], name: &str) -> bool {
    names.iter().any(|known| known.eq_ignore_ascii_case(name))
}

/// Evaluates a cipher list (see `ciphers(1)` of OpenSSL). Returns the selected suites and the words that select none.
pub fn select(list: &[String]) -> (Vec<String>, Vec<String>) {
    let mut selected: Vec<&str> = Vec::new();
    let mut excluded: Vec<&str> = Vec::new();
    let (mut tls13, mut ignored) = (Vec::new(), Vec::new());
    for word in list {
        let found = matching(word.trim_start_matches(['!', '-', '+']));
        match word.chars().next() {
            Some('!') => {
                selected.retain(|name| !found.contains(name));
                excluded.extend(found);
            }
            Some('-') => selected.retain(|name| !found.contains(name)),
            // Moves the suites to the end.
            Some('+') => selected.sort_by_key(|name| found.contains(name)),
            // Commands such as @STRENGTH have no effect.
            Some('@') | None => {}
            Some(_) if word.starts_with("TLS_") => tls13.push(word.clone()),
            Some(_) if found.is_empty() => ignored.push(word.clone()),
            Some(_) => {
                let new = |name: &&str| !selected.contains(name) && !excluded.contains(name);
                let new: Vec<_> = found.into_iter().filter(new).collect();
                selected.extend(new);
            }
        }
    }
    // TLS 1.3 suites are returned only if they are the only ones: an empty list would select all suites.
    let selected =
        if selected.is_empty() { tls13 } else { selected.into_iter().map(str::to_owned).collect() };
    (selected, ignored)
}

/// Returns the suites that match all parts of `word`, such as `ECDHE+AESGCM`.
fn matching(word: &str) -> Vec<&'static str> {
    let selects =
        |part: &str, name: &str, words: &[&str]| part == name || ALL.contains(&part) || words.contains(&part);
    let suites = SUITES.iter();
    let suites = suites.filter(|(name, words)| word.split('+').all(|part| selects(part, name, words)));
    suites.map(|(name, _)| *name).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn filtered(key: &str, text: &str) -> (Vec<String>, Option<String>) {
        let raw = Raw::Text(text.into());
        let filtered = fit(key, &raw).unwrap_or_else(|invalid| panic!("{invalid}"));
        (Vec::parse(&filtered.value, Unit::OpenSslNames).unwrap(), filtered.ignored)
    }

    #[test]
    fn selects_the_same_suites_as_openssl() {
        let all = SUITES.map(|(name, _)| name);
        let [ecdsa256, rsa256, ecdsa_chacha, rsa_chacha, ecdsa128, rsa128] = all;
        for (list, expected, ignored) in [
            ("HIGH:!aNULL:!MD5", &all[..], ""),
            ("ECDHE+AESGCM:kEDH+AESGCM", &[ecdsa256, rsa256, ecdsa128, rsa128], "kEDH+AESGCM"),
            ("EECDH+AES128:EECDH+CHACHA20", &[ecdsa128, rsa128, ecdsa_chacha, rsa_chacha], ""),
            ("ALL:!ECDSA:-AES256:+CHACHA20:@STRENGTH", &[rsa128, rsa_chacha], ""),
            ("!AES128:ECDHE-RSA-AES128-GCM-SHA256:aRSA+AES", &[rsa256], ""),
            (
                "ECDHE-RSA-AES128-GCM-SHA256:ECDHE-RSA-AES128-SHA:AES128-SHA",
                &[rsa128],
                "ECDHE-RSA-AES128-SHA, AES128-SHA",
            ),
            ("TLS_AES_128_GCM_SHA256, ECDHE-ECDSA-CHACHA20-POLY1305", &[ecdsa_chacha], ""),
            ("TLS_AES_128_GCM_SHA256", &["TLS_AES_128_GCM_SHA256"], ""),
        ] {
            let (selected, message) = filtered("ssl-ciphers", list);
            assert_eq!(selected, expected, "{list}");
            let message = message.unwrap_or_default();
            assert_eq!(message.split(" not supported").next(), Some(ignored), "{list}");
        }
    }

    #[test]
    fn ignores_unsupported_versions_and_groups() {
        let (versions, message) = filtered("ssl-protocols", "TLSv1 TLSv1.1 TLSv1.2");
        assert_eq!(versions, ["TLSv1.2"]);
        assert_eq!(
            message.unwrap(),
            "TLSv1, TLSv1.1 not supported and ignored; supported are TLSv1.2, TLSv1.3"
        );
        assert_eq!(filtered("ssl-ecdh-curve", "X25519:secp521r1:P-256").0, ["X25519", "P-256"]);
        for key in ["ssl-ecdh-curve", "ssl-ciphers"] {
            assert_eq!(filtered(key, ""), (Vec::new(), None));
        }
        assert_eq!(filtered("ssl-ecdh-curve", "auto"), (Vec::new(), None));
    }

    #[test]
    fn rejects_lists_without_supported_entries() {
        for (key, text) in
            [("ssl-protocols", "SSLv3 TLSv1"), ("ssl-ciphers", "AES128-SHA"), ("ssl-ecdh-curve", "secp521r1")]
        {
            let invalid = fit(key, &Raw::Text(text.into())).err().unwrap();
            assert!(
                invalid.to_string().starts_with(&format!("{text:?} is not a list that contains one of")),
                "{invalid}"
            );
        }
    }

    proptest! {
        #[test]
        fn selects_each_suite_once(list in "((!|-|\\+|@)?(ALL|ECDHE|aRSA|AES|AES128|CHACHA20|x|ü)[:+, ]?){0,8}") {
            if let Ok(filtered) = fit("ssl-ciphers", &Raw::Text(list)) {
                let selected = Vec::<String>::parse(&filtered.value, Unit::OpenSslNames).unwrap();
                let mut distinct = selected.clone();
                distinct.sort();
                distinct.dedup();
                prop_assert_eq!(selected.len(), distinct.len());
            }
        }
    }
}

//! Users with password hashes in the formats of `htpasswd` and `htdigest`.

mod md5_crypt;

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN, SHA256};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::HeaderValue;
use portcullis_base::digests::Sha256;
use sha_crypt::{PasswordVerifier, ShaCrypt};

use self::md5_crypt::{md5_crypt, md5_parts};

/// The basic or digest authentication of a route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PasswordAuth {
    pub users: Arc<Users>,
    /// `None` for basic authentication.
    pub digest_realm: Option<Box<str>>,
    /// The value of `WWW-Authenticate`.
    pub challenge: HeaderValue,
}

/// The users of one Secret.
#[derive(Clone, Default)]
pub struct Users {
    by_name: HashMap<Box<[u8]>, Arc<PasswordHash>>,
    /// By realm and user name.
    digests: HashMap<Box<str>, HashMap<Box<[u8]>, DigestSecret>>,
    /// The hash that is verified for unknown user names, so that the response time does not reveal
    /// which names exist.
    decoy: Option<Arc<PasswordHash>>,
    /// Number of entries with an invalid or unsupported hash.
    pub unusable: usize,
    /// A digest of the usable entries. After a change, each route compares its users with the
    /// previous ones, which must not take longer for a long list.
    content: [u8; 32],
}

/// MD5 of `user:realm:password` in lower-case hexadecimal digits. It is sufficient to log in.
#[derive(Clone, PartialEq, Eq)]
pub struct DigestSecret(pub Box<str>);

/// A hash in a supported scheme. Its `Debug` output omits the hash, to keep it out of logs.
#[derive(PartialEq, Eq)]
pub struct PasswordHash {
    text: Box<str>,
    scheme: HashScheme,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum HashScheme {
    Bcrypt,
    /// `$apr1$` or `$1$`.
    Md5(&'static str),
    /// `$5$` or `$6$`.
    ShaCrypt,
    /// `{SHA}`.
    Sha1,
    /// `{SSHA}`.
    SaltedSha1,
}

/// Higher costs would let a single login block a thread for hours.
const MAX_BCRYPT_COST: u32 = 16;
/// This many rounds take about as long as bcrypt at its highest cost, for the longest password.
const MAX_SHA_CRYPT_ROUNDS: u32 = 1_000_000;
/// Passwords with more bytes than this are rejected.
const MAX_PASSWORD_LENGTH: usize = 1024;

impl Users {
    /// Parses lines of `name:hash`. If several entries have the same name, the first one wins, as
    /// in nginx.
    pub fn of_file(file: &[u8]) -> Self {
        let mut users = Self::default();
        for line in file.split(|byte| matches!(byte, b'\n' | b'\r')) {
            // Concatenated files can have a byte-order mark at the start of any line.
            let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line);
            let line = line.trim_ascii();
            if line.is_empty() || line.starts_with(b"#") {
                continue;
            }
            let mut parts = line.splitn(2, |byte| *byte == b':');
            users.add(
                parts.next().unwrap_or_default(),
                parts.next().unwrap_or_default(),
            );
        }
        users
    }

    /// Adds a user. `entry` is `hash`, `hash:comment` or `realm:digest`, and counts as unusable if
    /// its hash is not supported.
    pub fn add(&mut self, name: &[u8], entry: &[u8]) {
        if let Some((realm, secret)) = digest_parts(entry.trim_ascii()) {
            self.digests
                .entry(realm.into())
                .or_default()
                .entry(name.into())
                .or_insert(secret);
            self.add_to_content(name, entry.trim_ascii());
            return;
        }

        let hash = entry.split(|byte| *byte == b':').next().unwrap_or_default();
        match PasswordHash::parse(hash.trim_ascii()) {
            Some(hash) if !name.is_empty() => {
                self.add_to_content(name, hash.identity());
                let hash = Arc::new(hash);
                self.decoy.get_or_insert_with(|| hash.clone());
                self.by_name.entry(name.into()).or_insert(hash);
            }
            _ => self.unusable += 1,
        }
    }

    /// The length keeps the name apart from the entry, so that different lists never hash alike.
    /// Whether `other` has each of these users, with the same hash.
    pub fn is_within(&self, other: &Self) -> bool {
        let mut users = self.by_name.iter();
        self == other
            || self.digests.is_empty()
                && users.all(|(name, it)| other.by_name.get(name) == Some(it))
    }

    fn add_to_content(&mut self, name: &[u8], entry: &[u8]) {
        let mut context = Context::new(&SHA256);
        for part in [&self.content[..], &name.len().to_le_bytes(), name, entry] {
            context.update(part);
        }
        self.content = Sha256::from_output(context.finish()).0;
    }

    pub fn has_realm(&self, realm: &str) -> bool {
        self.digests.contains_key(realm)
    }

    pub fn digest_secret(&self, realm: &str, name: &[u8]) -> Option<&DigestSecret> {
        self.digests.get(realm)?.get(name)
    }

    /// Returns whether there are no users for basic authentication.
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// Returns the hash to verify, and whether the user exists. For an unknown user, the caller
    /// must still verify the hash, and then reject the request.
    pub fn find(&self, name: &[u8]) -> Option<(&Arc<PasswordHash>, bool)> {
        match self.by_name.get(name) {
            Some(hash) => Some((hash, true)),
            None => Some((self.decoy.as_ref()?, false)),
        }
    }
}

impl PasswordHash {
    pub fn parse(text: &[u8]) -> Option<Self> {
        let text = str::from_utf8(text).ok()?;
        let scheme = detect_scheme(text)?;
        Some(Self {
            text: text.into(),
            scheme,
        })
    }

    /// Returns whether verification is too slow for a worker thread.
    pub fn is_slow(&self) -> bool {
        matches!(
            self.scheme,
            HashScheme::Bcrypt | HashScheme::Md5(_) | HashScheme::ShaCrypt
        )
    }

    /// Returns bytes that are unique to this hash, for use as a cache key.
    pub fn identity(&self) -> &[u8] {
        self.text.as_bytes()
    }

    /// Verifies `password`, comparing in constant time.
    pub fn verify(&self, password: &[u8]) -> bool {
        if password.len() > MAX_PASSWORD_LENGTH {
            return false;
        }

        match self.scheme {
            HashScheme::Bcrypt => bcrypt::verify(password, &self.text).unwrap_or(false),
            HashScheme::Md5(magic) => md5_parts(&self.text, magic).is_some_and(|(salt, digest)| {
                let computed = md5_crypt(password, salt.as_bytes(), magic);
                verify_slices_are_equal(&computed, digest.as_bytes()).is_ok()
            }),
            HashScheme::ShaCrypt => ShaCrypt::default()
                .verify_password(password, &*self.text)
                .is_ok(),
            HashScheme::Sha1 => self.verify_sha1("{SHA}", password),
            HashScheme::SaltedSha1 => self.verify_sha1("{SSHA}", password),
        }
    }

    fn verify_sha1(&self, prefix: &str, password: &[u8]) -> bool {
        let Some((digest, salt)) = sha1_parts(&self.text, prefix) else {
            return false;
        };
        let mut context = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
        context.update(password);
        context.update(&salt);
        verify_slices_are_equal(context.finish().as_ref(), &digest).is_ok()
    }
}

impl PartialEq for Users {
    fn eq(&self, other: &Self) -> bool {
        (self.content, self.unusable) == (other.content, other.unusable)
    }
}

impl Eq for Users {}

impl fmt::Debug for Users {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Users")
            .field("count", &self.by_name.len())
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordHash")
    }
}

impl fmt::Debug for DigestSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DigestSecret")
    }
}

/// Splits `realm:digest`, as `htdigest` writes it.
fn digest_parts(entry: &[u8]) -> Option<(&str, DigestSecret)> {
    let (realm, digest) = str::from_utf8(entry).ok()?.rsplit_once(':')?;
    let is_md5 = digest.len() == 32 && digest.bytes().all(|byte| byte.is_ascii_hexdigit());
    // `hash:comment` has the same form if the comment looks like a digest.
    (is_md5 && detect_scheme(realm).is_none())
        .then(|| (realm, DigestSecret(digest.to_ascii_lowercase().into())))
}

fn is_sha_crypt(text: &str) -> bool {
    let (id, rounds, digest) = match text.splitn(6, '$').collect::<Vec<_>>()[..] {
        ["", id, _salt, digest] => (id, "rounds=5000", digest),
        ["", id, rounds, _salt, digest] => (id, rounds, digest),
        _ => return false,
    };
    // The verifier rejects every password if the salt has other characters, such as `_`.
    if sha_crypt::PasswordHashRef::new(text).is_err() {
        return false;
    }

    let rounds = rounds
        .strip_prefix("rounds=")
        .and_then(|rounds| rounds.parse().ok());
    // `$5$` is SHA-256 and `$6$` is SHA-512, whose digests have 43 and 86 characters in base64.
    matches!(rounds, Some(1000..=MAX_SHA_CRYPT_ROUNDS))
        && matches!((id, digest.len()), ("5", 43) | ("6", 86))
}

fn detect_scheme(text: &str) -> Option<HashScheme> {
    if let Ok(parts) = text.parse::<bcrypt::HashParts>() {
        return (4..=MAX_BCRYPT_COST)
            .contains(&parts.get_cost())
            .then_some(HashScheme::Bcrypt);
    }
    for magic in ["$apr1$", "$1$"] {
        if md5_parts(text, magic).is_some() {
            return Some(HashScheme::Md5(magic));
        }
    }

    if is_sha_crypt(text) {
        Some(HashScheme::ShaCrypt)
    } else if sha1_parts(text, "{SHA}").is_some_and(|(_, salt)| salt.is_empty()) {
        Some(HashScheme::Sha1)
    } else if sha1_parts(text, "{SSHA}").is_some_and(|(_, salt)| !salt.is_empty()) {
        Some(HashScheme::SaltedSha1)
    } else {
        None
    }
}

/// Decodes a hash into its digest and the salt that follows it.
fn sha1_parts(text: &str, prefix: &str) -> Option<(Vec<u8>, Vec<u8>)> {
    let mut digest = STANDARD.decode(text.strip_prefix(prefix)?).ok()?;
    if digest.len() < SHA1_OUTPUT_LEN {
        return None;
    }
    let salt = digest.split_off(SHA1_OUTPUT_LEN);
    Some((digest, salt))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Hashes of `secret`, generated with `openssl passwd` and Python.
    const HASHES: [&str; 5] = [
        APR1,
        MD5,
        BCRYPT,
        "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=",
        SALTED,
    ];
    const APR1: &str = "$apr1$saltsalt$LrttParrLPdxvgutaSXWJ0";
    const MD5: &str = "$1$abc$iCQ2D3nhptRYi27fDYv2s1";
    const BCRYPT: &str = "$2b$04$cFyqjHIrJAPDXLLGno7jA.s29HiZvMJho5lqNtoI//nIeCtbsjzQy";
    const SALTED: &str = "{SSHA}gVK8WC9YyFT1gMsQHTGCgT3sSv5zYWx0";

    #[test]
    fn each_scheme_verifies_its_password() {
        for text in HASHES {
            let hash = PasswordHash::parse(text.as_bytes()).unwrap();
            assert!(hash.verify(b"secret"), "{text}");
            for wrong in ["", "Secret", "secre", "secret ", &"secret".repeat(200)] {
                assert!(!hash.verify(wrong.as_bytes()), "{text} {wrong}");
            }
            assert_eq!(format!("{hash:?}"), "PasswordHash");
        }
        // An empty password, and one that is longer than a block of the digest.
        let empty = PasswordHash::parse(b"$apr1$e$884UIJwaHzNF9yPyifJmN1").unwrap();
        assert!(empty.verify(b"") && !empty.verify(b"x"));
        let long = PasswordHash::parse(b"$apr1$long$3Tg.09hLcO.tB2YxFIJVd.").unwrap();
        assert!(long.verify(&[b'x'; 40]));
    }

    #[test]
    fn unsupported_hashes_are_rejected() {
        for text in [
            "",
            "secret",
            "{PLAIN}secret",
            "{SHA}5en6G6MezRroT3XKqkdPOmY",
            "{SHA}!",
            "$apr1$salt$short",
            "$apr1$saltsaltsalt$0123456789012345678901",
            "$5$salt$digest",
            "$6$salt$digest",
            "$5$my_salt$0000000000000000000000000000000000000000000",
            "$2y$31$L6Bc/AlTQHyd9liGgGEZyOFLPHNgyxeEPfgYfBCVxJ7JIlwxyVU3u",
            "$2y$03$L6Bc/AlTQHyd9liGgGEZyOFLPHNgyxeEPfgYfBCVxJ7JIlwxyVU3u",
            "$2y$10$L6Bc",
        ] {
            assert!(PasswordHash::parse(text.as_bytes()).is_none(), "{text}");
        }
    }

    #[test]
    fn limits_the_rounds_of_sha_crypt() {
        let hash = |rounds: u32| {
            PasswordHash::parse(format!("$6$rounds={rounds}$salt${:086}", 0).as_bytes())
        };
        // This is the default in Ansible and passlib, and the highest among common tools.
        assert!(hash(656_000).is_some());
        assert!(hash(999_999_999).is_none());
    }

    #[test]
    fn files_have_one_user_per_line() {
        let file = format!(
            "# users\n\nann:{APR1}\r\n ben:{BCRYPT}:a remark\nann:{MD5}\nbad:plain\n:{MD5}\nnothing\n"
        );
        let users = Users::of_file(file.as_bytes());
        assert_eq!((users.by_name.len(), users.unusable), (2, 3));
        let (hash, known) = users.find(b"ann").unwrap();
        assert!(known && hash.identity() == APR1.as_bytes());
        assert!(users.find(b"ben").unwrap().1);
        assert!(
            !users.find(b"nobody").unwrap().1,
            "checked, but never enough"
        );
        assert!(Users::of_file(b"x:y").is_empty() && Users::default().find(b"x").is_none());
    }

    #[test]
    fn lists_are_equal_unless_an_entry_differs() {
        let digest = "0123456789abcdef0123456789abcdef";
        let file = format!("ann:{APR1}\nben:{MD5}\ncy:shop:{digest}\n");
        let users = Users::of_file(file.as_bytes());
        let tidied = format!("# users\r\n{}", file.replace('\n', "\r\n"));
        assert_eq!(users, Users::of_file(tidied.as_bytes()));

        for (from, to) in [
            (APR1, BCRYPT),
            ("ben", "bea"),
            ("ben", "#"),
            ("shop", "mail"),
            ("cdef\n", "cdee\n"),
        ] {
            let changed = Users::of_file(file.replace(from, to).as_bytes());
            assert_ne!(users, changed, "{from} to {to}");
        }
    }

    proptest! {
        #[test]
        fn nothing_panics(
            file in "(?s)((\\PC{0,5}:)?(\\{S?SHA\\}|\\$apr1\\$|\\$1\\$|\\$2y\\$04\\$)?[./A-Za-z0-9$=]{0,60}\n?){0,3}",
            bytes: Vec<u8>,
        ) {
            Users::of_file(file.as_bytes());
            if let Some((hash, _)) = Users::of_file(&bytes).find(b"") {
                hash.verify(&bytes);
            }
            for line in file.lines() {
                if let Some(hash) = PasswordHash::parse(line.as_bytes()) {
                    hash.verify(&bytes);
                }
            }
        }
    }
}

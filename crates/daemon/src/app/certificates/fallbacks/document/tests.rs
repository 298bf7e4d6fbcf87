use proptest::prelude::*;

use super::*;

/// The PEM size of a 4,096-bit RSA key with a leaf and two intermediates.
const LARGE_PAIR: usize = 9_500;

fn held(namespace: &str, number: usize, pem_bytes: usize) -> (FallbackEntry, Arc<SecretText>) {
    let name = format!("a-site-with-a-rather-long-name-{number}");
    let content = digest(&SHA256, format!("{namespace}/{number}").as_bytes());
    let entry = FallbackEntry::Held(HeldEntry {
        secret: (namespace.into(), name.clone()),
        content: data_encoding::HEXLOWER.encode(content.as_ref()),
        host: format!("{name}.example.com"),
        listener: None,
        ingress: Some((namespace.into(), name)),
        hold: SavedHold::Replacement,
        rejection: None,
        owner: SecretIdentity {
            secret: Some(Timestamp::from_unix(1_700_000_000)),
            namespace: Some(Timestamp::from_unix(1_600_000_000)),
        },
    });
    let pem = ("A".repeat(64) + "\n").repeat(pem_bytes / 65);
    (entry, Arc::new(pem.into()))
}

/// Returns the entries of `all` that fit, and checks that the API server would accept each Secret's
/// size.
fn stored(all: impl Iterator<Item = (FallbackEntry, Arc<SecretText>)>) -> Vec<FallbackEntry> {
    let mut shards = vec![FallbackEntries::new(); SHARDS];
    for (entry, pem) in all {
        shards[entry.shard()].insert(entry, pem);
    }

    let mut stored = Vec::new();
    for mut shard in shards {
        fit(&mut shard);
        let json = encode(&shard);
        assert!(json.len() <= 1 << 20, "{} bytes", json.len());
        stored.extend(decode(&json).unwrap().into_keys());
    }
    stored
}

#[test]
fn thousand_large_holds_fit_in_one_or_many_namespaces() {
    let in_one = (0..1000).map(|number| held("shop", number, LARGE_PAIR));
    assert_eq!(stored(in_one).len(), 1000);

    let in_many = (0..1000).map(|number| held(&format!("team-{number}"), 0, LARGE_PAIR));
    assert_eq!(stored(in_many).len(), 1000);
}

#[test]
fn one_certificate_can_be_held_for_2000_hosts() {
    let hosts = (0..2000).map(|number| {
        let (FallbackEntry::Held(entry), pem) = held("shop", number, LARGE_PAIR) else {
            panic!("no hold");
        };
        let content = "0".repeat(64);
        (FallbackEntry::Held(HeldEntry { content, ..entry }), pem)
    });
    assert_eq!(stored(hosts).len(), 2000);
}

#[test]
fn a_namespace_beyond_its_budget_displaces_no_other() {
    for (count, pem_bytes) in [(4000, LARGE_PAIR), (200, 250_000)] {
        // These names sort before and after the small namespace's name.
        let greedy = ["a", "z"]
            .into_iter()
            .flat_map(|namespace| (0..count).map(move |number| held(namespace, number, pem_bytes)));
        let modest = (0..200).map(|number| held("modest", number, LARGE_PAIR));

        let stored = stored(greedy.chain(modest));
        let of = |namespace| {
            stored
                .iter()
                .filter(|entry| entry.namespace() == namespace)
                .count()
        };
        assert_eq!(of("modest"), 200);
        assert!((1..count).contains(&of("a")) && (1..count).contains(&of("z")));
    }
}

#[test]
fn reads_first_format_and_skips_unknown_entries() {
    let held = r#"{"kind":"held","secret":["shop","tls"],"content":"ab","host":"shop.example","listener":null,"ingress":["shop","web"],"hold":"replacement","owner":{"secret":8,"namespace":7}}"#;
    let intermediate = r#"{"kind":"intermediate","namespace":"shop","content":"cd"}"#;
    let document =
        |entries: &str| format!(r#"{{"entries":[{entries}],"pem":{{"ab":"pair","cd":"issuer"}}}}"#);

    let later = document(&format!(r#"{held},{{"kind":"later"}},{intermediate}"#));
    let entries = decode(later.as_bytes()).unwrap();
    assert_eq!(
        String::from_utf8_lossy(&encode(&entries)),
        document(&format!("{held},{intermediate}"))
    );
}

proptest! {
    #[test]
    fn a_damaged_document_yields_at_most_its_entries(at in any::<prop::sample::Index>(), byte: u8, is_cut: bool) {
        let entries = FallbackEntries::from([held("shop", 1, 200), held("shop", 2, 200)]);
        let mut json = encode(&entries).to_vec();
        let at = at.index(json.len());
        if is_cut {
            json.truncate(at);
            prop_assert!(decode(&json).is_none());
        } else {
            json[at] = byte;
            prop_assert!(decode(&json).is_none_or(|read| read.len() <= entries.len()));
        }
    }
}

//! The main document as version 0.6 reads and writes it. This model must not follow our types.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

#[derive(Serialize, Deserialize)]
struct Envelope {
    accounts: BTreeMap<String, String>,
    hosts: Map<String, Value>,
}

#[derive(Serialize, Deserialize)]
struct Content {
    is_sharded: bool,
    pauses: Vec<Value>,
    records: BTreeMap<String, Record>,
    pairs: BTreeMap<String, Pair>,
    intermediates: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct Record {
    revision: u64,
    written: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<Lease>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_authorization: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    challenge_turn: Option<usize>,
    entries: Vec<Entry>,
}

#[derive(Serialize, Deserialize)]
struct Lease {
    holder: String,
    term: Delay,
}

#[derive(Serialize, Deserialize)]
struct Delay {
    from: i64,
    seconds: i64,
}

#[derive(Serialize, Deserialize)]
struct Entry {
    directory: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    certificate: Option<Certificate>,
    #[serde(skip_serializing_if = "Option::is_none")]
    order: Option<Order>,
    #[serde(skip_serializing_if = "Option::is_none")]
    failure: Option<Failure>,
    #[serde(skip_serializing_if = "Option::is_none")]
    brake: Option<Value>,
}

#[derive(Serialize, Deserialize)]
struct Certificate {
    fingerprint: String,
    not_before: i64,
    not_after: i64,
}

#[derive(Serialize, Deserialize)]
struct Order {
    url: String,
    account: String,
    key: String,
}

#[derive(Serialize, Deserialize)]
struct Failure {
    count: usize,
    interruptions: usize,
    retry: Delay,
    is_retry_after: bool,
    message: String,
}

#[derive(Serialize, Deserialize)]
struct Pair {
    leaf: String,
    chain: usize,
    key: String,
}

/// Reads a main document that we have written, and writes it back.
pub fn rewrite(json: &[u8]) -> Vec<u8> {
    let mut envelope: Envelope = serde_json::from_slice(json).unwrap();
    let mut content: Content = serde_json::from_str(&envelope.accounts["state-2"]).unwrap();

    for (name, record) in &mut content.records {
        let mut host = json!({ "revision": record.revision });
        if let Some(turn) = record.challenge_turn {
            host["challenge_turn"] = json!(turn);
        }
        if let Some(Lease { holder, term }) = &record.lease {
            host["lease"] = json!({ "holder": holder, "until": term.from + 300, "key_authorization": record.key_authorization });
        }

        let mut issued = Vec::from_iter(record.entries.iter_mut());
        issued.retain(|entry| entry.certificate.is_some());
        if let Some(newest) = issued.last() {
            let certificate = newest.certificate.as_ref().unwrap();
            let Pair { leaf, chain, key } = &content.pairs[&certificate.fingerprint];
            let pem = format!("{leaf}{}{key}", content.intermediates[*chain]);
            host["certificate"] = json!({ "pem": pem, "directory": newest.directory, "not_after": certificate.not_after });
        }
        // An only certificate is stored nowhere else.
        if let [only] = &mut issued[..] {
            let certificate = only.certificate.take().unwrap();
            content.pairs.remove(&certificate.fingerprint);
        }
        envelope.hosts.insert(name.clone(), host);
    }
    if content.pairs.is_empty() {
        content.intermediates.clear();
    }

    let content = serde_json::to_string(&content).unwrap();
    envelope.accounts.insert("state-2".into(), content);
    serde_json::to_vec(&envelope).unwrap()
}

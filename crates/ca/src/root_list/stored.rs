//! The root list, stored as JSON in the `istio-security` ConfigMap.
//!
//! Each change is one write against the version that was read, so writers cannot overwrite each
//! other.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use portcullis_base::names::object::ObjectName;
use serde::{Deserialize, Serialize};

use super::{ListedRoot, RootList, RootState, ServiceOptions, SuppliedRoots};
use crate::certificate::ParsedCertificate;
use crate::store::{CaStore, RawConfigMap, StoreError};

/// The ConfigMap in the storage namespace. It has Citadel's name, so every installation already has
/// permission to write it.
pub const MAP: &str = "istio-security";
const LIST_KEY: &str = "portcullis-roots";
/// Earlier releases write this key whenever they publish roots, and [`write`] removes it.
const EARLIER_RELEASE_KEY: &str = "portcullis-history";

#[derive(Serialize, Deserialize)]
struct ListDocument {
    revision: u64,
    service: ServiceOptions,
    roots: Vec<RootDocument>,
    #[serde(skip_serializing_if = "Option::is_none")]
    supplied: Option<SuppliedRoots>,
    /// DER in base64.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    issuers: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct RootDocument {
    #[serde(flatten)]
    state: RootState,
    /// DER in base64.
    certificate: String,
}

/// Returns the list in `map`, unless it is missing or damaged.
pub fn read(map: &RawConfigMap) -> Option<RootList> {
    decode(map.data.get(LIST_KEY)?)
}

/// Returns whether a release that predates the root list has published roots since the list was
/// written.
pub fn is_outdated(map: &RawConfigMap) -> bool {
    map.data.contains_key(EARLIER_RELEASE_KEY)
}

/// Stores `list` as its next revision, in place of the ConfigMap that was `read`.
pub async fn write<S: CaStore>(
    store: &S,
    storage_namespace: &str,
    read: Option<&RawConfigMap>,
    list: &RootList,
) -> Result<RootList, StoreError> {
    let next = RootList {
        revision: list.revision.saturating_add(1),
        ..list.clone()
    };

    let mut map = read.cloned().unwrap_or_else(|| RawConfigMap {
        name: ObjectName::new(storage_namespace, MAP),
        labels: BTreeMap::from([("istio.io/config".to_owned(), "true".to_owned())]),
        data: BTreeMap::new(),
        version: None,
    });
    map.data.remove(EARLIER_RELEASE_KEY);
    map.data.insert(LIST_KEY.to_owned(), encode(&next));

    store.write_config_map(&map).await?;
    Ok(next)
}

pub fn encode(list: &RootList) -> String {
    let document_of = |listed: &ListedRoot| RootDocument {
        state: listed.state,
        certificate: encode_certificate(&listed.certificate),
    };
    let document = ListDocument {
        revision: list.revision,
        service: list.service.clone(),
        roots: list.iter().map(document_of).collect(),
        supplied: list.supplied.clone(),
        issuers: list.issuers.iter().map(encode_certificate).collect(),
    };
    serde_json::to_string(&document).unwrap_or_default()
}

pub fn decode(text: &str) -> Option<RootList> {
    let document: ListDocument = serde_json::from_str(text).ok()?;

    let mut list = RootList {
        revision: document.revision,
        service: document.service,
        roots: Vec::new(),
        supplied: document.supplied,
        issuers: Vec::new(),
    };
    for root in document.roots {
        list.set(&decode_certificate(&root.certificate)?, root.state);
    }
    for issuer in document.issuers {
        list.issuers.push(decode_certificate(&issuer)?);
    }
    Some(list)
}

fn encode_certificate(certificate: &ParsedCertificate) -> String {
    STANDARD.encode(certificate.der())
}

fn decode_certificate(text: &str) -> Option<ParsedCertificate> {
    let der = STANDARD.decode(text).ok()?;
    ParsedCertificate::from_der(der.into()).ok()
}

#[cfg(test)]
mod tests {
    use portcullis_base::clock::Timestamp;
    use proptest::prelude::*;

    use super::*;
    use crate::fixtures::{TestCa, ca_params};
    use crate::root_list::PeerOrigin;

    /// Returns a list in its stored form, with a root in each state.
    fn stored_list() -> String {
        let states = [
            r#""state":"next","since":1772366400,"is_routine":true"#,
            r#""state":"signing""#,
            r#""state":"previous","since":1772366400,"may_renew":false"#,
            r#""state":"peer","added_by":"command""#,
            r#""state":"retired""#,
        ];
        let roots = states.map(|state| {
            let certificate = STANDARD.encode(TestCa::root(ca_params("root")).signer().der());
            format!(r#"{{{state},"certificate":"{certificate}"}}"#)
        });
        let service = r#"{"trust_domain":"example.org","root_lifetime":{"secs":60,"nanos":0},"longest_ttl":null}"#;
        format!(
            r#"{{"revision":7,"service":{service},"roots":[{}]}}"#,
            roots.join(",")
        )
    }

    #[test]
    fn the_stored_form_keeps_its_meaning() {
        let text = stored_list();
        let list = decode(&text).unwrap();

        let since = Timestamp::from(crate::fixtures::NOW);
        let states: Vec<_> = list.iter().map(|listed| listed.state).collect();
        assert_eq!(
            states,
            [
                RootState::Next {
                    since,
                    is_routine: true
                },
                RootState::Signing,
                RootState::Previous {
                    since,
                    may_renew: false
                },
                RootState::peer(PeerOrigin::Command),
                RootState::Retired,
            ]
        );
        assert_eq!(encode(&list), text);
    }

    #[test]
    fn the_supplied_roots_keep_their_stored_form() {
        let supplied = r#"],"supplied":{"signer":"ab","roots":["cd"]}}"#;
        let text = stored_list().replace("]}", supplied);
        assert_eq!(encode(&decode(&text).unwrap()), text);
    }

    #[test]
    fn the_issuers_keep_their_stored_form() {
        let issuer = encode_certificate(TestCa::root(ca_params("mesh")).signer());
        let text = stored_list().replace("]}", &format!(r#"],"issuers":["{issuer}"]}}"#));
        assert_eq!(encode(&decode(&text).unwrap()), text);
    }

    proptest! {
        #[test]
        fn a_damaged_list_is_refused_or_can_be_stored_again(at: prop::sample::Index, byte in 0..128_u8) {
            let mut bytes = stored_list().into_bytes();
            let at = at.index(bytes.len());
            bytes[at] = byte;
            crate::fuzz::root_list(&bytes);
        }
    }
}

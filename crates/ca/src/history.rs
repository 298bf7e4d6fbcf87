//! The editions of the CA that were published, by which a backup is recognized. They are a key of the ConfigMap
//! `istio-security`.

use super::authority::Authority;
use super::bundle::Edition;
use super::store::RawConfigMap;

const HISTORY_KEY: &str = "portcullis-history";
/// Twenty years of a signing certificate that is renewed monthly.
const MAX_HISTORY: usize = 256;

/// The current one is the last.
pub fn read(map: &RawConfigMap) -> Vec<Edition> {
    map.data
        .get(HISTORY_KEY)
        .iter()
        .flat_map(|it| it.split_whitespace())
        .filter_map(Edition::parse)
        .collect()
}

/// Notes that the roots of `authority` are the published ones. Returns whether that is a change.
pub fn record(map: &mut RawConfigMap, authority: &Authority) -> bool {
    let mut history = read(map);
    let Some(edition) = authority
        .published_edition()
        .filter(|it| history.last() != Some(it))
    else {
        return false;
    };
    history.retain(|it| *it != edition);
    history.push(edition);
    let kept = history
        .iter()
        .skip(history.len().saturating_sub(MAX_HISTORY));
    map.data.insert(
        HISTORY_KEY.to_owned(),
        kept.map(Edition::to_string).collect::<Vec<_>>().join(" "),
    );
    true
}

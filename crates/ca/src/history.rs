//! The editions of the CA that were published, by which a backup is recognized. They are a key of
//! the ConfigMap `istio-security`.

use super::authority::Authority;
use super::bundle::Edition;
use super::store::RawConfigMap;

const HISTORY_KEY: &str = "portcullis-history";
/// Twenty years of a signing certificate that is renewed monthly.
const MAX_HISTORY: usize = 256;

/// Returns the editions, with the current one last.
pub fn read(map: &RawConfigMap) -> Vec<Edition> {
    map.data
        .get(HISTORY_KEY)
        .iter()
        .flat_map(|text| text.split_whitespace())
        .filter_map(Edition::parse)
        .collect()
}

/// Notes that the roots of `authority` are the published ones. Returns whether that is a change.
pub fn record(map: &mut RawConfigMap, authority: &Authority) -> bool {
    let mut history = read(map);
    let Some(edition) = authority.published_edition() else {
        return false;
    };
    if history.last() == Some(&edition) {
        return false;
    }

    history.retain(|earlier| *earlier != edition);
    history.push(edition);

    let excess = history.len().saturating_sub(MAX_HISTORY);
    let kept: Vec<_> = history
        .iter()
        .skip(excess)
        .map(Edition::to_string)
        .collect();
    map.data.insert(HISTORY_KEY.to_owned(), kept.join(" "));
    true
}

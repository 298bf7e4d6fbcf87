//! Fuzz targets for the parsers of this crate (feature `testing`). `fuzz/` calls them.

use portcullis_base::diagnostics::ObjectRef;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_settings::Settings;
use portcullis_settings::load::{ConfigMapSettings, Inputs};

use crate::annotations;

/// The first line names the annotation, or else its first byte selects one. The rest is its value.
/// Includes the parser of snippets.
pub fn annotation(bytes: &[u8]) {
    let mut parts = bytes.splitn(2, |byte| *byte == b'\n');
    let (name, value) = (
        parts.next().unwrap_or_default(),
        parts.next().unwrap_or_default(),
    );
    let named = annotations::rows().find(|row| row.name.as_bytes() == name);
    let Some(row) = named.or_else(|| annotations::rows().nth(usize::from(*name.first()?))) else {
        return;
    };
    let key = format!("{}/{}", annotations::OWN_PREFIX, row.name);
    let object = ObjectRef::new(Kind::Ingress, &ObjectName::new("default", "web"));
    let all = [(key, String::from_utf8_lossy(value).into_owned())].into();
    annotations::read(
        &object,
        &all,
        &annotations::AnnotationOptions::default(),
        &[],
    )
    .stated
    .finish(&[]);
}

/// The parts between NUL bytes are `http-snippet`, `server-snippet` and `location-snippet` of a
/// ConfigMap. The settings must survive the way through the supervisor.
pub fn setting_snippets(bytes: &[u8]) {
    let texts = bytes
        .split(|byte| *byte == 0)
        .map(|part| String::from_utf8_lossy(part).into_owned());
    let data = ["http-snippet", "server-snippet", "location-snippet"]
        .map(String::from)
        .into_iter()
        .zip(texts)
        .collect();
    let config_map = Some(ConfigMapSettings {
        name: ObjectName::new("edge", "settings"),
        data,
    });
    let Ok(loaded) = Inputs {
        config_map,
        ..Inputs::default()
    }
    .load() else {
        return;
    };
    let copy = serde_json::to_value(&loaded.settings).and_then(serde_json::from_value::<Settings>);
    assert!(copy.is_ok());
}

/// The fast YAML parser must agree with the complete one.
pub fn plain_yaml(bytes: &[u8]) {
    crate::manifest::compare_parsers(&String::from_utf8_lossy(bytes));
}

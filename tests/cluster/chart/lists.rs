//! A YAML list or mapping in the values means the same as in a settings file.

use portcullis_settings::Settings;
use portcullis_settings::flags::has_flag;
use portcullis_settings::schema::FIELDS;
use portcullis_settings::value::Raw;
use serde_json::{Map, Value, json};

use super::{Objects, helm, load_settings, rendered};

fn settings(controller: &Value) -> Settings {
    let values = json!({ "controller": controller }).to_string();
    load_settings(&rendered(&helm(), &values)).settings
}

#[test]
#[ignore = "requires Helm: cargo xtask test cluster"]
fn every_list_setting_can_be_a_list() {
    // A cluster has no manifests, a folder needs a volume, and the gateway fills in the last one.
    let skipped = [
        "manifests",
        "certificate-folders",
        "unenforced-restrictions",
    ];
    let mut examples = Settings::default();
    let mut lists = Map::new();
    for field in FIELDS.iter().filter(|it| !skipped.contains(&it.key)) {
        let _ = (field.set)(&mut examples, &Raw::Text(field.example.into()));
        let value = (field.get)(&examples);
        if value.is_array() || value.is_object() {
            lists.insert(field.key.into(), value);
        }
    }
    let with_commas = json!(["Bot (KHTML, like Gecko)", "~^a{1,3}$", "plain bot"]);
    lists.insert("block-user-agents".into(), with_commas);
    let mut flags = lists.clone();
    flags.retain(|key, _| has_flag(key));

    for (place, expected) in [("config", lists), ("extraArgs", flags)] {
        assert!(expected.len() > 5);
        let found = settings(&json!({ place: expected }));
        for field in FIELDS.iter().filter(|it| expected.contains_key(it.key)) {
            assert_eq!(
                (field.get)(&found),
                expected[field.key],
                "{place}: {}",
                field.key
            );
        }
    }
}

#[test]
#[ignore = "requires Helm: cargo xtask test cluster"]
fn lists_become_text_with_their_own_separator() {
    let objects = Objects::of(
        "controller:
           config:
             server-snippet: ['# Staff only', 'deny all;']
             proxy-cookie-path: [/internal/, /]
           extraArgs: { exclude-socket-metrics: [], size-buckets: [10, 10000000] }
           addHeaders: { Vary: [Origin, Cookie] }
           service: { annotations: { subnets: [a, b] } }",
    );
    for (path, expected) in [
        (
            "ConfigMap/portcullis/data/server-snippet",
            "# Staff only\ndeny all;",
        ),
        (
            "ConfigMap/portcullis/data/proxy-cookie-path",
            "/internal/ /",
        ),
        (
            "ConfigMap/portcullis-add-headers/data/Vary",
            "Origin,Cookie",
        ),
        ("Service/portcullis/metadata/annotations/subnets", "a,b"),
    ] {
        assert_eq!(objects.at(path), expected);
    }
    for flag in ["--exclude-socket-metrics=", "--size-buckets=10,10000000"] {
        assert!(objects.has_flag(flag), "{flag}");
    }
}

//! The format of the tables.
//!
//! A table has `settings` and `groups`. A group has `rows` by name, and its other fields are
//! defaults for them. A row has the namespace NAME and the host `app.NAME.test`.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// The objects and files of a row. A key is `TEMPLATE` or `TEMPLATE NAME`, and its value has the
/// parameters: see `templates.yaml`.
pub type State = Map<String, Value>;

/// A change to [`Row::given`], in which `null` deletes (RFC 7396).
pub type Patch = Map<String, Value>;

/// The rows that share a gateway.
pub struct Table {
    pub settings: String,
    pub rows: Vec<Row>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Row {
    #[serde(skip)]
    pub name: String,
    /// The state without the mistake.
    pub given: State,
    /// A working state that the mistake replaces. Without it, the gateway starts with the mistake,
    /// or with `given` if the mistake refuses the folder.
    pub before: Option<Patch>,
    pub mistake: Patch,
    /// Whether the mistake affects all hosts, so that the row needs its own gateway.
    pub alone: bool,

    pub says: Claim,
    /// The kind of the diagnostic's object, if several objects have the same reason.
    pub about: Option<String>,
    /// The diagnostic is about a file, a setting or an object that has no hosts.
    pub hostless: bool,

    pub over: Transport,
    /// The first label of the request's host. Default: `app`.
    pub label: Option<String>,
    /// The request's path. Default: `/`.
    pub path: Option<String>,
    /// The client sends no password, API key or certificate.
    pub anonymous: bool,
    /// The summary of the response. It is required if there is no effect.
    pub gets: Option<String>,
    /// For `ignored`: the state that lacks the field, rule or object.
    pub without: Patch,

    pub repair: Action,
    /// Parameters for the object that the fix creates.
    pub supply: Patch,
    /// Accepts the offered serial number instead of replacing the certificate.
    pub accept_by: Option<Acceptance>,
    /// The state after the `correct` repair.
    pub fixed: Patch,
    /// The summary of the response after the fix. Default: any response from a backend.
    pub then: Option<String>,
}

/// The expected diagnostic, written as `REASON [EFFECT [STATUS]]`.
#[derive(Debug, Default, Deserialize)]
#[serde(from = "String")]
pub struct Claim {
    pub reason: String,
    pub effect: Option<Effect>,
    pub status: Option<u16>,
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Effect {
    Ignored,
    Unguarded,
    KeptPrevious,
    Refused,
    Closed,
    Disconnected,
    UntrustedCertificate,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    #[default]
    Correct,
    Create,
    AddEndpoint,
    ReplaceCertificate,
    UnblockOrder,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Acceptance {
    Annotation,
    Setting,
}

#[derive(Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Transport {
    #[default]
    Http,
    Https,
    /// Plain HTTP to the row's own port.
    Tcp,
}

impl Table {
    pub fn all() -> Vec<Self> {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/input/effects/tables");
        let files = fs::read_dir(folder).unwrap();
        files
            .map(|file| Self::read(&file.unwrap().file_name().to_string_lossy()))
            .collect()
    }

    fn read(file: &str) -> Self {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Written {
            #[serde(default)]
            settings: String,
            groups: Vec<Patch>,
        }

        let Written { settings, groups } = read_yaml(&format!("tables/{file}"));
        let mut rows = Vec::<Row>::new();
        for mut defaults in groups {
            let written: BTreeMap<String, Patch> =
                serde_json::from_value(defaults.remove("rows").unwrap()).unwrap();
            for (name, fields) in written {
                assert!(
                    rows.iter().all(|row| row.name != name),
                    "{file} has {name} twice"
                );
                let mut row: Row = serde_json::from_value(merged(&defaults, &fields).into())
                    .unwrap_or_else(|error| panic!("{file}, {name}: {error}"));
                if row.refuses_folder() {
                    row.before.get_or_insert_default();
                }
                rows.push(Row { name, ..row });
            }
        }
        Self { settings, rows }
    }
}

impl Row {
    pub fn refuses_folder(&self) -> bool {
        self.says.effect == Some(Effect::Refused)
    }

    pub fn state(&self, patch: &Patch) -> State {
        let mut state = merged(&self.given, patch);
        state.retain(|_, parameters| !parameters.is_null());
        state
    }

    pub fn first_state(&self) -> State {
        self.state(self.before.as_ref().unwrap_or(&self.mistake))
    }

    pub fn host(&self) -> String {
        format!(
            "{}.{}.test",
            self.label.as_deref().unwrap_or("app"),
            self.name
        )
    }
}

impl From<String> for Claim {
    fn from(text: String) -> Self {
        let mut words = text.split(' ');
        Self {
            reason: words.next().unwrap().into(),
            effect: words
                .next()
                .map(|word| serde_json::from_value(word.into()).unwrap()),
            status: words.next().map(|word| word.parse().unwrap()),
        }
    }
}

/// Merges `patch` into `base`. Each `null` is kept, because the result can be a patch itself.
pub fn merged(base: &Patch, patch: &Patch) -> Patch {
    let mut result = base.clone();
    for (key, value) in patch {
        let value = match (base.get(key), value) {
            (Some(Value::Object(old)), Value::Object(new)) => merged(old, new).into(),
            _ => value.clone(),
        };
        result.insert(key.clone(), value);
    }
    result
}

pub fn read_yaml<T: DeserializeOwned>(name: &str) -> T {
    let text = read_file(&format!("tests/it/input/effects/{name}"));
    serde_saphyr::from_str(&text).unwrap_or_else(|error| panic!("{name}: {error}"))
}

pub fn read_file(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path))
        .unwrap_or_else(|error| panic!("{path}: {error}"))
}

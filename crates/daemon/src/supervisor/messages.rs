//! Messages between the supervisor and its generations.
//!
//! During an upgrade, one of the two runs the previous release. Unknown
//! messages are ignored, a new field needs a default, and existing names never change their meaning.

use std::net::SocketAddr;
use std::sync::Arc;

use portcullis_base::crash_marks::RefusedVersion;
use portcullis_base::text::SecretText;
pub use portcullis_net::drain::Closing;
use portcullis_net::quic::GroupSecret;
use portcullis_settings::{ChangeCounts, Settings};
pub use portcullis_telemetry::generations::{Crash, GenerationState, GenerationStatus};
use serde::{Deserialize, Serialize};

/// The format of the state that a supervisor passes on when it upgrades itself. A change that other
/// versions cannot read requires a new number.
pub const SUPERVISOR_FORMAT: u32 = 1;

/// A message from a generation to the supervisor.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "says", rename_all = "kebab-case")]
pub enum FromGeneration {
    /// Requests sockets. The reply is one or more [`ToGeneration::Sockets`], or
    /// [`ToGeneration::Refused`].
    Listen { listeners: Vec<SocketRequest> },
    /// Requests UDP sockets for HTTP/3. The reply is one or more [`ToGeneration::QuicSockets`], or
    /// [`ToGeneration::Refused`].
    ListenQuic { address: SocketAddr, sockets: u16 },
    /// The generation's settings. Sent before it is ready and after each change.
    Settings {
        settings: Box<Settings>,
        /// Some settings come from the settings file.
        uses_file: bool,
    },
    /// Why the generation is not ready yet.
    Waiting { reason: String },
    /// The generation has published its first snapshot and can serve.
    Ready,
    /// The generation accepts connections from all its sockets.
    Serving,
    /// Changed settings that require a restart; empty if the changes were reverted.
    #[serde(rename = "restart-wanted")]
    RestartRequired { keys: Vec<String> },
    /// Session ticket keys for the next generation.
    Tickets { keys: TicketKeys },
    /// Carries a [`HandoverState`](super::handover_state::HandoverState) with certificates for the
    /// next generation.
    #[serde(rename = "keepsake")]
    Certificates,
    /// Carries a [`HandoverState`](super::handover_state::HandoverState) with the state learned
    /// from traffic, for the next generation that serves.
    #[serde(rename = "learnt")]
    TrafficState,
    /// Carries this generation's [`MarksFile`](super::marks_file::MarksFile).
    CrashMarks,
    /// The number of open connections while the generation drains.
    Draining { connections: u64 },
    /// The generation's binary can take over from a supervisor that writes one of these
    /// [formats](SUPERVISOR_FORMAT).
    CanSupervise { formats: Vec<u32> },
    /// The generation is exiting for this reason.
    Failed { reason: String },
    /// A message from another version.
    #[serde(other)]
    Unknown,
}

/// A message from the supervisor to a generation.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "says", rename_all = "kebab-case")]
pub enum ToGeneration {
    /// The first message. It carries the generation's
    /// [`SharedProgress`](super::progress::SharedProgress) and the previous generation's
    /// certificates, if any.
    Start(StartMessage),
    /// One listener's sockets, as file descriptors. `more` is set if further messages with sockets
    /// follow.
    Sockets { listener: SocketRequest, more: bool },
    /// UDP sockets, as file descriptors. `first` is the first socket's number within its
    /// `SO_REUSEPORT` group.
    QuicSockets { first: u16, secret: GroupSecret },
    /// The requested sockets are not available. Replies to [`FromGeneration::Listen`], or to
    /// [`FromGeneration::Ready`] if another process has listened on a port since.
    Refused { reason: String },
    /// Starts accepting connections, in reply to [`FromGeneration::Ready`]. From here on, the
    /// generation is replaced if it exits. The message carries the latest state learned from
    /// traffic.
    Serve,
    /// Accept no more connections, finish the open ones and exit.
    Drain { closing: Closing },
    /// State of all generations.
    Status(SupervisorStatus),
    /// The supervisor now runs this generation's binary.
    SupervisorUpgraded,
    /// A message from another version.
    #[serde(other)]
    Unknown,
}

/// Initial state of a generation.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StartMessage {
    pub generation: u64,
    /// Whether another generation serves, and uses the admin port, until this one is ready.
    #[serde(rename = "succeeds")]
    pub takes_over: bool,
    /// The settings of the crashed generation that this one replaces. With `None`, the generation
    /// reads the settings itself.
    pub settings: Option<Box<Settings>>,
    /// The serving generation's settings. A candidate keeps these values for settings that are now
    /// invalid.
    pub in_force: Option<Box<Settings>>,
    /// The previous generation had settings from the file, which therefore must not be empty.
    pub used_settings_file: bool,
    pub tickets: Option<TicketKeys>,
    /// Revision of the last published snapshot, to continue from.
    #[serde(rename = "snapshot")]
    pub revision: u64,
    /// Counts of the previous generations, to continue from.
    pub changes: ChangeCounts,
    /// Object versions that crashed earlier generations. With `None`, the generation reads them
    /// from the state directory.
    pub refusals: Option<Vec<RefusedVersion>>,
}

/// A listener that a generation wants sockets for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SocketRequest {
    /// The setting that configures the port.
    pub port: PortSetting,
    /// The configured address. With port 0, the system chooses a port.
    pub address: SocketAddr,
    /// Requested number of sockets.
    pub sockets: usize,
    /// Another gateway may listen on the address too.
    pub is_shared: bool,
    /// An object requests the address, so `port` is only a placeholder.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_of_object: bool,
}

/// The purpose of a port, named after its setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PortSetting {
    HttpPort,
    HttpsPort,
    RedirectPort,
    MeshPort,
    HbonePort,
    AdminPort,
    CaPort,
    CaBundlePort,
    WebhookPort,
}

/// The status of the supervisor and its generations, for `/api/v1/status`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SupervisorStatus {
    /// Process id of the supervisor.
    pub supervisor: u32,
    /// Oldest first.
    pub generations: Arc<[GenerationStatus]>,
    /// Why the last restart failed, or the last crash until another generation serves.
    pub last_restart_error: Option<String>,
    /// The last crash of a serving generation, even if it was replaced.
    pub last_crash: Option<Crash>,
}

/// Session ticket keys for the next generation, as written by `Tickets::export_keys`.
pub type TicketKeys = Arc<SecretText>;

impl PortSetting {
    /// Whether the port carries proxied traffic. Such a port listens only once a generation can
    /// serve.
    pub const fn is_for_traffic(self) -> bool {
        match self {
            Self::HttpPort
            | Self::HttpsPort
            | Self::RedirectPort
            | Self::MeshPort
            | Self::HbonePort => true,
            Self::AdminPort | Self::CaPort | Self::CaBundlePort | Self::WebhookPort => false,
        }
    }

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::HttpPort => "http-port",
            Self::HttpsPort => "https-port",
            Self::RedirectPort => "redirect-port",
            Self::MeshPort => "mesh-port",
            Self::HbonePort => "hbone-port",
            Self::AdminPort => "admin-port",
            Self::CaPort => "ca-port",
            Self::CaBundlePort => "ca-bundle-port",
            Self::WebhookPort => "webhook-port",
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use serde::de::DeserializeOwned;
    use serde_json::Value;

    use super::*;

    /// Checks that each line is understood, and that all its fields are sent again with the same
    /// names and values.
    pub fn assert_compatible<M: Serialize + DeserializeOwned>(lines: &str) {
        for line in lines.lines() {
            let old: Value = serde_json::from_str(line).unwrap();
            let message: M = serde_json::from_str(line).unwrap();
            let new = serde_json::to_value(message).unwrap();
            assert!(is_subset(&old, &new), "{old} became {new}");
        }
    }

    /// Newer versions may add fields.
    fn is_subset(old: &Value, new: &Value) -> bool {
        match (old, new) {
            (Value::Object(old), Value::Object(new)) => old
                .iter()
                .all(|(key, old)| new.get(key).is_some_and(|new| is_subset(old, new))),
            (Value::Array(old), Value::Array(new)) => {
                old.len() == new.len() && old.iter().zip(new).all(|(old, new)| is_subset(old, new))
            }
            _ => old == new,
        }
    }

    /// The files contain the messages of the previous release. Their lines must never change, because
    /// an upgrade mixes versions.
    #[test]
    fn messages_keep_their_format() {
        assert_compatible::<FromGeneration>(include_str!(
            "../../../../tests/golden/supervisor/from-generation.jsonl"
        ));
        assert_compatible::<ToGeneration>(include_str!(
            "../../../../tests/golden/supervisor/to-generation.jsonl"
        ));
    }

    #[test]
    fn unknown_messages_and_fields_are_ignored() {
        let message: FromGeneration =
            serde_json::from_str(r#"{"says":"something-new","more":1}"#).unwrap();
        assert!(matches!(message, FromGeneration::Unknown));
        let message: ToGeneration =
            serde_json::from_str(r#"{"says":"start","generation":3,"succeeds":true,"news":1}"#)
                .unwrap();
        assert!(matches!(
            message,
            ToGeneration::Start(StartMessage {
                generation: 3,
                takes_over: true,
                ..
            })
        ));
    }

    #[test]
    fn debug_output_contains_no_keys() {
        let tickets = Some(TicketKeys::new("c2VjcmV0".to_owned().into()));
        let start = ToGeneration::Start(StartMessage {
            tickets,
            ..StartMessage::default()
        });
        assert!(!format!("{start:?}").contains("c2VjcmV0"));
    }

    #[test]
    fn settings_arrive_as_they_were_sent() {
        let settings = Box::new(Settings {
            workers: 7,
            http_port: 81,
            ..Settings::default()
        });
        let sent = serde_json::to_string(&FromGeneration::Settings {
            settings: settings.clone(),
            uses_file: true,
        })
        .unwrap();
        match serde_json::from_str(&sent).unwrap() {
            FromGeneration::Settings {
                settings: arrived, ..
            } => assert_eq!(arrived, settings),
            other => panic!("{other:?}"),
        }
    }
}

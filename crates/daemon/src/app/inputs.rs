//! What the control loop reads: settings, the sources of objects, and facts about its surroundings.

pub(crate) mod api_addresses;
pub(crate) mod config_map;
pub(crate) mod edits;
pub(crate) mod geoip;
pub(crate) mod standby;
pub(crate) mod start;
pub(crate) mod zone;

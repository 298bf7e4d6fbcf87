//! The endpoints of Services, and TLS to them.

pub(crate) mod backend_tls;
pub(crate) mod clusters;
pub(crate) mod external_names;

//! What the gateway tells the API server: the [`status`] and Events of objects, and the replies of
//! the [`admission`] webhook.

pub mod admission;
pub mod status;

//! What the gateway tells the API server: the [`status`] and Events of objects, and the replies of
//! the [`admission`] webhook.
//!
//! Start with [`status::Outbox`], which the control loop feeds, and `status::writer`, which writes
//! what differs. For the webhook, start with [`admission::judge`].

pub mod admission;
pub mod status;

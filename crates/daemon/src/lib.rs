//! The processes of a gateway.
//!
//! The [`supervisor`] owns the listening sockets, and starts a *generation* that serves them. A
//! restart is a new generation beside the old one. Start reading at [`app`], the control loop of a
//! generation.

pub mod app;
pub mod running;
pub mod runtime;
pub mod supervisor;

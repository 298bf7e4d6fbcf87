//! The processes of a gateway: the [`supervisor`], and [`app`], the control loop of a generation.

pub mod app;
pub mod running;
pub mod runtime;
pub mod supervisor;

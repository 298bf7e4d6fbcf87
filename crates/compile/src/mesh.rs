//! The service mesh: its policies, the workloads and waypoints that they apply to, and its roots.
//!
//! Start reading at [`policies`], which converts Istio's objects. `state` contains the phases of a
//! compile.

mod edge;
pub(crate) mod mesh_services;
pub mod node_reports;
mod pod_tokens;
pub mod policies;
pub(crate) mod state;
pub(crate) mod trust;
pub(crate) mod waypoint_labels;
pub mod waypoints;
pub(crate) mod workloads;

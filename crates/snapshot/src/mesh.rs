//! The workloads and Services of the mesh, with their authorization policies.

pub mod edge;
pub mod mesh_services;
pub mod policies;
pub mod workloads;

//! Generated messages, server and client of the CSR service (`proto/istio/v1/auth/ca.proto`).
//!
//! The generated file is committed, so that builds need no protobuf compiler.
//! `cargo xtask generate protobuf` updates it.

#![allow(clippy::all, clippy::pedantic, missing_docs, reason = "generated code")]

include!("proto/istio.v1.auth.rs");

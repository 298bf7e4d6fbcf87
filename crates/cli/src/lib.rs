//! Subcommands.

mod container;
pub mod demo;
pub mod demo_command;
#[macro_use]
mod output;

pub mod admin;
pub mod arguments;
pub mod ca;
pub mod certs;
pub mod check;
mod cluster;
pub mod command_line;
pub mod diff;
mod examine;
pub mod explain;
mod fields;
pub mod generation;
pub mod hosts;
pub mod manual;
pub mod migrate;
mod mistakes;
mod own_container;
pub mod policy;
mod ports;
pub mod problems;
pub mod proxy;
mod report;
pub mod restart;
pub mod serve;
pub mod status;
pub mod table;
pub mod tickets;
pub mod trust;

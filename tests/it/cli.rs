//! The commands, other than those of the mesh and the migration.

pub mod admin;
pub mod check;
pub mod commands;
pub mod control_characters;
pub mod demo;
pub mod diff;
pub mod explain;
pub mod first_site;
pub mod help;
pub mod proxy_command;
pub mod site_terms;
pub mod terminal;
pub mod version;
pub mod wrong_commands;

//! Manifests, site files and settings, including invalid ones.

pub mod copied_files;
pub mod directory;
pub mod effects;
pub mod invalid_edits;
pub mod long_lived;
pub mod mistakes;
pub mod own_files;
pub mod settings_file;
pub mod sites;
pub mod sizes;
pub mod unusable_restrictions;
pub mod windows_files;

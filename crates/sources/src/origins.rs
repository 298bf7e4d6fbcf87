//! Records which file defines each object, so that diagnostics can name it. Only the directory
//! source has files.

use std::path::PathBuf;
use std::sync::Arc;

use ahash::HashMap;
use portcullis_base::diagnostics::{
    Diagnostic, FilePosition, ObjectRef, Reason, Repair, TARGET_ANNOTATIONS,
};
use portcullis_base::names::object::site_name;
use portcullis_store::batch::{SiteLines, SitePlace, SitePlaces};
use portcullis_store::objects::{Kind, ObjectName};

pub use portcullis_store::batch::ObjectOrigin;

use super::directory::file_group::FileGroup;
use crate::sites::STANDBY;

/// The file that defines each object, and the lines of each site.
#[derive(Debug, Default)]
pub struct FileOrigins {
    files: HashMap<ObjectRef, Arc<PathBuf>>,
    sites: HashMap<ObjectName, SiteLines>,
    pub places: SitePlaces,
}

impl FileOrigins {
    pub fn apply(&mut self, (object, file): ObjectOrigin) {
        if file.is_none() && object.kind == Kind::Ingress {
            self.sites.remove(&object.id);
            if let Some(key) = object.site() {
                self.places.remove(key);
            }
        }
        match file {
            Some(file) => self.files.insert(object, file),
            None => self.files.remove(&object),
        };
    }

    /// Returns whether the lines have changed.
    pub fn set_lines(&mut self, site: ObjectName, lines: SiteLines) -> bool {
        let has_changed = self.sites.get(&site) != Some(&lines);
        if let (Some(key), Some(file)) = (
            site.site(),
            self.files.get(&ObjectRef::new(Kind::Ingress, &site)),
        ) {
            let place = SitePlace {
                file: file.clone(),
                line: lines.entry,
            };
            if self.places.get(key) != Some(&place) {
                self.places.insert(key.into(), place);
            }
        }
        self.sites.insert(site, lines);
        has_changed
    }

    pub fn file_of(&self, object: &ObjectRef) -> Option<&Arc<PathBuf>> {
        self.files.get(object)
    }

    /// Adds the object's file to a diagnostic that has none. For a PEM pair, the field decides
    /// between certificate and key file.
    pub fn locate(&self, mut diagnostic: Diagnostic) -> Diagnostic {
        if diagnostic.file.is_none()
            && let Some(object) = &diagnostic.object
            && let Some(file) = self.files.get(object)
        {
            diagnostic.file = Some(match FileGroup::of(file) {
                Some(unit) if unit.is_pair() => {
                    Arc::new(unit.file_of(&diagnostic.field).to_owned())
                }
                _ => file.clone(),
            });
            return self.in_terms_of_site(diagnostic);
        }
        diagnostic
    }

    /// Rewrites a diagnostic about an object that was generated from a site, so that it names the
    /// site's option and line.
    fn in_terms_of_site(&self, mut diagnostic: Diagnostic) -> Diagnostic {
        let Some(site) = diagnostic.object.as_ref().filter(|it| it.site().is_some()) else {
            return diagnostic;
        };
        // The object can also be the site's Service, which has a longer name.
        let key = site.site().unwrap_or_default();
        let lines = self
            .sites
            .get(&ObjectName::new(site.namespace.clone(), site_name(key)));

        let written = |name: &str| lines?.options.iter().find(|(option, _)| option == name);
        let name = match diagnostic.annotation() {
            Some(name) => name,
            None if diagnostic.field.contains(".backend") => "to",
            None => "",
        };
        let renamed = TARGET_ANNOTATIONS.iter().find(|(_, it)| *it == name);
        let option = written(name).or_else(|| written(renamed?.0));

        diagnostic.field = option.map_or(name, |(option, _)| option).to_owned();

        // A standby that is no target is looked up as a Service, which its author rarely means.
        let is_unknown =
            [Reason::ServiceNotFound, Reason::InvalidAnnotation].contains(&diagnostic.reason);
        if diagnostic.field == STANDBY && is_unknown && !diagnostic.effect.closes() {
            diagnostic.detail =
                "there is no such standby: write a port, HOST:PORT, a URL or unix:/PATH".into();
            diagnostic.repair = Repair::Correct;
        }

        match option.map(|(_, line)| *line).or(lines.map(|it| it.entry)) {
            Some(line) => at_line(diagnostic, line),
            None => diagnostic,
        }
    }
}

/// Adds `line` to a diagnostic. A site has no field paths by which a reader could find it, so its
/// messages name the line.
pub(crate) fn at_line(mut diagnostic: Diagnostic, line: u64) -> Diagnostic {
    diagnostic.detail = format!("line {line}: {}", diagnostic.detail).into();
    diagnostic.with_position(FilePosition::Text { line, column: None })
}

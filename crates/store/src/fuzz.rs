//! Fuzz targets for the parsers of this crate (feature `testing`). `fuzz/` calls them.

use portcullis_base::diagnostics::ObjectRef;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;

use crate::annotations;

/// The first line names the annotation, or else its first byte selects one. The rest is its value. Includes the parser of
/// snippets.
pub fn annotation(bytes: &[u8]) {
    let mut parts = bytes.splitn(2, |byte| *byte == b'\n');
    let (name, value) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let named = annotations::rows().find(|row| row.name.as_bytes() == name);
    let Some(row) = named.or_else(|| annotations::rows().nth(usize::from(*name.first()?))) else { return };
    let key = format!("{}/{}", annotations::OWN_PREFIX, row.name);
    let object = ObjectRef::new(Kind::Ingress, &ObjectName::new("default", "web"));
    let all = [(key, String::from_utf8_lossy(value).into_owned())].into();
    annotations::read(&object, &all, &annotations::AnnotationOptions::default(), &[]).stated.finish(&[]);
}

/// The fast YAML parser must agree with the complete one.
pub fn plain_yaml(bytes: &[u8]) {
    crate::manifest::compare_parsers(&String::from_utf8_lossy(bytes));
}

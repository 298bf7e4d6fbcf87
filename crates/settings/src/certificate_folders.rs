//! The setting `certificate-folders`: which namespaces may use which mounted certificates.

use std::path::{Component, Path, PathBuf};

use portcullis_base::names::object::{ObjectName, is_label};
use serde_json::Value as Json;

use super::field::Unit;
use super::value::Scalar;

const ALL: &str = "*";

/// A folder with certificate files, and the namespaces that may use them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFolder {
    pub path: PathBuf,
    namespaces: Vec<String>,
}

/// Whether `namespace` may use the certificate in `file`.
pub fn allows(folders: &[CertificateFolder], file: &ObjectName, namespace: &str) -> bool {
    folders
        .iter()
        .filter(|folder| Path::new(&*file.name).starts_with(&folder.path))
        .flat_map(|folder| &folder.namespaces)
        .any(|listed| listed == ALL || listed == namespace)
}

/// Whether a file could be in two folders, so that it would have two lists of namespaces.
pub(crate) fn overlap(folders: &[CertificateFolder]) -> bool {
    folders.iter().any(|inner| {
        let holders = folders
            .iter()
            .filter(|outer| inner.path.starts_with(&outer.path));
        holders.count() > 1
    })
}

impl Scalar for CertificateFolder {
    const SEPARATORS: &'static [char] = &[',', '\n'];

    fn read(text: &str, _: Unit) -> Option<Self> {
        let (path, namespaces) = text.split_once('=')?;
        let path = Path::new(path.trim());
        if !path.is_absolute() || path.components().any(|part| part == Component::ParentDir) {
            return None;
        }

        let namespaces: Vec<_> = namespaces
            .split('+')
            .map(|name| name.trim().to_owned())
            .collect();
        let is_valid = namespaces == [ALL] || namespaces.iter().all(|name| is_label(name));
        is_valid.then(|| Self {
            path: path.components().collect(),
            namespaces,
        })
    }

    fn write(&self, _: Unit) -> Json {
        format!("{}={}", self.path.display(), self.namespaces.join("+")).into()
    }

    fn expected(_: Unit) -> String {
        "an absolute folder with its namespaces, such as /certs=shop+blog or /certs=*".into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Option<CertificateFolder> {
        CertificateFolder::read(text, Unit::None)
    }

    #[test]
    fn a_folder_needs_an_absolute_path_and_its_namespaces() {
        for text in [
            "/a",
            "/a=",
            "a=*",
            "/a/../b=*",
            "/a=*+b",
            "/a=b-*",
            "/a=b+",
            "/a=b /c=*",
        ] {
            assert_eq!(read(text), None, "{text}");
        }
    }

    #[test]
    fn folders_are_compared_by_whole_names() {
        let folders = ["/a/ = shop + blog", "/ab=*", "/ab/c=shop"].map(|text| read(text).unwrap());
        assert!(overlap(&folders) && !overlap(&folders[..2]));

        let may_use = |file, namespace| allows(&folders, &ObjectName::new("", file), namespace);
        assert!(may_use("/a/tls.crt", "blog") && may_use("/ab/tls.crt", "other"));
        assert!(!may_use("/a/tls.crt", "other") && !may_use("/abc/tls.crt", "shop"));
    }
}

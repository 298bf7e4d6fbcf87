//! `portcullis expand FILE`: the manifests that a site file stands for.

use std::hash::RandomState;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, bail};
use clap::Args;
use portcullis_base::diagnostics::Severity;
use portcullis_base::text::read_to_string;
use portcullis_sources::directory::content::{decode_documents, expand_sites};
use portcullis_sources::sites::inheritance::resolve;
use portcullis_sources::sites::{SiteNaming, SiteSpec};
use portcullis_store::manifest::files::is_hidden;
use portcullis_store::manifest::has_manifest_extension;

use crate::output::print_yaml;

/// Print the Ingresses and Services that a site file stands for
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  portcullis expand site/sites.yaml")]
pub struct ExpandArgs {
    /// A file with `kind: Sites`
    file: PathBuf,
}

impl ExpandArgs {
    /// Prints the manifests to standard output.
    ///
    /// # Errors
    /// The file cannot be read, has a mistake, or has no site.
    pub fn run(self) -> anyhow::Result<ExitCode> {
        let file = self.file.display();
        let hasher = RandomState::new();
        let text = read_to_string(&self.file).with_context(|| format!("cannot read {file}"))?;
        let own = decode_documents(text.as_bytes(), &hasher);

        // A path inherits from its host in any site file.
        let mut others = Vec::new();
        for path in neighbors(&self.file) {
            let text = read_to_string(&path).unwrap_or_default();
            others.push((decode_documents(text.as_bytes(), &hasher).sites, path));
        }
        let mut files = vec![(self.file.as_path(), &own.sites[..])];
        files.extend(
            others
                .iter()
                .map(|(sites, path)| (path.as_path(), &sites[..])),
        );

        // Any error is fatal: if invalid entries were left out, the others could serve their
        // requests.
        let generated = expand_sites(&files, &hasher);
        let mut diagnostics = [&own]
            .into_iter()
            .chain(generated.first())
            .flat_map(|it| &it.diagnostics);
        if let Some(error) = diagnostics.find(|found| found.severity == Severity::Error) {
            bail!("{file}: {error}");
        }

        let mut sites = Vec::new();
        resolve(&files, |file, found| {
            sites.extend(found.ok().filter(|_| file == 0).map(|it| it.site))
        });
        if sites.is_empty() {
            bail!("{file} has no site: expected kind: Sites, and entries under sites");
        }

        print_yaml(manifests(&sites, "")?)?;
        Ok(ExitCode::SUCCESS)
    }
}

/// Returns the other manifests in the folder of `file`.
fn neighbors(file: &Path) -> Vec<PathBuf> {
    let file = std::path::absolute(file).unwrap_or_default();
    let listing = file.parent().and_then(|folder| folder.read_dir().ok());
    let paths = listing
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    paths
        .filter(|it| *it != file && has_manifest_extension(it) && !is_hidden(it) && it.is_file())
        .collect()
}

/// Returns the objects of `sites` as YAML. Their names end with `suffix`, which has at most 8
/// characters.
pub fn manifests(sites: &[SiteSpec], suffix: &str) -> anyhow::Result<String> {
    let mut documents = Vec::new();
    for site in sites {
        for object in site.objects(SiteNaming::Valid(suffix)) {
            documents.push(serde_saphyr::to_string(&object)?);
        }
    }
    Ok(documents.join("---\n"))
}

//! The parts of Markdown that the manual uses.

use std::fs;
use std::path::{Path, PathBuf};

pub struct Page {
    /// The path, relative to the repository root.
    pub path: PathBuf,
    pub text: String,
}

impl Page {
    pub fn read(path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        Self {
            text: fs::read_to_string(&path).unwrap(),
            path,
        }
    }

    /// Returns the pages below `docs`, and pages elsewhere that link to them.
    pub fn all() -> Vec<Self> {
        let mut pages = Vec::new();
        collect(Path::new("docs"), &mut pages);
        let others = [
            "README.md",
            "CHANGELOG.md",
            "CONTRIBUTING.md",
            "SECURITY.md",
            "bench/README.md",
            "bench/RESULTS.md",
            "e2e/mesh/README.md",
        ];
        pages.extend(others.map(Self::read));
        pages
    }

    /// Returns the lines outside fenced code blocks.
    fn prose(&self) -> impl Iterator<Item = &str> {
        let mut is_code = false;
        self.text.lines().filter(move |line| {
            let is_fence = line.trim_start().starts_with("```");
            is_code ^= is_fence;
            !is_code && !is_fence
        })
    }

    /// Returns the targets of links and images, except URLs.
    pub fn links(&self) -> Vec<String> {
        let prose = self.prose().collect::<Vec<_>>().join("\n");
        let outside_code: String = prose.split('`').step_by(2).collect();
        let targets = outside_code
            .split("](")
            .skip(1)
            .filter_map(|rest| Some(rest.split_once(')')?.0));
        targets
            .filter(|target| !target.contains("://"))
            .map(str::to_owned)
            .collect()
    }

    /// Returns the headings' anchors, as GitHub derives them.
    pub fn anchors(&self) -> Vec<String> {
        let mut anchors = Vec::new();
        for heading in self.prose().filter(|line| line.starts_with('#')) {
            let mut first = heading
                .trim_start_matches('#')
                .trim()
                .to_lowercase()
                .replace(' ', "-");
            first.retain(|letter| letter.is_alphanumeric() || "-_".contains(letter));
            let (mut anchor, mut repeats) = (first.clone(), 0);
            while anchors.contains(&anchor) {
                repeats += 1;
                anchor = format!("{first}-{repeats}");
            }
            anchors.push(anchor);
        }
        anchors
    }
}

fn collect(folder: &Path, pages: &mut Vec<Page>) {
    for path in fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path())
    {
        if path.is_dir() {
            collect(&path, pages);
        } else if path.extension().is_some_and(|it| it == "md") {
            pages.push(Page::read(path));
        }
    }
}

/// Returns the language and content of each fenced code block.
pub fn code_blocks(text: &str) -> Vec<(&str, &str)> {
    text.split("```")
        .skip(1)
        .step_by(2)
        .map(|block| block.split_once('\n').unwrap())
        .collect()
}

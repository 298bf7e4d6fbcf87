//! Files as PowerShell and Notepad save them, in the commands that do not use the directory source,
//! and the files in a Git for Windows checkout.

use std::fs;
use std::path::Path;
use std::process::Command;

use portcullis_ca::store::CaStore;
use portcullis_ca::store::directory::DirectoryStore;
use portcullis_testing::certificates::Authority;

use crate::fixtures::launcher::portcullis;

const MANIFESTS: &str = "\
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: closed, namespace: shop}
spec: {}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: web, namespace: shop}
";

fn save(file: &Path, text: &str, is_utf16: bool) {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let bytes = if is_utf16 {
        text.encode_utf16().flat_map(u16::to_le_bytes).collect()
    } else {
        text.into_bytes()
    };
    fs::write(file, bytes).unwrap();
}

#[tokio::test]
async fn all_commands_read_them() {
    for is_utf16 in [true, false] {
        let (folder, empty) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        save(&folder.path().join("SHOP.YAML"), MANIFESTS, is_utf16);
        let root = Authority::new("shop root");
        save(&folder.path().join("CA.CRT"), &root.pem(), is_utf16);
        save(
            &folder.path().join("WEB.CRT"),
            &root
                .workload("spiffe://td/ns/shop/sa/web")
                .issue()
                .certificates_pem(),
            is_utf16,
        );
        let diff = ["diff", empty.path().to_str().unwrap(), "."];
        for (arguments, expected) in [
            (&diff[..], "shop/closed"),
            (&diff, "CA.CRT"),
            (&["policy", "compile", "-f", "."], "name: closed"),
            (&["ca", "verify", "WEB.CRT", "--roots", "CA.CRT"], "OK"),
        ] {
            let mut command = portcullis();
            let output = command
                .current_dir(&folder)
                .args(arguments)
                .output()
                .unwrap();
            assert!(
                String::from_utf8_lossy(&output.stdout).contains(expected),
                "{arguments:?}: {output:?}"
            );
        }
        let store = DirectoryStore::new(empty.path().to_owned(), vec![folder.path().to_owned()]);
        assert_eq!(
            store.accounts().await.unwrap().list[0].name.to_string(),
            "shop/web"
        );
    }
}

#[test]
#[ignore = "requires Git: cargo xtask test it"]
fn windows_line_endings_change_no_checked_out_file() {
    let folder = tempfile::tempdir().unwrap();
    let git = |arguments: &[&str]| {
        let output = Command::new("git")
            .args(["-c", "core.autocrlf=true"])
            .args(arguments)
            .env("GIT_DIR", folder.path().join("repository"))
            .env("GIT_INDEX_FILE", folder.path().join("index"))
            .env("GIT_WORK_TREE", env!("CARGO_MANIFEST_DIR"))
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };

    // The round trip also finds a new file that needs its CRLF, and lacks an exception.
    let clone = folder.path().join("clone");
    let prefix = format!("--prefix={}/", clone.display());
    git(&["init"]);
    git(&["add", ".ci", "Containerfile", "config", "docs/images"]);
    git(&["add", "fuzz/seeds", "tests/golden"]);
    git(&["checkout-index", "--all", &prefix]);

    let files = git(&["ls-files", "-z"]);
    assert!(files.contains(".ci/build-static"));
    for file in files.split_terminator('\0') {
        let is_same = fs::read(clone.join(file)).unwrap() == fs::read(file).unwrap();
        assert!(is_same, "Git changes {file}: see .gitattributes");
    }
}

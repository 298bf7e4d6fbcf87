//! A file system that is really full, and then has space again.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use portcullis_testing::eventually;
use portcullis_testing::process::Process;
use tempfile::TempDir;

use super::assert_writes_resume;
use super::site::Site;

const SIZE: usize = 16 << 20;

/// A tmpfs in a child process's mount namespace, so that it disappears with the test.
pub struct SmallDisk {
    /// An empty folder on the disk.
    pub state: PathBuf,
    filler: PathBuf,
    _namespace: Process,
    _mount_point: TempDir,
}

impl SmallDisk {
    pub fn mount() -> Self {
        let mount_point = tempfile::tempdir().unwrap();
        let script =
            format!(r#"mount -t tmpfs -o size={SIZE} tmpfs "$0" && mkdir "$0/state" && exec cat"#);
        let mut namespace = Process::spawn(
            Command::new("unshare")
                .args(["--mount", "sh", "-c", &script])
                .arg(mount_point.path())
                .stdin(Stdio::piped()),
        );

        let root = PathBuf::from(format!(
            "/proc/{}/root{}",
            namespace.child.id(),
            mount_point.path().display()
        ));
        let state = root.join("state");
        eventually("the disk is mounted", || {
            assert!(namespace.is_running(), "cannot mount: run the test as root");
            state.exists()
        });
        Self {
            state,
            filler: root.join("filler"),
            _namespace: namespace,
            _mount_point: mount_point,
        }
    }

    pub fn fill(&self) {
        let error = fs::write(&self.filler, vec![1; SIZE + 1]).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::StorageFull);
    }
}

#[test]
#[ignore = "requires root: cargo xtask test it"]
fn all_stores_recover_from_a_full_disk() {
    let disk = SmallDisk::mount();
    disk.fill();

    let (site, gateway) = Site::start();
    let state = gateway.path("state");
    gateway.frozen(|| {
        fs::remove_dir_all(&state).unwrap();
        symlink(&disk.state, &state).unwrap();
    });
    assert_writes_resume(&site, gateway, || fs::remove_file(&disk.filler).unwrap());
}

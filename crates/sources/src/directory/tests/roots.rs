//! Replaced and missing roots. Changes must be detected before the periodic scan.

use super::*;

fn release(folder: &Path, value: &str) {
    fs::create_dir_all(folder).unwrap();
    fs::write(folder.join("a.yaml"), config_map("a", value)).unwrap();
}

/// Points `link` at `target`.
fn point_link(link: &Path, target: &str) {
    let next = link.with_extension("next");
    symlink(target, &next).unwrap();
    fs::rename(next, link).unwrap();
}

impl Fixture {
    async fn until_data(&mut self, value: &str) {
        self.until(value, |fixture| fixture.data("a") == Some(value))
            .await;
    }

    /// Waits until the source is healthy, then for a change of `a.yaml` in `folder`.
    async fn until_followed(&mut self, folder: &str) {
        let well = |fixture: &Self| {
            fixture.reasons().is_empty() && fixture.health == SourceHealth::Healthy
        };
        self.until("all to be well", well).await;
        rename_into(
            &self.path(folder).join("a.yaml"),
            &config_map("a", "followed"),
        );
        self.until_data("followed").await;
    }
}

#[tokio::test]
async fn a_missing_root_keeps_its_objects() {
    let mut fixture = Fixture::start_at("manifests", |folder| {
        release(&folder.join("manifests/deep"), "1");
        fs::write(folder.join("manifests/b.yaml"), config_map("b", "1")).unwrap();
        release(&folder.join("new/deep"), "2");
    })
    .await;
    let root = fixture.path("manifests");
    fs::rename(&root, fixture.path("old")).unwrap();
    fixture
        .until("the diagnostic", |fixture| {
            fixture.reasons() == ["Unreadable"]
        })
        .await;
    assert_eq!(fixture.diagnostics[&root].len(), 1);
    assert!(
        matches!(&fixture.health, SourceHealth::Refused(it) if it.has_accepted && it.errors[0].file.as_deref() == Some(&root))
    );
    // This is much longer than the delay after which a missing file counts as deleted.
    tokio::time::sleep(Duration::from_millis(300)).await;
    fs::rename(fixture.path("new"), &root).unwrap();
    fixture.until_data("2").await;
    assert!(
        !fixture
            .log
            .iter()
            .any(|line| line.starts_with("delete ConfigMap default/a")),
        "{:?}",
        fixture.log
    );
    fixture
        .until("what is not in the new one to go", |fixture| {
            fixture.data("b").is_none()
        })
        .await;
    fixture.until_followed("manifests/deep").await;
}

#[tokio::test]
async fn a_recreated_root_is_watched() {
    let mut fixture = Fixture::start_at("manifests", |folder| {
        release(&folder.join("manifests/deep"), "1")
    })
    .await;
    for value in ["2", "3"] {
        fs::remove_dir_all(fixture.path("manifests")).unwrap();
        release(&fixture.path("manifests/deep"), value);
        fixture.until_data(value).await;
    }
    fixture.until_followed("manifests/deep").await;
}

#[tokio::test]
async fn a_replaced_root_is_watched() {
    let mut fixture = Fixture::start_at("manifests", |folder| {
        release(&folder.join("manifests/deep"), "1");
        release(&folder.join("new/deep"), "2");
    })
    .await;
    fs::rename(fixture.path("manifests"), fixture.path("old")).unwrap();
    fs::rename(fixture.path("new"), fixture.path("manifests")).unwrap();
    fixture.until_data("2").await;
    fixture.until_followed("manifests/deep").await;
}

#[tokio::test]
async fn a_root_follows_its_symbolic_link() {
    let mut fixture = Fixture::start_at("current", |folder| {
        release(&folder.join("releases/1"), "1");
        release(&folder.join("releases/2"), "2");
        symlink("releases/1", folder.join("current")).unwrap();
    })
    .await;
    point_link(&fixture.path("current"), "releases/2");
    fixture.until_data("2").await;
    fixture.until_followed("releases/2").await;
}

#[tokio::test]
async fn a_root_follows_symbolic_links_in_its_path() {
    let mut fixture = Fixture::start_at("current/manifests", |folder| {
        release(&folder.join("releases/1/manifests"), "1");
        release(&folder.join("releases/2/manifests"), "2");
        symlink("releases/1", folder.join("current")).unwrap();
    })
    .await;
    point_link(&fixture.path("current"), "releases/2");
    fixture.until_data("2").await;
    fixture.until_followed("releases/2/manifests").await;
}

#[tokio::test]
async fn a_single_file_as_root_is_watched() {
    let mut fixture = Fixture::start_at("a.yaml", |folder| release(folder, "1")).await;
    rename_into(&fixture.path("a.yaml"), &config_map("a", "2"));
    fixture.until_data("2").await;
    fs::remove_file(fixture.path("a.yaml")).unwrap();
    fixture
        .until("the diagnostic", |fixture| {
            fixture.reasons() == ["Unreadable"]
        })
        .await;
    assert_eq!(fixture.data("a"), Some("2"));
    fs::write(fixture.path("a.yaml"), config_map("a", "3")).unwrap();
    fixture.until_data("3").await;
    fixture.until_followed("").await;
}

#[tokio::test]
async fn the_key_of_a_certificate_as_root_is_watched() {
    let mut fixture = Fixture::start_at("shop/tls.crt", |folder| {
        write_pair(&folder.join("shop"), &pem(1))
    })
    .await;
    let new = pem(2);
    rename_into(&fixture.path("shop/tls.crt"), &new.certificate);
    rename_into(&fixture.path("shop/tls.key"), &new.key);
    fixture.until_serial("shop", "02").await;
}

#[tokio::test]
async fn a_root_can_be_created_later() {
    let mut fixture = Fixture::start_at("not/yet", |_| {}).await;
    assert_eq!(fixture.reasons(), ["Unreadable"]);
    assert!(matches!(fixture.health, SourceHealth::Refused(ref it) if !it.has_accepted));
    release(&fixture.path("not/yet"), "1");
    fixture.until_data("1").await;
    fixture.until_followed("not/yet").await;
}

#[tokio::test]
async fn a_root_can_change_between_file_and_folder() {
    let mut fixture =
        Fixture::start_at("a.yaml", |folder| release(&folder.join("a.yaml"), "1")).await;
    fs::remove_dir_all(fixture.path("a.yaml")).unwrap();
    rename_into(&fixture.path("a.yaml"), &config_map("a", "2"));
    fixture.until_data("2").await;
    fs::remove_file(fixture.path("a.yaml")).unwrap();
    release(&fixture.path("a.yaml"), "3");
    fixture.until_data("3").await;
    fixture.until_followed("a.yaml").await;
}

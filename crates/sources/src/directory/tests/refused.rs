//! A folder applies whole or not at all, and its data keeps flowing.

use portcullis_store::batch::FolderRefusal;

use super::simulated::Fixture;
use super::*;

const BROKEN: &str = "apiVersion: v1\nkind: ]\n";

impl Fixture {
    fn with(files: &[(&str, &str)]) -> Self {
        let mut fixture = Self::new(|_| {});
        for (name, text) in files {
            fixture.write(name, text);
        }
        assert_eq!(fixture.refusal(), None);
        fixture
    }

    fn write(&mut self, name: &str, text: &str) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
        self.touch(name.split('/').next().unwrap());
    }

    fn delete(&mut self, name: &str) {
        fs::remove_file(self.path(name)).unwrap();
        self.touch(name);
        for seconds in [1, 3] {
            self.now += Duration::from_secs(seconds);
            self.tick();
        }
    }

    fn refusal(&self) -> Option<&FolderRefusal> {
        match &self.health {
            SourceHealth::Refused(refusal) => Some(refusal),
            _ => None,
        }
    }

    /// Returns the serial of the certificate in [`secret`].
    fn secret_serial(&self) -> Option<String> {
        let secret = self.store.secret(&ObjectName::new("default", "tls"))?;
        Some(secret.key_pair()?.serial.to_string())
    }

    /// Returns whether the Ingress of a site asks for a password.
    fn has_password(&self, site: &str) -> bool {
        let name = ObjectName::new("default", portcullis_base::names::object::site_name(site));
        format!("{:?}", self.store.routes_of(&name).expect(site)).contains("users.htpasswd")
    }
}

fn secret(serial: u8) -> String {
    let Pem { certificate, key } = pem(serial);
    format!(
        "---\napiVersion: v1\nkind: Secret\nmetadata: {{name: tls}}\ntype: kubernetes.io/tls\n\
         stringData: {{tls.crt: {certificate:?}, tls.key: {key:?}}}\n"
    )
}

#[test]
fn edits_and_deletions_wait_for_the_repair() {
    for damage in [
        BROKEN,
        "",
        "\0\0\0",
        "just words",
        "apiVersion: v1\nkind: Service\n",
    ] {
        let [a, b] = ["a", "b"].map(|name| config_map(name, "1"));
        let mut fixture = Fixture::with(&[("a.yaml", &a), ("b.yaml", &b)]);
        fixture.write("new.yaml", damage);
        fixture.write("a.yaml", &config_map("a", "2"));
        fixture.delete("b.yaml");
        fixture.write("c.yaml", &config_map("c", "1"));

        let refusal = fixture.refusal().expect(damage);
        assert!(
            refusal.has_accepted && refusal.line.is_some(),
            "{refusal:?}"
        );
        assert_eq!(
            refusal.errors[0].file.as_deref(),
            Some(&fixture.path("new.yaml"))
        );
        assert_eq!(
            ["a", "b", "c"].map(|it| fixture.data(it)),
            [Some("1"), Some("1"), None]
        );

        fixture.delete("new.yaml");
        assert_eq!((fixture.refusal(), fixture.reasons()), (None, vec![]));
        assert_eq!(
            ["a", "b", "c"].map(|it| fixture.data(it)),
            [Some("2"), None, Some("1")]
        );
    }
}

#[test]
fn harmless_files_refuse_nothing() {
    let fixture = Fixture::with(&[
        ("comments.yaml", "# nothing yet\n"),
        (
            "foreign.yaml",
            "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: a}\n",
        ),
        ("kustomization.yaml", "resources: [a.yaml]\n"),
        ("settings.yaml", "log-level: debug\n"),
        ("half.crt", "-----BEGIN CERTIFICATE-----\n"),
        (
            "a.yaml",
            &format!("---\n---\n{}---\n", config_map("a", "1")),
        ),
    ]);
    assert_eq!(fixture.data("a"), Some("1"));
}

#[test]
fn definitions_that_differ_are_refused_and_equal_ones_are_not() {
    let [first, second] = ["1", "2"].map(|value| config_map("a", value));
    let twice = format!("{first}---\n{first}");
    let mut fixture = Fixture::with(&[("a.yaml", &first), ("b.yaml", &twice)]);
    assert_eq!(fixture.reasons(), [""; 0]);

    for (file, text) in [
        ("a.yaml", &second),
        ("b.yaml", &second),
        ("b.yaml", &format!("{second}---\n{first}")),
    ] {
        fixture.write(file, text);
        assert_eq!(
            fixture.refusal().expect(text).errors[0].reason,
            Reason::Duplicate
        );
        assert_eq!(fixture.data("a"), Some("1"));
        fixture.write(file, &first);
        assert_eq!((fixture.refusal(), fixture.reasons()), (None, vec![]));
    }

    // The error names both files, and ends with either of them.
    fixture.write("b.yaml", &second);
    let error = fixture.refusal().unwrap().errors[0].to_string();
    assert!(
        error.contains("a.yaml") && error.contains("b.yaml"),
        "{error}"
    );
    fixture.delete("a.yaml");
    assert_eq!((fixture.refusal(), fixture.data("a")), (None, Some("2")));
}

#[test]
fn the_warning_about_a_copy_ends_with_either_definition() {
    let ingress = "apiVersion: networking.k8s.io/v1\nkind: Ingress\nmetadata: {name: a}\n\
        spec: {defaultBackend: {service: {name: a, port: {number: 80}}}}\n";
    let site = "kind: Sites\nsites:\n  a.test: {to: 3000}\n";
    for text in [ingress, site] {
        for file in ["a.yaml", "b.yaml"] {
            for replacement in [None, Some(config_map("a", "1"))] {
                let mut fixture = Fixture::with(&[("a.yaml", text), ("b.yaml", text)]);
                assert_eq!(fixture.reasons(), ["Duplicate"]);

                match &replacement {
                    Some(other) => fixture.write(file, other),
                    None => fixture.delete(file),
                }
                assert_eq!(fixture.reasons(), [""; 0], "{text}{file}: {replacement:?}");
            }
        }
    }
}

#[test]
fn a_start_with_definitions_that_differ_has_nothing_to_serve() {
    for (value, is_refused) in [("1", false), ("2", true)] {
        let fixture = Fixture::new(|folder| {
            fs::write(folder.join("a.yaml"), config_map("a", "1")).unwrap();
            fs::write(folder.join("b.yaml"), config_map("a", value)).unwrap();
        });
        assert_eq!(
            fixture.refusal().map(|it| it.has_accepted),
            is_refused.then_some(false)
        );
    }
}

#[test]
fn data_flows_while_the_folder_is_refused() {
    let mut fixture = Fixture::with(&[("a.yaml", &(config_map("a", "1") + &secret(1)))]);
    fixture.write("broken.yaml", BROKEN);

    fixture.write("a.yaml", &(config_map("a", "2") + &secret(2)));
    assert_eq!(fixture.secret_serial().as_deref(), Some("02"));
    assert_eq!(fixture.data("a"), Some("1"));

    let roots = pem(3).certificate;
    fixture.write("roots.yaml", &config_map("roots", &roots));
    assert_eq!(fixture.data("roots"), Some(&*roots));

    write_pair(&fixture.path("shop"), &pem(4));
    fixture.touch("shop");
    assert!(fixture.has_pair("shop"));

    // The Secret may have moved into the broken file.
    fixture.delete("a.yaml");
    assert_eq!(fixture.secret_serial().as_deref(), Some("02"));
    fixture.delete("broken.yaml");
    assert_eq!(fixture.secret_serial(), None);
}

#[test]
fn endpoints_and_passwords_flow_while_the_folder_is_refused() {
    let endpoints = |address: &str| {
        format!(
            "apiVersion: v1\nkind: Endpoints\nmetadata: {{name: web}}\n\
             subsets: [{{addresses: [{{ip: {address}}}], ports: [{{port: 80}}]}}]\n"
        )
    };
    let mut fixture =
        Fixture::with(&[("web.yaml", &endpoints("10.0.0.1")), ("users.htpasswd", "")]);
    fixture.write("broken.yaml", BROKEN);

    for (name, text, kind) in [
        ("web.yaml", &*endpoints("10.0.0.2"), Kind::EndpointSlice),
        ("users.htpasswd", "# no users\n", Kind::Secret),
    ] {
        fs::write(fixture.path(name), text).unwrap();
        fixture.tree.touch(&fixture.path(name), fixture.now);
        let events = fixture.tree.take_batch().expect(name).events;
        assert!(
            matches!(&events[..], [Event::Apply(it)] if it.kind() == kind),
            "{events:?}"
        );
    }

    fixture.delete("users.htpasswd");
    assert!(
        fixture
            .store
            .secret(&ObjectName::new("default", "users.htpasswd"))
            .is_none()
    );
    assert!(fixture.refusal().is_some());
}

#[test]
fn data_waits_if_it_is_defined_twice_or_its_file_is_invalid() {
    for edits in [
        &[("b.yaml", secret(2))][..],
        &[("b.yaml", secret(2)), ("a.yaml", secret(3))],
        &[("a.yaml", secret(2) + &secret(3))],
        &[("a.yaml", secret(2) + "---\n" + BROKEN)],
        &[("a.yaml", BROKEN.into()), ("b.yaml", secret(2))],
    ] {
        let mut fixture = Fixture::with(&[("a.yaml", &secret(1))]);
        for (name, text) in edits {
            fixture.write(name, text);
        }
        assert!(fixture.refusal().is_some());
        assert_eq!(fixture.secret_serial().as_deref(), Some("01"));
    }
}

#[test]
fn a_password_file_of_another_folder_cannot_replace_one() {
    let mut fixture = Fixture::with(&[("shop/users.htpasswd", "# shop\n")]);
    fs::create_dir(fixture.path("blog")).unwrap();
    fs::write(fixture.path("blog/users.htpasswd"), "# blog\n").unwrap();
    fixture.tree.touch(&fixture.path("blog"), fixture.now);

    let batch = fixture.tree.take_batch().unwrap();
    assert!(batch.events.is_empty(), "{:?}", batch.events);
    assert!(matches!(batch.health, Some(SourceHealth::Refused(_))));
}

#[test]
fn a_path_follows_the_edits_of_its_host_in_another_file() {
    let guarded = "sites: {a.test: {to: 1, auth-secret: users.htpasswd}}";
    let mut fixture = Fixture::with(&[
        ("host.yaml", guarded),
        ("path.yaml", "sites: {a.test/b: 2}"),
    ]);
    assert!(fixture.has_password("a.test/b"));

    fixture.write("host.yaml", BROKEN);
    fixture.write("path.yaml", "sites: {a.test/b: 3}");
    assert!(fixture.has_password("a.test/b"));

    fixture.write("host.yaml", "sites: {a.test: 1}");
    assert!(!fixture.has_password("a.test/b"));
    fixture.write("host.yaml", guarded);
    assert!(fixture.has_password("a.test/b"));
    fixture.delete("host.yaml");
    assert!(!fixture.has_password("a.test/b"));
}

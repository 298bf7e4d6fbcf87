//! A gateway on a folder with the files of some rows.

use std::collections::BTreeMap;
use std::fs;
use std::net::{SocketAddr, TcpStream};

use portcullis_testing::{eventually, ports};

use super::client::{self, Answer};
use super::fixtures::Fixtures;
use super::stated_effects::Diagnostic;
use super::table::{Row, State, Transport};
use super::templates::Part;
use crate::fixtures::launcher::{Folder, Gateway, Launcher, portcullis};
use crate::properties::objects::{gateway_class, yaml};

/// The lines of this file are added to the settings of the table.
const SETTINGS: &str = "settings.yaml";

pub struct Site<'a> {
    pub gateway: Gateway,
    files: Files<'a>,
}

struct Files<'a> {
    fixtures: &'a Fixtures,
    http: SocketAddr,
    /// The addresses of the rows that have their own port.
    ports: BTreeMap<String, SocketAddr>,
    /// The file contents, keyed by row and path.
    written: BTreeMap<String, BTreeMap<String, String>>,
}

impl<'a> Site<'a> {
    pub fn start(
        fixtures: &'a Fixtures,
        settings: &str,
        rows: &[&Row],
        state: impl Fn(&Row) -> State,
    ) -> Self {
        let ports: BTreeMap<_, _> = rows
            .iter()
            .filter(|row| row.over == Transport::Tcp || row.alone)
            .map(|row| (row.name.clone(), ports::free_addresses::<1>()[0]))
            .collect();
        let numbers: Vec<_> = ports
            .values()
            .map(|address| address.port().to_string())
            .collect();
        let folder = Folder::new("workers: 1\nlog-level: error");
        folder.set(&settings.replace("<own-ports>", &numbers.join(",")));
        folder.write("manifests/class.yaml", &yaml([&gateway_class()]));

        let launcher = Launcher::new(folder);
        let mut files = Files {
            fixtures,
            http: launcher.ports[0],
            ports,
            written: BTreeMap::new(),
        };
        for row in rows {
            files.write(&launcher.folder, row, &state(row));
        }

        let command = launcher.command(portcullis());
        let gateway = launcher.spawn(command).ready();

        // The ports of listeners and TCP services can open after the gateway is ready.
        for row in rows {
            if row.over == Transport::Tcp && row.gets.as_deref() != Some("nothing") {
                eventually(&row.name, || {
                    TcpStream::connect(files.ports[&row.name]).is_ok()
                });
            }
        }
        Self { gateway, files }
    }

    pub fn write(&mut self, row: &Row, state: &State) {
        self.files.write(&self.gateway.folder, row, state);
    }

    pub fn diagnostics(&self) -> Vec<Diagnostic> {
        serde_json::from_value(self.gateway.api("diagnostics")["diagnostics"].take()).unwrap()
    }

    pub fn ask(&self, row: &Row) -> Answer {
        let address = match row.over {
            Transport::Http => self.gateway.http,
            Transport::Https => self.gateway.https,
            Transport::Tcp => self.files.ports[&row.name],
        };
        client::ask(address, self.files.fixtures, row)
    }
}

impl Files<'_> {
    /// Writes the files that change, and deletes those that `state` no longer has.
    fn write(&mut self, folder: &Folder, row: &Row, state: &State) {
        let mut new = self.render(folder, row, state);
        new.entry(SETTINGS.into()).or_default();
        let old = self.written.remove(&row.name).unwrap_or_default();

        for (path, text) in new
            .iter()
            .filter(|(path, text)| old.get(*path) != Some(*text))
        {
            if path == SETTINGS {
                let lines = old.get(path).into_iter().flat_map(|text| text.lines());
                let keys: Vec<_> = lines.filter_map(|line| line.split(':').next()).collect();
                folder.edit_settings(&keys, text);
            } else {
                fs::create_dir_all(folder.path(path).parent().unwrap()).unwrap();
                folder.write(path, text);
            }
        }
        for path in old.keys().filter(|path| !new.contains_key(*path)) {
            let file = folder.path(path);
            fs::remove_file(&file).unwrap();
            // An empty folder can have its own diagnostic.
            for parent in file.ancestors().skip(1) {
                if fs::remove_dir(parent).is_err() {
                    break;
                }
            }
        }
        self.written.insert(row.name.clone(), new);
    }

    fn render(&self, folder: &Folder, row: &Row, state: &State) -> BTreeMap<String, String> {
        let mut files = BTreeMap::<_, String>::new();
        for (key, parameters) in state {
            let part = Part::new(row, key, parameters);
            let path = part.get("file");
            let text = part.render(&|placeholder| match placeholder {
                "own-port" => self.ports[&row.name].port().to_string(),
                "http-port" => self.http.port().to_string(),
                "folder" => folder.path("").display().to_string(),
                // A manifest has PEM in double quotes.
                _ if path.contains(".yaml") => {
                    self.fixtures.value(placeholder, &part).replace('\n', "\\n")
                }
                _ => self.fixtures.value(placeholder, &part),
            });
            files.entry(path).or_default().push_str(&text);
        }
        files
    }
}

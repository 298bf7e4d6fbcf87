//! A client that runs a case's steps.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::TcpStream;

use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;
use portcullis_testing::message::Response;
use portcullis_testing::wire::{Wire, client_config, mutual_config};
use serde_json::json;

use super::site::Site;
use super::table::{Step, Tls, Variant};
use crate::properties::handshakes::{AES_128, AES_256, tls12_config};

pub struct Visit<'a> {
    site: &'a Site,
    /// The name of the route.
    name: &'a str,
    variant: Variant,
    cookies: BTreeMap<String, String>,
    location: Option<String>,
    held: Vec<Wire>,
}

impl<'a> Visit<'a> {
    pub fn new(site: &'a Site, name: &'a str, variant: Variant) -> Self {
        Self {
            site,
            name,
            variant,
            cookies: BTreeMap::new(),
            location: None,
            held: Vec::new(),
        }
    }

    pub fn run(mut self, steps: &[Step]) -> Result<(), String> {
        for (number, step) in steps.iter().enumerate() {
            let id = format!("{}/{number}", self.name);
            let mut transcript = String::new();
            for _ in 0..step.times.unwrap_or(1) {
                transcript += &self
                    .exchange(step, &id)
                    .unwrap_or_else(|error| format!("failed: {error}\n"));
            }

            // Without the feature, the awaited text may never come.
            if let Some(text) = &step.awaits
                && self.variant != Variant::Control
            {
                eventually(&id, || (self.received(&id) + &self.logged()).contains(text));
                transcript += &self.logged();
            }
            transcript += &self.received(&id);

            let is_present = |text: &&String| transcript.contains(&self.expand(text));
            if let Some(text) = step.has.iter().find(|text| !is_present(text)) {
                return Err(format!("step {number} lacks {text:?}:\n{transcript}"));
            }
            if let Some(text) = step.lacks.iter().find(is_present) {
                return Err(format!("step {number} has {text:?}:\n{transcript}"));
            }
        }
        Ok(())
    }

    fn expand(&self, text: &str) -> String {
        let port = self.site.gateway.https.port().to_string();
        self.site
            .servers
            .expand(&text.replace("<https-port>", &port), self.name)
    }

    fn received(&self, id: &str) -> String {
        let all = self.site.servers.received.lock().unwrap();
        let lines = all.get(id).map_or("", String::as_str);
        let servers: BTreeSet<_> = lines.lines().map(|line| line.split('>').next()).collect();
        format!("{lines}servers {}\n", servers.len())
    }

    fn logged(&self) -> String {
        let log = self.site.gateway.log();
        log.split_inclusive('\n')
            .filter(|line| line.contains(self.name))
            .collect()
    }

    /// Sends the request on a new connection, and describes the response.
    fn exchange(&mut self, step: &Step, id: &str) -> io::Result<String> {
        let host = self.expand(step.host.as_deref().unwrap_or("<host>"));
        let mut wire = self.connect(step.tls, &host)?;
        wire.send(self.request(step, &host, id))?;
        if step.hold {
            self.held.push(wire);
            return Ok(String::new());
        }

        let response = Response::read(&mut wire, "GET").ok_or(io::ErrorKind::UnexpectedEof)?;
        self.location = response.field("location").map(str::to_owned);
        for line in response.fields.all("set-cookie") {
            let pair = line.split(';').next().unwrap();
            let (name, _) = pair.split_once('=').unwrap();
            self.cookies.insert(name.into(), pair.into());
        }

        let mut text = format!("status {}\n", response.status);
        for (name, value) in &response.fields.0 {
            text += &format!("< {}: {value}\n", name.to_lowercase());
        }
        Ok(format!(
            "{text}body {}\n",
            String::from_utf8_lossy(&response.body)
        ))
    }

    fn request(&self, step: &Step, host: &str, id: &str) -> String {
        let mut start = step.ask.clone().unwrap_or_else(|| "GET /".into());
        if step.login
            && let Some(location) = &self.location
        {
            let claims = json!({"groups": ["staff", "chess"]});
            start = format!(
                "GET {}",
                self.site.servers.provider.authorize(location, &claims)
            );
        }

        let mut head = vec![
            format!("{start} HTTP/1.1"),
            format!("Host: {host}"),
            format!("X-Step: {id}"),
        ];
        head.extend(step.send.iter().cloned());
        head.extend(self.cookies.values().map(|pair| format!("Cookie: {pair}")));
        self.expand(&format!("{}\r\n\r\n{}", head.join("\r\n"), step.body))
    }

    fn connect(&self, tls: Option<Tls>, host: &str) -> io::Result<Wire> {
        let gateway = &self.site.gateway;
        let authority = &self.site.servers.authority;
        let issued_by = |issuer: &Authority| {
            let pair = issuer.leaf(&[]).common_name("ann").for_clients().issue();
            mutual_config(&pair.certificates_pem(), &pair.key_pem)
        };

        let config = match tls {
            None => return Ok(Wire::plain(TcpStream::connect(gateway.http)?)),
            Some(Tls::Anonymous) => client_config(&[]),
            Some(Tls::Certificate) => issued_by(authority)?,
            Some(Tls::LongChain) => {
                issued_by(&authority.intermediate("upper").intermediate("lower"))?
            }
            Some(Tls::Version12) => tls12_config(authority, &[AES_128, AES_256]),
        };
        Wire::with_config(TcpStream::connect(gateway.https)?, Some(host), config)
    }
}

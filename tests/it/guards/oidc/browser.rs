//! A client that keeps cookies for one host, like a browser.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use portcullis_testing::client::Client;
use portcullis_testing::message::Response;
use serde_json::Value;

use super::provider::Provider;

pub const LOGOUT: &str = "/.portcullis/logout";

#[derive(Clone)]
pub struct Browser {
    pub address: SocketAddr,
    pub host: &'static str,
    pub cookies: BTreeMap<String, String>,
}

impl Browser {
    pub fn new(address: SocketAddr, host: &'static str) -> Self {
        Self {
            address,
            host,
            cookies: BTreeMap::new(),
        }
    }

    pub fn open(&mut self, target: &str) -> Response {
        self.send("GET", target, "Sec-Fetch-Mode: navigate\r\n")
    }

    /// Builds a request. Each line of `fields` ends with CRLF.
    pub fn request(&self, method: &str, target: &str, fields: &str) -> String {
        let is_sent =
            |(name, _): &(&String, &String)| !name.starts_with("__Secure-") || target == LOGOUT;
        let cookies: String = self
            .cookies
            .iter()
            .filter(is_sent)
            .map(|(name, value)| format!("Cookie: {name}={value}\r\n"))
            .collect();
        format!(
            "{method} {target} HTTP/1.1\r\nHost: {}\r\n{fields}{cookies}\r\n",
            self.host
        )
    }

    pub fn send(&mut self, method: &str, target: &str, fields: &str) -> Response {
        let response =
            Client::tls(self.address, Some(self.host)).ask(self.request(method, target, fields));
        for line in response.fields.all("set-cookie") {
            let (pair, attributes) = line.split_once(';').unwrap();
            let (name, value) = pair.split_once('=').unwrap();
            let path = if name.starts_with("__Secure-") {
                LOGOUT
            } else {
                "/"
            };
            assert!(
                attributes.ends_with(&format!("; Path={path}; Secure; HttpOnly; SameSite=Lax")),
                "{line}"
            );
            if attributes.contains("Max-Age=0;") {
                self.cookies.remove(name);
            } else if pair.len() <= 4096 {
                self.cookies.insert(name.into(), value.into());
            }
        }
        response
    }

    /// Opens `target` and logs in at the provider. Returns the target of the callback.
    pub fn authorize(&mut self, provider: &Provider, target: &str, claims: &Value) -> String {
        let response = self.open(target);
        assert_eq!(response.status, 302, "{}", response.text());
        provider.authorize(response.field("location").unwrap(), claims)
    }

    /// Returns the response to the callback.
    pub fn try_login(&mut self, provider: &Provider, target: &str, claims: &Value) -> Response {
        let callback = self.authorize(provider, target, claims);
        self.open(&callback)
    }

    pub fn log_in(&mut self, provider: &Provider, target: &str, claims: &Value) {
        let response = self.try_login(provider, target, claims);
        let page = format!("https://{}{target}", self.host);
        assert_eq!(
            response.field("location"),
            Some(&*page),
            "{}",
            response.text()
        );
    }

    pub fn sessions(&self) -> Vec<&str> {
        self.cookies
            .iter()
            .filter(|(name, _)| name.contains("session"))
            .map(|(_, value)| &**value)
            .collect()
    }
}

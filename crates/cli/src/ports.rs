//! The table of ports in `portcullis status` and `portcullis hosts`.

use std::net::{IpAddr, SocketAddr};

use serde_json::Value;

use super::fields::{list, number, share, state, string};
use super::output::{EscapedText, counted};
use super::table::{Column, TableLayout, TextTable};

/// The maximum number of rows that a command prints.
pub const LIMIT: usize = 100;

/// Renders `ports` as a table after an empty line, or nothing if there are no ports. `more` is the
/// number of ports that were left out.
pub fn table(ports: &[Value], more: u64, layout: TableLayout) -> EscapedText {
    if ports.is_empty() {
        return EscapedText::default();
    }
    let mut table = TextTable::new([
        Column::essential("PORT"),
        Column::essential("PROTOCOL"),
        Column::essential("STATE"),
        Column::optional("DEFINED BY"),
        Column::useful("SERVES").wrapped(),
        Column::essential("CAUSE").wrapped(),
    ]);
    for port in ports {
        // A port is defined by a Gateway listener, a setting or another object. The most specific
        // one is shown.
        let origin = ["listener", "setting", "object"]
            .into_iter()
            .find_map(|key| port[key].as_str());
        table.add([
            address(port).into(),
            string(port, "protocol").into(),
            state(string(port, "state")),
            origin.unwrap_or_default().into(),
            served(port).into(),
            port["cause"]
                .as_str()
                .unwrap_or(string(port, "message"))
                .into(),
        ]);
    }

    let mut text = EscapedText::from_line("");
    text.append(&table.render(layout));
    if more > 0 {
        text.line(format_args!("{more} more ports are in /api/v1/ports."));
    }
    text
}

fn address(port: &Value) -> String {
    let address = string(port, "address")
        .parse()
        .ok()
        .filter(|address: &IpAddr| !address.is_unspecified());
    let number = u16::try_from(number(port, "port")).unwrap_or_default();
    address.map_or(number.to_string(), |address| {
        SocketAddr::new(address, number).to_string()
    })
}

/// Describes what a port serves: its backends with their ready and total endpoints, and the number
/// of hosts.
fn served(port: &Value) -> String {
    let backends = list(port, "backends").iter().map(|backend| {
        let name = backend["backend"].as_str().unwrap_or("no backend");
        let endpoints = &backend["endpoints"];
        let text = format!(
            "{} {name} ({}/{})",
            share(backend),
            number(endpoints, "ready"),
            number(endpoints, "all")
        );
        text.trim_start().to_owned()
    });
    let hosts = port["hosts"]
        .as_u64()
        .map(|count| counted(count as usize, "host"));
    backends.chain(hosts).collect::<Vec<_>>().join(", ")
}

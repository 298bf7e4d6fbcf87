//! The table of ports in `portcullis status` and `portcullis hosts`.

use std::net::SocketAddr;

use portcullis_admin::api::ports::PortJson;

use super::fields::{or_empty, share, state};
use super::output::{EscapedText, counted};
use super::table::{Column, TableLayout, TextTable};

/// The maximum number of rows that a command prints.
pub const LIMIT: usize = 100;

/// Renders `ports` as a table after an empty line, or nothing if there are no ports. `more` is the
/// number of ports that were left out.
pub fn table(ports: &[PortJson], more: usize, layout: TableLayout) -> EscapedText {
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
        let origin = [&port.listener, &port.setting, &port.object]
            .into_iter()
            .find_map(Option::as_deref);
        table.add([
            address(port).into(),
            (&port.protocol).into(),
            state(port.state),
            origin.unwrap_or_default().into(),
            served(port).into(),
            or_empty(&port.cause.as_ref().or(port.message.as_ref())).into(),
        ]);
    }

    let mut text = EscapedText::from_line("");
    text.append(&table.render(layout));
    if more > 0 {
        text.line(format_args!("{more} more ports are in /api/v1/ports."));
    }
    text
}

fn address(port: &PortJson) -> String {
    let address = port
        .port
        .address
        .filter(|address| !address.is_unspecified());
    let number = port.port.number;
    address.map_or(number.to_string(), |address| {
        SocketAddr::new(address, number).to_string()
    })
}

/// Describes what a port serves: its backends with their ready and total endpoints, and the number
/// of hosts.
fn served(port: &PortJson) -> String {
    let backends = port.backends.iter().map(|backend| {
        let name = backend.backend.as_deref().unwrap_or("no backend");
        let endpoints = backend.endpoints;
        let text = format!(
            "{} {name} ({}/{})",
            share(backend.weight),
            endpoints.ready,
            endpoints.all
        );
        text.trim_start().to_owned()
    });
    let hosts = port.hosts.map(|count| counted(count, "host"));
    backends.chain(hosts).collect::<Vec<_>>().join(", ")
}

//! `portcullis demo`: a gateway with a demo environment, which replaces a certificate under load,
//! with good and with bad renewals.
//!
//! The CA, backends, OCSP responder and clients run in this process; the gateway is
//! `portcullis serve` in a child process. [`mesh`] is a second demo, for the workload CA and mTLS.

mod backend;
mod bad_renewals;
mod ca;
mod commands;
mod files;
mod gateway;
mod load;
pub mod mesh;
mod process;
mod report;
mod responder;
mod screen;

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bad_renewals::BadRenewal;
use ca::{DemoCa, DemoKeyType};
use files::{DemoFiles, ROTATED};
use gateway::DemoGateway;
pub use gateway::DemoPorts;
use load::LoadClients;
use portcullis_daemon::running;
use portcullis_daemon::runtime::{termination, wait_until};
use screen::Screen;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, interval_at};

pub use crate::output::ProcessFailure;

/// The ports and timing of a demo.
pub struct DemoOptions {
    pub ports: DemoPorts,
    /// The time between certificate rotations.
    pub rotate_every: Duration,
    /// How long the demo runs, or `None` to run until a signal.
    pub duration: Option<Duration>,
}

/// The time between updates of the status line.
const REFRESH: Duration = Duration::from_millis(200);
/// A rotation that takes longer counts as failed.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(10);

/// Starts backends, a gateway and clients, and rotates a certificate until the demo is stopped.
/// Returns whether it ran without any failure.
///
/// # Errors
///
/// The demo could not start, or the gateway exited early.
pub async fn run(options: DemoOptions) -> anyhow::Result<bool> {
    let mut termination = pin!(termination()?);
    let authority = Rc::new(DemoCa::new()?);
    let backends = [
        backend::start_echo("web-1").await?,
        backend::start_echo("web-2").await?,
    ];
    let issuer = authority.clone();
    let responder =
        backend::start(move |request| responder::answer(issuer.clone(), request)).await?;
    let files = DemoFiles::create(&authority, &backends, &format!("http://{responder}"))?;

    let mut gateway = DemoGateway::start(&files, options.ports)?;
    let clients = Rc::new(LoadClients::new(gateway.https(), authority.der().clone()));
    gateway.until_ready(&clients).await?;
    // The entry lets commands such as `problems` find this gateway. It is optional, so that the
    // demo also runs without a home directory.
    let _entry = running::default_state_dir().and_then(|folder| {
        running::Registry::lock(&folder)
            .ok()?
            .add("demo", gateway.admin().port())
            .ok()
    });
    let mut screen = Screen::start(&files, &gateway, &options)?;

    let mut load = JoinSet::new();

    // The long-lived connection shows that a rotation closes no connection, and the new ones show
    // which certificate is served.
    load.spawn_local(clients.clone().send_on_one_connection());
    load.spawn_local(clients.clone().send_on_new_connections());
    load.spawn_local(clients.clone().send_on_new_connections());

    let mut rotation = interval_at(Instant::now() + options.rotate_every, options.rotate_every);
    rotation.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut accidents = BadRenewal::ALL.into_iter();
    let mut refresh = interval(REFRESH);
    let started = Instant::now();
    loop {
        tokio::select! {
            () = &mut termination => break,
            () = wait_until(options.duration.map(|duration| started + duration)) => break,
            error = gateway.process.unexpected_exit() => return Err(error),
            _ = rotation.tick() => {
                let latency = rotate(&authority, &files, &clients).await?;
                screen.good_renewal(latency);

                // Each kind of bad renewal is shown once, right after a good one.
                if let Some(accident) = accidents.next() {
                    let reason = accident.inject(&authority, &files, gateway.admin()).await?;
                    screen.bad_renewal(accident, reason.as_deref());
                }
            }
            _ = refresh.tick() => screen.progress(&clients.stats),
        }
    }

    // The clients stop before the gateway, so that its shutdown does not count as a failure.
    load.shutdown().await;
    let ended_well = gateway.process.stop().await?;
    Ok(screen.finish(&clients.stats, ended_well))
}

/// Stores a new certificate, and returns the time until a handshake presents it. `None` means that
/// no handshake did.
async fn rotate(
    authority: &DemoCa,
    files: &DemoFiles,
    clients: &LoadClients,
) -> anyhow::Result<Option<Duration>> {
    let pair = authority.issue(ROTATED, DemoKeyType::Ecdsa, None)?;
    files.rotate(&pair)?;

    let stored = Instant::now();
    while stored.elapsed() < ROTATION_TIMEOUT {
        if let Ok((_, serial)) = clients.connect(ROTATED).await
            && serial == pair.serial
        {
            return Ok(Some(stored.elapsed()));
        }
    }
    Ok(None)
}

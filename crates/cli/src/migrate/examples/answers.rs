//! Runs example requests through the gateway's dry run.

use std::fmt;
use std::sync::Arc;

use http::header::{HOST, USER_AGENT};
use http::{HeaderValue, Request, StatusCode, Uri};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use portcullis_base::work;
use portcullis_certs::map::ServedCertificate;
use portcullis_proxy::dry_run::{DryRunConnection, DryRunOutcome, Simulator};
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::backends::clusters::ClusterKey;
use portcullis_snapshot::routing::gateways::SiteKey;
use portcullis_snapshot::routing::hosts::Route;
use portcullis_store::objects::ObjectName;
use portcullis_telemetry::reasons::Reason;

use super::MigrationExample;
use super::visitors::BALANCER;

const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'`');

/// The gateway's handling of an example request.
pub struct ExampleResult {
    pub outcome: ExampleOutcome,
    /// Whether only a client with credentials gets the outcome.
    pub authenticates: bool,
    /// The matched route. For a canary's requests, this is the main route.
    pub route: Option<Arc<Route>>,
    /// The presented certificate, if it comes from the input and covers the host.
    pub certificate: Option<Arc<ServedCertificate>>,
}

/// The final destination of a request.
#[derive(PartialEq, Eq)]
pub enum ExampleOutcome {
    /// The request reaches a backend. The target is `None` for TLS passthrough.
    Forwarded(Arc<ClusterKey>, Option<Uri>),
    /// The gateway responds itself, with this `Location` header if any.
    Response(StatusCode, Reason, Option<HeaderValue>),
    HandshakeRejected,
}

impl ExampleResult {
    pub fn is_denied(&self) -> bool {
        matches!(
            self.outcome,
            ExampleOutcome::Response(StatusCode::FORBIDDEN, ..)
        )
    }

    /// Returns whether the request reaches a Service, or gets a redirect or a successful response.
    pub fn is_served(&self) -> bool {
        match self.outcome {
            ExampleOutcome::Forwarded(..) => true,
            ExampleOutcome::Response(status, ..) => status < StatusCode::BAD_REQUEST,
            ExampleOutcome::HandshakeRejected => false,
        }
    }

    /// Returns the decoded path that the backend gets.
    pub fn forwarded_path(&self) -> Option<String> {
        let ExampleOutcome::Forwarded(_, Some(target)) = &self.outcome else {
            return None;
        };
        Some(percent_decode_str(target.path()).decode_utf8_lossy().into())
    }

    pub fn service(&self) -> Option<&ObjectName> {
        match &self.outcome {
            ExampleOutcome::Forwarded(key, _) => Some(&key.service),
            _ => None,
        }
    }

    /// Returns the reason for the response, if the gateway sends it itself.
    pub fn reason(&self) -> Option<Reason> {
        match self.outcome {
            ExampleOutcome::Response(_, reason, _) => Some(reason),
            _ => None,
        }
    }
}

/// Completes a sentence that starts with "The request". Omits the Location and the target, which
/// may contain secrets.
impl fmt::Display for ExampleOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Forwarded(key, _) => write!(f, "reaches Service {key}"),
            Self::Response(status, reason, _) => {
                write!(f, "gets {} ({})", status.as_str(), reason.name())
            }
            Self::HandshakeRejected => f.write_str("fails in the TLS handshake"),
        }
    }
}

/// Sends examples through the dry run of one snapshot.
pub struct DryRunGateway {
    snapshot: Arc<Snapshot>,
    simulator: Simulator,
}

impl DryRunGateway {
    pub fn new(snapshot: &Snapshot) -> Self {
        let snapshot = Arc::new(snapshot.clone());
        Self {
            simulator: Simulator::new(&snapshot),
            snapshot,
        }
    }

    /// Sends `example`. Returns `None` if no client could send it, for instance because TLS forbids
    /// its name.
    pub fn answer(&mut self, example: &MigrationExample) -> Option<ExampleResult> {
        self.send(example, request(example)?)
    }

    /// Sends `example` as if a load balancer forwarded it and put the client address in a header.
    pub fn answer_behind_balancer(&mut self, example: &MigrationExample) -> Option<ExampleResult> {
        let field: http::HeaderName = self.snapshot.settings.forwarded_for_header.parse().ok()?;
        let mut request = request(example)?;
        request
            .headers_mut()
            .insert(field, example.visitor.to_string().parse().ok()?);
        self.send(
            &MigrationExample {
                visitor: BALANCER,
                ..example.clone()
            },
            request,
        )
    }

    /// Returns the Ingress or route whose rule matches the path, regardless of Services, Secrets
    /// and guards.
    pub fn object_for(&self, example: &MigrationExample) -> Option<&ObjectName> {
        let name = example.server_name();
        let host = self.snapshot.hosts_for(SiteKey::Http, Some(&name)).next()?;
        let path = utf8_percent_encode(&example.path, ESCAPED).to_string();
        let route = work::bounded(|| host.routes.find(&path)).flatten()?;
        Some(&route.owner)
    }

    /// Runs `request` through the dry run, with the scheme, server name and client address of
    /// `example`.
    fn send(&mut self, example: &MigrationExample, request: Request<()>) -> Option<ExampleResult> {
        let name = example.server_name();
        let arrival = DryRunConnection {
            site: if example.is_https {
                SiteKey::Https
            } else {
                SiteKey::Http
            },
            server_name: example.is_https.then_some(&name),
            client: example.visitor,
            // Example requests arrive at the regular ports, not at `redirect-port`.
            only_redirects: false,
        };

        // The dry run fails if no client could send the request, and then there is no result. Its
        // only outcome other than routing is a rejected handshake.
        let DryRunOutcome::Routed(certificate, routing) =
            self.simulator.run(arrival, request).ok()?
        else {
            return Some(ExampleResult {
                outcome: ExampleOutcome::HandshakeRejected,
                authenticates: false,
                route: None,
                certificate: None,
            });
        };

        // The dry run has no client certificate, so it can end before it selects a route, and it
        // may select a canary. In both cases the main route is looked up directly.
        let host = self.snapshot.ingresses.hosts.find(&name);
        let route = match host.and_then(|host| host.routes.find(&example.path)) {
            Some(route) if route.canary.is_some() || routing.route.is_none() => Some(route.clone()),
            _ => routing.route,
        };
        Some(ExampleResult {
            outcome: match routing.outcome {
                Ok(to) => ExampleOutcome::Forwarded(to.cluster.key.clone(), to.target),
                // The gateway responds itself instead of forwarding the request.
                Err(own) => ExampleOutcome::Response(own.status, own.reason, own.location),
            },
            authenticates: routing
                .admission
                .is_some_and(|admission| admission.authenticates),
            route,
            // The generated default certificate has no Secret. Neither it nor a certificate for
            // another name counts, because clients would reject both.
            certificate: certificate
                .filter(|served| served.secret.is_some() && served.pair.covers(&example.host)),
        })
    }
}

fn request(example: &MigrationExample) -> Option<Request<()>> {
    Request::get(utf8_percent_encode(&example.path, ESCAPED).to_string())
        .header(HOST, example.server_name())
        .header(USER_AGENT, "Mozilla/5.0")
        .body(())
        .ok()
}

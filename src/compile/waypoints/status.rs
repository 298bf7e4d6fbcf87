//! Status of waypoints and their classes. istiod passes the addresses in it on to ztunnel.

use std::net::IpAddr;
use std::sync::Arc;

use super::{Candidate, Waypoints, classes, is_hbone};
use crate::compile::gateways::verdicts::{
    ACCEPTED, ClassVerdict, Condition, GatewayVerdict, ListenerVerdict, PROGRAMMED, RESOLVED_REFS, Verdicts,
};
use crate::settings::Settings;
use crate::store::Store;
use crate::store::objects::gateway::ListenerSpec;

/// The verdicts about other Gateways together with those about waypoints.
#[derive(Clone, Default)]
pub(in crate::compile) struct AllVerdicts {
    others: Arc<Verdicts>,
    waypoints: Arc<Verdicts>,
    /// Stays the same `Arc` while nothing changes, so that the status writer has no work.
    pub merged: Arc<Verdicts>,
}

impl AllVerdicts {
    /// `waypoints` is `None` if they cannot have changed.
    pub(super) fn update(&mut self, others: &Arc<Verdicts>, waypoints: Option<Verdicts>) {
        match waypoints.filter(|new| *new != *self.waypoints) {
            Some(new) => self.waypoints = Arc::new(new),
            None if Arc::ptr_eq(others, &self.others) => return,
            None => {}
        }
        self.others = others.clone();
        let mut merged = Verdicts::clone(others);
        merged.classes.extend(self.waypoints.classes.clone());
        merged.gateways.extend(self.waypoints.gateways.clone());
        self.merged = Arc::new(merged);
    }
}

impl Waypoints {
    pub(super) fn verdicts(&self, store: &Store, settings: &Settings) -> Verdicts {
        let service = settings.waypoint_service.as_ref().and_then(|name| store.service(name));
        let addresses = service.map_or(&[][..], |service| &service.addresses);
        let classes = classes(store, settings).map(|class| {
            let verdict = ClassVerdict {
                features: &[],
                generation: class.generation,
                conditions: vec![Condition::holds(ACCEPTED)],
            };
            (class.metadata.name.clone(), Arc::new(verdict))
        });
        let gateways = self.0.iter().map(|(name, it)| (name.clone(), Arc::new(it.verdict(addresses))));
        Verdicts { classes: classes.collect(), gateways: gateways.collect(), ..Verdicts::default() }
    }
}

impl Candidate {
    fn verdict(&self, addresses: &[IpAddr]) -> GatewayVerdict {
        let [accepted, programmed] = match &self.namespaces {
            Err(rejection) => rejected(rejection.reason, &rejection.message),
            Ok(_) if addresses.is_empty() => {
                let message = "set waypoint-service to a Service with a ClusterIP";
                [Condition::holds(ACCEPTED), Condition::fails(PROGRAMMED, "AddressNotAssigned", message)]
            }
            Ok(_) => [ACCEPTED, PROGRAMMED].map(Condition::holds),
        };
        GatewayVerdict {
            generation: self.gateway.generation,
            is_final: true,
            // istiod uses every waypoint that has an address, whatever its conditions are.
            addresses: Some(if programmed.holds { addresses.to_vec() } else { Vec::new() }),
            service: None,
            listeners: self.gateway.listeners.iter().map(|it| listener_verdict(it, &programmed)).collect(),
            conditions: vec![accepted, programmed],
            sets: 0,
        }
    }
}

fn listener_verdict(listener: &ListenerSpec, gateway: &Condition) -> ListenerVerdict {
    let [accepted, programmed] = match (is_hbone(listener), gateway.holds) {
        (false, _) => {
            rejected("UnsupportedProtocol", "a waypoint supports only protocol HBONE on port 15008")
        }
        (true, false) => {
            [Condition::holds(ACCEPTED), Condition::fails(PROGRAMMED, "Pending", &*gateway.message)]
        }
        (true, true) => [ACCEPTED, PROGRAMMED].map(Condition::holds),
    };
    let conditions = vec![accepted, programmed, Condition::holds(RESOLVED_REFS)];
    ListenerVerdict { name: listener.name.clone(), kinds: Vec::new(), attached: 0, conditions }
}

fn rejected(reason: &'static str, message: &str) -> [Condition; 2] {
    [Condition::fails(ACCEPTED, reason, message), Condition::fails(PROGRAMMED, "Invalid", message)]
}

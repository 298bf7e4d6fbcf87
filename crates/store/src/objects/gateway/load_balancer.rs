//! The annotations with which a Gateway requests an internal load balancer.
//!
//! They belong in `spec.infrastructure`, but Istio also copies a Gateway's own annotations to its
//! Service. Many other programs write annotations there, so only known keys count (ADR 102).

use std::collections::BTreeMap;

use ipnet::IpNet;
use portcullis_base::ip::is_private;

use super::Gateway;

pub const SERVICE_TYPE: &str = "networking.istio.io/service-type";
pub const SOURCE_RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";

const AWS_TYPE: &str = "service.beta.kubernetes.io/aws-load-balancer-type";
const AWS_SCHEMES: [&str; 2] = [
    "service.beta.kubernetes.io/aws-load-balancer-scheme",
    "service.beta.kubernetes.io/aws-load-balancer-internal",
];

/// The values of an annotation that leave a load balancer public. Any other value counts as
/// internal, so that a misspelled one exposes nothing.
#[derive(Clone, Copy)]
enum PublicValue {
    Word(&'static str),
    /// The value names a subnet or lists the allowed clients.
    Never,
    /// A list of networks that includes all clients.
    AllClients,
    /// A list without a private address.
    PublicAddresses,
    /// The name of an address pool that says so, such as `public-ips`.
    PublicPool,
}

#[rustfmt::skip]
const KNOWN_KEYS: [(&str, PublicValue); 32] = {
    use PublicValue::{AllClients, Never, PublicAddresses, PublicPool, Word};
    [
        (SERVICE_TYPE, Word("LoadBalancer")),
        (SOURCE_RANGES, AllClients),
        ("cloud.google.com/load-balancer-type", Word("External")),
        ("io.cilium/lb-ipam-ips", PublicAddresses),
        ("kube-vip.io/loadbalancerIPs", PublicAddresses),
        ("lbipam.cilium.io/ips", PublicAddresses),
        ("load-balancer.hetzner.cloud/disable-public-network", Word("false")),
        ("metallb.io/address-pool", PublicPool),
        ("metallb.io/loadBalancerIPs", PublicAddresses),
        ("metallb.universe.tf/address-pool", PublicPool),
        ("metallb.universe.tf/loadBalancerIPs", PublicAddresses),
        ("networking.gke.io/load-balancer-type", Word("External")),
        ("oci-network-load-balancer.oraclecloud.com/internal", Word("false")),
        ("service.beta.kubernetes.io/alibaba-cloud-loadbalancer-address-type", Word("internet")),
        ("service.beta.kubernetes.io/alicloud-loadbalancer-address-type", Word("internet")),
        ("service.beta.kubernetes.io/aws-load-balancer-internal", Word("false")),
        ("service.beta.kubernetes.io/aws-load-balancer-private-ipv4-addresses", Never),
        ("service.beta.kubernetes.io/aws-load-balancer-scheme", Word("internet-facing")),
        ("service.beta.kubernetes.io/aws-load-balancer-security-group-prefix-lists", Never),
        ("service.beta.kubernetes.io/azure-allowed-ip-ranges", AllClients),
        ("service.beta.kubernetes.io/azure-allowed-service-tags", Word("Internet")),
        ("service.beta.kubernetes.io/azure-load-balancer-internal", Word("false")),
        ("service.beta.kubernetes.io/cce-load-balancer-internal-vpc", Word("false")),
        ("service.beta.kubernetes.io/do-loadbalancer-allow-rules", Never),
        ("service.beta.kubernetes.io/do-loadbalancer-network", Word("EXTERNAL")),
        ("service.beta.kubernetes.io/oci-load-balancer-internal", Word("false")),
        ("service.beta.kubernetes.io/openstack-internal-load-balancer", Word("false")),
        ("service.beta.kubernetes.io/scw-loadbalancer-private", Word("false")),
        ("service.kubernetes.io/do-loadbalancer-network", Word("EXTERNAL")),
        ("service.kubernetes.io/ibm-load-balancer-cloud-provider-ip-type", Word("public")),
        ("service.kubernetes.io/qcloud-loadbalancer-internal-subnetid", Never),
        ("yandex.cloud/load-balancer-type", Word("external")),
    ]
};

impl PublicValue {
    fn matches(self, value: &str) -> bool {
        let mut items = value.split(',').map(str::trim);
        match self {
            Self::Word(word) => value.eq_ignore_ascii_case(word),
            Self::Never => false,
            Self::AllClients => items.any(|item| item == "0.0.0.0/0"),
            Self::PublicAddresses => items.all(|item| item.parse().is_ok_and(|ip| !is_private(ip))),
            Self::PublicPool => {
                let words = Vec::from_iter(value.split(['-', '.', '_']));
                let has = |any: &[&str]| words.iter().any(|word| any.contains(word));
                has(&["public", "external", "internet"]) && !has(&["no", "non", "not"])
            }
        }
    }
}

/// Returns whether this annotation of a Service is known to keep some clients from reaching it.
pub fn is_internal(key: &str, value: &str) -> bool {
    // Charts write an empty value for "unset".
    let value = value.trim();
    let mut known = KNOWN_KEYS.iter().filter(|(known, _)| *known == key);
    !value.is_empty() && known.any(|(_, public)| !public.matches(value))
}

/// Returns whether the annotation `key` requests an internal load balancer, given the others.
pub fn requests_internal(annotations: &BTreeMap<String, String>, key: &str) -> bool {
    let Some(value) = annotations.get(key) else {
        return false;
    };

    // These values select the AWS Load Balancer Controller, whose default scheme is internal.
    if key == AWS_TYPE && ["external", "nlb-ip"].contains(&value.trim()) {
        return !AWS_SCHEMES.iter().any(|key| annotations.contains_key(*key));
    }
    is_internal(key, value)
}

/// Returns the networks in `requested`, a value of [`SOURCE_RANGES`], that `limit` also allows. An
/// empty `limit` allows all clients, as in a Service, but an empty result allows none.
pub fn source_ranges(requested: &str, limit: &[String]) -> Vec<String> {
    let parse = |text: &str| text.trim().parse::<IpNet>().ok();

    let mut allowed = Vec::new();
    for network in requested.split(',').filter_map(parse) {
        if limit.is_empty() {
            allowed.push(network);
        }
        for other in limit.iter().filter_map(|text| parse(text)) {
            if other.contains(&network) {
                allowed.push(network);
            } else if network.contains(&other) {
                allowed.push(other);
            }
        }
    }
    allowed.iter().map(|it| it.trunc().to_string()).collect()
}

impl Gateway {
    /// Returns the entries of `metadata.annotations` that request an internal load balancer. An
    /// entry with the same key in `spec.infrastructure` takes precedence.
    pub fn own_internal_annotations(&self) -> impl Iterator<Item = (&String, &String)> {
        let mut all = self.metadata.annotations.clone();
        all.extend(self.service_annotations.clone());
        self.metadata.annotations.iter().filter(move |(key, _)| {
            requests_internal(&all, key) && !self.service_annotations.contains_key(*key)
        })
    }

    /// Returns the annotations for the Gateway's Service.
    pub fn load_balancer_annotations(&self) -> BTreeMap<String, String> {
        let mut annotations = BTreeMap::new();

        // The provider's other annotations are copied too, because a request can depend on them. AWS
        // ignores `aws-load-balancer-scheme` without `aws-load-balancer-type`.
        if self.own_internal_annotations().next().is_some() {
            for (key, value) in &self.metadata.annotations {
                if has_known_prefix(key) {
                    annotations.insert(key.clone(), value.clone());
                }
            }
        }

        annotations.extend(self.service_annotations.clone());
        annotations
    }
}

fn has_known_prefix(key: &str) -> bool {
    let Some((prefix, _)) = key.split_once('/') else {
        return false;
    };
    let mut known = KNOWN_KEYS.iter().filter_map(|(key, _)| key.split_once('/'));
    known.any(|(known, _)| known == prefix)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_aws_controller_is_internal_unless_a_scheme_is_stated() {
        let requests = |entries: &[(&str, &str)]| {
            let entries = entries
                .iter()
                .map(|&(key, value)| (key.into(), value.into()));
            requests_internal(&entries.collect(), AWS_TYPE)
        };
        assert!(requests(&[(AWS_TYPE, "external")]));
        assert!(!requests(&[
            (AWS_TYPE, "external"),
            (AWS_SCHEMES[0], "internet-facing")
        ]));
        assert!(!requests(&[(AWS_TYPE, "nlb")]));
    }

    #[test]
    fn only_a_public_value_of_a_known_key_is_public() {
        let aws = "service.beta.kubernetes.io/aws-load-balancer-internal";
        let google = "networking.gke.io/load-balancer-type";
        let (pool, addresses) = ("metallb.io/address-pool", "lbipam.cilium.io/ips");
        for (key, internal, public) in [
            (aws, "0.0.0.0/0", "False"),
            (aws, "true", ""),
            (google, "Intrenal", "external"),
            (SERVICE_TYPE, "NodePort", "LoadBalancer"),
            (SOURCE_RANGES, "10.0.0.0/8, ::/0", "::/0, 0.0.0.0/0"),
            (pool, "office", "production-public-ips"),
            (pool, "non-public", "external"),
            (addresses, "203.0.113.7, 10.0.0.7", "203.0.113.7"),
            (addresses, "100.100.0.1", "100.128.0.1"),
            (addresses, "fd00::1", "2001:db8::1"),
        ] {
            assert!(is_internal(key, internal), "{key}: {internal}");
            assert!(!is_internal(key, public), "{key}: {public}");
        }
    }
}

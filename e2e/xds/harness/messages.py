"""The fields of Istio's messages that the tests read. PyPI has only Envoy's messages."""

from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

type Message = Any

ADDRESS = "type.googleapis.com/istio.workload.Address"
AUTHORIZATION = "type.googleapis.com/istio.security.Authorization"

# The values of enums, which are integers here.
MESH_SCOPE, NAMESPACE_SCOPE, SELECTOR_SCOPE = range(3)
ALLOW, DENY = range(2)
PLAINTEXT, HBONE = range(2)
POD_NETWORK, HOST_NETWORK = range(2)
HEALTHY = 0
SAME_NODE = 4
STRICT_PREFERENCE = 1
IPV4_ONLY, IPV6_ONLY, DUAL_STACK = range(1, 4)

# Each field is NUMBER NAME TYPE. A type with [] is repeated.
_FIELDS = {
    "Address": "1 workload Workload, 2 service Service",
    "Workload": """20 uid string, 1 name string, 2 namespace string, 3 addresses bytes[], 5 tunnel_protocol int32,
        6 trust_domain string, 7 service_account string, 9 node string, 16 authorization_policies string[],
        17 status int32, 22 services Membership[], 25 network_mode int32""",
    "Membership": "1 service string, 2 list PortList",
    "PortList": "1 ports Port[]",
    "Port": "1 service_port uint32, 2 target_port uint32",
    "Service": """1 name string, 2 namespace string, 3 hostname string, 4 addresses NetworkAddress[], 5 ports Port[],
        8 load_balancing LoadBalancing, 9 ip_families int32""",
    "NetworkAddress": "1 network string, 2 address bytes",
    "LoadBalancing": "1 preferences int32[], 2 mode int32",
    "Authorization": "1 name string, 2 namespace string, 3 scope int32, 4 action int32, 5 groups Group[], 6 dry_run bool",
    "Group": "1 rules Rule[]",
    "Rule": "2 matches Match[]",
    "Match": """1 namespaces Text[], 2 not_namespaces Text[], 3 principals Text[], 4 not_principals Text[],
        5 sources Network[], 6 not_sources Network[], 7 destinations Network[], 8 not_destinations Network[],
        9 ports uint32[], 10 not_ports uint32[], 11 accounts Account[], 12 not_accounts Account[]""",
    "Text": "1 exact string, 2 prefix string, 3 suffix string, 4 presence Empty",
    "Network": "1 address bytes, 2 length uint32",
    "Account": "1 namespace string, 2 name string",
    "Empty": "",
}


def _build_pool() -> Any:
    # With proto2, a field that was sent empty differs from an absent one, as a member of a `oneof` does.
    file = descriptor_pb2.FileDescriptorProto(name="ztunnel.proto", syntax="proto2")
    for message_name, fields in _FIELDS.items():
        message = file.message_type.add(name=message_name)
        for description in filter(None, fields.split(",")):
            number, name, kind = description.split()
            field = message.field.add(name=name, number=int(number))
            field.label = field.LABEL_REPEATED if kind.endswith("[]") else field.LABEL_OPTIONAL
            kind = kind.removesuffix("[]")
            if kind in _FIELDS:
                field.type_name = f".{kind}"
            else:
                field.type = field.Type.Value(f"TYPE_{kind.upper()}")

    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    return pool


_POOL = _build_pool()
Address = message_factory.GetMessageClass(_POOL.FindMessageTypeByName("Address"))
Authorization = message_factory.GetMessageClass(_POOL.FindMessageTypeByName("Authorization"))

"""Envoy with a filter chain for each host. Files for SDS and RDS replace certificates and routes."""

import json
from collections.abc import Sequence
from pathlib import Path

from .. import certificates, credentials
from ..certificates import Certificate
from ..target import MAX_CONNECTIONS, Arguments, Target

Message = dict[str, object]

PREFIX = "type.googleapis.com/envoy.extensions."


def extension(kind: str, **fields: object) -> Message:
    return {"name": kind, "typed_config": {"@type": PREFIX + kind, **fields}}


def address(ip: str, port: int, protocol: str = "TCP") -> Message:
    return {"socket_address": {"address": ip, "port_value": port, "protocol": protocol}}


def key_pair(certificate: Certificate) -> Message:
    return {
        "certificate_chain": {"inline_string": certificate.chain.read_text()},
        "private_key": {"inline_string": certificate.key.read_text()},
    }


def trust() -> Message:
    return {"validation_context": {"trusted_ca": {"filename": str(certificates.root())}}}


def compressor(library: Message) -> Message:
    return extension("filters.http.compressor.v3.Compressor", compressor_library=library)


def routes(prefix: str) -> Message:
    route = {"match": {"prefix": prefix}, "route": {"cluster": "service", "timeout": "0s"}}
    return {"virtual_hosts": [{"name": "all", "domains": ["*"], "routes": [route]}]}


def connection_manager(
    codec: str, access_log: bool = False, rds: Message | None = None, filters: Sequence[Message] = ()
) -> Message:
    return extension(
        "filters.network.http_connection_manager.v3.HttpConnectionManager",
        stat_prefix="gateway",
        codec_type=codec,
        generate_request_id=False,
        access_log=[extension("access_loggers.stream.v3.StdoutAccessLog")] if access_log else [],
        upgrade_configs=[{"upgrade_type": "websocket"}],
        http_filters=[*filters, extension("filters.http.router.v3.Router", dynamic_stats=False)],
        **({"rds": rds} if rds else {"route_config": routes("/")}),
    )


class Envoy(Target):
    features = (
        "mlkem",
        "http3",
        "grpc-web",
        "passthrough",
        "rotation",
        "routes",
        "jwt",
        "external-auth",
        "backend-tls",
        "client-certificate",
        "gzip",
        "brotli",
    )

    def configure(self) -> Arguments:
        listeners = [self.tcp_listener(), *([self.quic_listener()] if self.site.http3 else [])]
        config = {
            "node": {"id": "bench", "cluster": "bench"},
            "static_resources": {"listeners": listeners, "clusters": [self.cluster()]},
        }
        path = self.write("envoy.json", json.dumps(config))
        return ["-c", path, "--concurrency", str(self.workers), "--disable-hot-restart", "--log-level", "warning"]

    def tcp_listener(self) -> Message:
        return {
            "address": address(self.site.ip, self.port),
            "listener_filters": [extension("filters.listener.tls_inspector.v3.TlsInspector")],
            "filter_chains": [
                {"filter_chain_match": {"server_names": [certificate.host]}, **self.filter_chain(certificate)}
                for certificate in self.certificates
            ],
        }

    def filter_chain(self, certificate: Certificate) -> Message:
        if self.site.backend == "tls":
            proxy = extension("filters.network.tcp_proxy.v3.TcpProxy", stat_prefix="gateway", cluster="service")
            return {"filters": [proxy]}
        verify = self.site.option == "client-certificate"
        tls: Message = {"alpn_protocols": ["h2", "http/1.1"], **(trust() if verify else {})}
        if not self.site.default_groups:
            tls["tls_params"] = {"ecdh_curves": ["X25519MLKEM768", "X25519", "P-256"]}
        # Only the rotated host uses SDS: each file takes an inotify instance, of which Linux allows 128.
        if certificate is self.certificates[0]:
            source = {"path_config_source": {"path": str(self.write_secret(certificate))}}
            tls["tls_certificate_sds_secret_configs"] = [{"name": certificate.host, "sds_config": source}]
        else:
            tls["tls_certificates"] = [key_pair(certificate)]
        rds: Message | None = None
        if certificate.host in self.changing_hosts:
            source = {"path_config_source": {"path": str(self.write_routes(certificate.host, "/"))}}
            rds = {"route_config_name": certificate.host, "config_source": source}
        return {
            "filters": [connection_manager("AUTO", self.site.access_log, rds, self.http_filters())],
            "transport_socket": extension(
                "transport_sockets.tls.v3.DownstreamTlsContext",
                common_tls_context=tls,
                require_client_certificate=verify,
            ),
        }

    def http_filters(self) -> list[Message]:
        match self.site.option:
            case "jwt":
                provider = {
                    "issuer": credentials.ISSUER,
                    "audiences": [credentials.AUDIENCE],
                    "local_jwks": {"inline_string": credentials.key_set()},
                    "forward": True,
                    "jwt_cache_config": {},
                }
                rule = {"match": {"prefix": "/"}, "requires": {"provider_name": "only"}}
                return [
                    extension("filters.http.jwt_authn.v3.JwtAuthentication", providers={"only": provider}, rules=[rule])
                ]
            case "external-auth":
                server = {"uri": "http://service", "cluster": "service", "timeout": "10s"}
                service = {"server_uri": server, "path_prefix": "/auth"}
                return [extension("filters.http.ext_authz.v3.ExtAuthz", http_service=service)]
            case "gzip":
                kind = "compression.gzip.compressor.v3.Gzip"
                return [
                    compressor(extension(kind, compression_level=3, window_bits=15, memory_level=8, chunk_size=16384))
                ]
            case "brotli":
                return [compressor(extension("compression.brotli.compressor.v3.Brotli", quality=5, chunk_size=16384))]
            case _:
                return [extension("filters.http.grpc_web.v3.GrpcWeb")] if self.site.grpc_web else []

    def quic_listener(self) -> Message:
        tls = {"common_tls_context": {"tls_certificates": [key_pair(self.certificates[0])]}}
        transport = extension("transport_sockets.quic.v3.QuicDownstreamTransport", downstream_tls_context=tls)
        return {
            "address": address(self.site.ip, self.port, "UDP"),
            "udp_listener_config": {"quic_options": {}, "downstream_socket_config": {"prefer_gro": True}},
            "filter_chains": [{"filters": [connection_manager("HTTP3")], "transport_socket": transport}],
        }

    def cluster(self) -> Message:
        endpoints = [{"endpoint": {"address": address(ip, self.backend_port)}} for ip in self.backend_ips]
        kind = "upstreams.http.v3.HttpProtocolOptions"
        protocol = "http2_protocol_options" if self.site.backend == "grpc" else "http_protocol_options"
        # Envoy's default for backends is TLS 1.2.
        context = {"tls_params": {"tls_maximum_protocol_version": "TLSv1_3"}, **trust()}
        tls = extension("transport_sockets.tls.v3.UpstreamTlsContext", common_tls_context=context)
        return {
            "name": "service",
            **({"transport_socket": tls} if self.site.option == "backend-tls" else {}),
            "load_assignment": {"cluster_name": "service", "endpoints": [{"lb_endpoints": endpoints}]},
            "circuit_breakers": {"thresholds": [{"max_connections": MAX_CONNECTIONS}]},
            "typed_extension_protocol_options": {
                f"envoy.extensions.{kind}": {"@type": PREFIX + kind, "explicit_http_config": {protocol: {}}}
            },
        }

    def write_secret(self, certificate: Certificate) -> Path:
        secret = {
            "@type": PREFIX + "transport_sockets.tls.v3.Secret",
            "name": certificate.host,
            "tls_certificate": key_pair(certificate),
        }
        return self.write("sds/secret.json", json.dumps({"resources": [secret]}))

    def write_routes(self, host: str, prefix: str) -> Path:
        """Each file has a folder of its own, so that a change wakes only its watch."""
        resource = {"@type": "type.googleapis.com/envoy.config.route.v3.RouteConfiguration", "name": host}
        return self.write(f"rds-{host}/routes.json", json.dumps({"resources": [resource | routes(prefix)]}))

    def rotate(self, certificate: Certificate) -> None:
        self.write_secret(certificate)

    def change_path(self, host: str, path: str) -> None:
        self.write_routes(host, path)

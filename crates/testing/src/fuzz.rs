//! Fuzz targets for parsers of untrusted input. They must return for any bytes, and valid results
//! must have the properties that the gateway relies on. Called by the targets under `fuzz/`.

pub use portcullis_admin::fuzz::admin_query;
pub use portcullis_base::fuzz::{host, proxy_variables};
pub use portcullis_ca::fuzz::{root_bundle, root_list, signing_request};
pub use portcullis_certs::fuzz::{ocsp_response, pem_pair, revocation_list};
pub use portcullis_cli::fuzz::ztunnel_log;
pub use portcullis_http::fuzz::{http2_frames, http3_frames, qpack_block};
pub use portcullis_issuers::fuzz::renewal_info;
pub use portcullis_net::fuzz::{postgres_request, proxy_header};
pub use portcullis_proxy::fuzz::{
    backend_frames, check_response, chunked_body, grpc_web_body, login_request, passwords,
    request_head,
};
pub use portcullis_snapshot::fuzz::path;
pub use portcullis_sources::fuzz::manifests;
pub use portcullis_store::fuzz::{annotation, plain_yaml, setting_snippets};
pub use portcullis_telemetry::fuzz::{otlp_reply, traceparent};
pub use portcullis_tls::fuzz::{certificate_path, client_hello, spiffe_id};
pub use portcullis_tokens::fuzz::{claim_rules, token};
pub use portcullis_xds::fuzz::xds_requests;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Generates random bytes with prefixes that pass a parser's first check.
    fn bytes() -> impl Strategy<Value = Vec<u8>> {
        let starts: [&[u8]; 13] = [
            b"",
            b"spiffe://cluster.local/ns/",
            b"-----BEGIN CERTIFICATE-----\n",
            b"GET / HTTP/1.1\r\nHost: a\r\n",
            b"5\r\nhello\r\n",
            b"\0\0\x05\x01\x04\0\0\0\x01\x83\x84\x87\x01\0",
            b"/a/%2e%2e/",
            b"PROXY TCP4 ",
            b"kind: Ingress\napiVersion: networking.k8s.io/v1\n",
            b"spiffe://cluster.local/ns/a/sa/",
            b"{\"keys\":[{\"kty\":\"EC\",\"crv\":\"P-256\"}]}\0",
            b"-----BEGIN CERTIFICATE-----\nMIIB",
            b"\x16\x03\x01\x00\x05\x01\x00\x00\x01",
        ];
        let start = prop::sample::select(starts.to_vec());
        (start, prop::collection::vec(any::<u8>(), 0..100))
            .prop_map(|(start, rest)| [start, &rest].concat())
    }

    proptest! {
        #[test]
        fn targets_accept_any_input(bytes in bytes()) {
            let targets = [
                request_head,
                chunked_body,
                grpc_web_body,
                check_response,
                http2_frames,
                backend_frames,
                http3_frames,
                login_request,
                qpack_block,
                path,
                admin_query,
                ztunnel_log,
                host,
                traceparent,
                otlp_reply,
                pem_pair,
                manifests,
                plain_yaml,
                setting_snippets,
                proxy_header,
                postgres_request,
                client_hello,
                ocsp_response,
                revocation_list,
                renewal_info,
                signing_request,
                token,
                spiffe_id,
                root_bundle,
                xds_requests,
                root_list,
            ];
            targets.iter().for_each(|target| target(&bytes));
        }
    }
}

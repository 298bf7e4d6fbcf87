- name: one server name for all hosts
  ingresses:
  - {}
  - { <<: &ca { auth-tls-secret: a/ca, ssl-redirect: "false" }, host: mutual, auth-tls-verify-client: optional }
  requests: |
    GET / | Server-Name: origin.example
    GET / | Server-Name: origin.example | Host: mutual

- name: a choice of TLS 1.3 suites
  ingresses:
  - server-snippet: ssl_conf_command Ciphersuites TLS_CHACHA20_POLY1305_SHA256;
    configuration-snippet: proxy_set_header X-Tls "<$ssl_protocol> <$ssl_cipher>";
  requests: "GET / | Certificate: ann"

- name: client certificates are required
  ingresses:
  - { <<: *ca, auth-tls-verify-depth: "2", auth-tls-pass-certificate-to-upstream: "true" }
  - { path: /other }
  requests: &clients |
    GET /
    GET / | Certificate: ann
    GET /other | Certificate: bob | ssl-client-subject-dn: CN=ann
    GET / | Certificate: stranger

- name: client certificates are optional
  ingresses:
  - { <<: *ca, auth-tls-verify-client: optional }
  requests: *clients

- name: client certificates of any CA
  ingresses:
  - { <<: *ca, auth-tls-verify-client: optional_no_ca }
  requests: *clients

- name: client certificates with a subject
  ingresses:
  - { <<: *ca, auth-tls-match-cn: CN=ann }
  requests: *clients

- name: variables of a client certificate
  ingresses:
  - <<: *ca
    auth-tls-verify-client: optional
    configuration-snippet: |
      proxy_set_header X-Id "<$ssl_client_fingerprint> <$ssl_client_serial>";
      proxy_set_header X-Dates "<$ssl_client_v_start> <$ssl_client_v_end> <$ssl_client_v_remain>";
      proxy_set_header X-Names "<$ssl_client_s_dn_legacy> <$ssl_client_i_dn_legacy>";
      if ($uri = /other) { return 200 "<$ssl_client_cert> <$ssl_client_raw_cert>"; }
  requests: *clients

- name: a stricter rule for one path
  ingresses:
  - { <<: *ca, auth-tls-verify-client: optional }
  - { <<: *ca, path: /admin, auth-tls-verify-client: "on" }
  requests: |
    GET /
    GET /admin
    GET /admin | Certificate: ann

- name: a page for clients without a certificate
  ingresses:
  - { <<: *ca, auth-tls-error-page: "https://help.example/certificate" }
  requests: *clients

- name: backends with TLS
  ingresses:
  - &secure { service: secure, backend-protocol: HTTPS }
  - { <<: *secure, host: passed, ssl-passthrough: "true" }
  - { host: plain, backend-protocol: HTTP, ssl-passthrough: "true" }
  - &verified
    <<: *secure
    host: verified
    proxy-ssl-secret: a/client
    proxy-ssl-verify: "on"
    proxy-ssl-verify-depth: "2"
    proxy-ssl-name: secure.example
  - { <<: *verified, host: wrong, proxy-ssl-name: other.example }
  - <<: *verified
    host: mutual
    service: mutual
    proxy-ssl-server-name: "on"
    proxy-ssl-protocols: TLSv1.2
    proxy-ssl-ciphers: ECDHE-ECDSA-AES128-GCM-SHA256
  requests: |
    GET /
    GET / | Host: passed
    GET / | Host: plain
    GET / | Host: verified
    GET / | Host: wrong
    GET / | Host: mutual

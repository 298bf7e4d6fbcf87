- name: one server name for all hosts
  ingresses:
  - {}
  - { <<: &ca { auth-tls-secret: a/ca, ssl-redirect: "false" }, host: mutual, auth-tls-verify-client: optional }
  requests: |
    GET / | Server-Name: origin.example
    GET / | Server-Name: origin.example | Host: mutual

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

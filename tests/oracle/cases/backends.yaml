- name: a body without a length gets one
  ingresses:
  - { mirror-target: "http://mirror.a.svc.cluster.local$request_uri" }
  - { path: /stated, proxy-request-buffering: "on", client-body-buffer-size: 1k, proxy-http-version: "1.0" }
  - { path: /small, proxy-body-size: "2" }
  - { path: /streamed, proxy-request-buffering: "off" }
  requests: |
    POST / | Transfer-Encoding: chunked
    POST /stated | Transfer-Encoding: chunked
    POST /small | Transfer-Encoding: chunked
    POST /small
    POST /streamed

- name: X-Accel-Redirect
  ingresses:
  - { custom-headers: "X-One: first", configuration-snippet: "proxy_set_header X-Key secret;" }
  - { path: /files, service: mirror, custom-headers: "X-Two: second" }
  - { path: /private, service: mirror, auth-type: basic, auth-secret: users }
  - { path: /limited, service: mirror, allowlist-source-range: 192.0.2.0/24 }
  replies:
    backend: ["Set-Cookie: a=1", "X-Other: 1", "X-Accel-Buffering: no", "X-Accel-Expires: 1"]
    mirror: ["Set-Cookie: b=2"]
  requests: |
    GET /
    GET /accel/files/a%20b?c=d | Range: bytes=0-1 | X-Forwarded-For: 192.0.2.1
    HEAD /accel/files/a
    POST /accel/files/a
    GET /accel/accel/files/a
    GET /accel/private/a
    GET /accel/private/a | Authorization: Basic ann:secret
    GET /accel/limited/a

- name: X-Accel-Redirect without annotations
  ingresses:
  - {}
  - { path: /files, service: mirror }
  - { path: /login, service: mirror, auth-url: "http://login.a.svc.cluster.local/check" }
  replies:
    backend: ["Content-Disposition: attachment", "Cache-Control: private", "Expires: 0", "ETag: x"]
  requests: |
    GET /accel/files/a | Cookie: a=1; b=2 | X-Request-ID: mine
    GET /accel/files/status/404
    GET /accel/login/a | Cookie: session=ann
    GET /accel/login/a

- name: X-Accel-Redirect to an internal location
  ingresses:
  - server-snippet: |
      location /files/ { internal; proxy_pass http://mirror.a.svc.cluster.local/stored/; }
      location /old/ { rewrite ^/old/(.*)$ /files/$1 last; }
  requests: |
    GET /accel/files/a?b
    GET /files/a
    GET /%66iles/a
    GET /old/a

- name: X-Accel fields that are ignored or passed
  ingresses:
  - configuration-snippet: proxy_ignore_headers X-Accel-Redirect;
  - { path: /passed, configuration-snippet: "proxy_pass_header X-Accel-Expires;" }
  - { path: /files, service: mirror }
  replies:
    backend: ["X-Accel-Expires: 1"]
  requests: |
    GET /accel/files/a
    GET /passed

- name: an error page precedes X-Accel-Redirect
  ingresses:
  - { custom-http-errors: "404", default-backend: errors }
  - { path: /files, service: mirror }
  requests: |
    GET /accel/files/status/404
    GET /accel/files/status/403

- name: errors of the backend without a page
  ingresses:
  - custom-http-errors: 403, 404
    default-backend: errors
    disable-proxy-intercept-errors: "true"
  requests: |
    GET /status/404

- name: the default backend of a Service without endpoints
  ingresses:
  - { service: idle, default-backend: errors }
  requests: |
    GET /page?a | Accept: application/json
    POST /page | X-Code: 200

- name: cookies and redirects of the backend
  ingresses:
  - proxy-cookie-domain: internal.example $host
    proxy-cookie-path: /app/ /
    proxy-redirect-from: http://internal.example/
    proxy-redirect-to: https://$host/
  replies:
    backend:
    - "Set-Cookie: a=1; Domain=.Internal.example; Path=/app/x"
    - "Set-Cookie: b=2; Domain=other.example; Path=/other"
    - "Location: http://internal.example/next"
  requests: |
    GET /status/302

- name: options without an effect on a small exchange
  ingresses:
  - connection-proxy-header: keep-alive
    enable-access-log: "false"
    limit-connections: "10"
    limit-rate: "1000"
    limit-rate-after: "1"
    limit-rps: "100"
    proxy-buffer-size: 8k
    proxy-buffering: "on"
    proxy-connect-timeout: "30"
    proxy-max-temp-file-size: 1m
    proxy-read-timeout: "3600"
    proxy-send-timeout: "3600"
    ssl-ciphers: ECDHE-ECDSA-AES256-GCM-SHA384
    ssl-prefer-server-ciphers: "true"
  requests: |
    GET /
    POST /

- name: rate limits
  ingresses:
  - &limit { limit-rpm: "1", limit-burst-multiplier: "2" }
  - { <<: *limit, path: /exempt, limit-allowlist: 127.0.0.0/8 }
  - { <<: *limit, path: /others, limit-whitelist: 192.0.2.0/24, limit-burst-multiplier: "1" }
  requests: |
    GET /
    GET /
    GET /
    GET /
    GET /exempt
    GET /exempt
    GET /exempt
    GET /exempt
    GET /others
    GET /others
    GET /others

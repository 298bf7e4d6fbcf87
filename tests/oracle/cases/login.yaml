- name: each response of the login service
  ingresses:
  - &login { auth-url: "http://login.a.svc.cluster.local/check" }
  requests: &users |
    GET /page?a=1&b=%2F
    GET /page | Cookie: lang=en; session=ann
    GET /page | Cookie: session=nameless
    GET /page | Cookie: session=banned
    GET /page | Cookie: session=moved
    GET /page | Cookie: session=broken
    GET /status/401 | Cookie: session=ann
    GET /status/404 | Cookie: session=ann

- name: fields of the request to the login service
  ingresses:
  - *login
  requests: &forged |
    POST /form?a | Authorization: Bearer ann | Content-Type: text/plain | Accept-Encoding: gzip
    HEAD / | Authorization: Bearer ann | If-None-Match: "1" | Range: bytes=0-1 | X-Request-ID: abc
    GET / | X-Original-URL: /public | X-Original-Method: PUT | X-Auth-Request-Redirect: /x | X-Sent-From: me
    GET / | X-Original-URI: /public | X-Scheme: ftp
    GET / | X-Real-IP: 192.0.2.1 | X-Forwarded-For: 192.0.2.1 | X-Forwarded-Proto: ftp
    GET / | X-Forwarded-Host: other.example | X-Forwarded-Port: 1 | X-Forwarded-Uri: /public
    GET / | X_Original_URL: /public | X-Twice: 1 | X-Twice: 2

- name: fields of the request to the login service, with auth-method
  ingresses:
  - { <<: *login, auth-method: POST, auth-request-redirect: "https://$host/back" }
  requests: *forged

- name: auth-snippet
  ingresses:
  - <<: *login
    auth-snippet: |
      proxy_set_header X-Forwarded-Proto $scheme;
      proxy_set_header X-Forwarded-Method $request_method;
      proxy_set_header X-Tenant $http_x_org;
      proxy_set_header X-Debug "";
  requests: |
    POST / | Cookie: session=ann | X-Debug: 1 | X-Tenant: forged | X-Forwarded-Method: GET
    GET / | Cookie: session=ann | X-Org: blue | X-Org: red

- name: auth-snippet sets a field that is already set
  ingresses:
  - { <<: *login, auth-snippet: proxy_set_header X-Original-URL $request_uri; }
  requests: GET /a

- name: auth-proxy-set-headers
  ingresses:
  - { <<: *login, auth-proxy-set-headers: "X-Key: fixed\nAuthorization: Bearer $cookie_user" }
  requests: |
    GET / | X-Key: forged | Authorization: Bearer ann
    GET / | Cookie: a=1; user=bob

- name: variables in auth-url
  ingresses:
  - auth-url: http://login.a.svc.cluster.local/check/$host?url=$scheme://$http_host$request_uri
  requests: "GET /a%20b//c?d=%26 | Cookie: session=ann"

- name: path and query variables in the request to the login service
  ingresses:
  - <<: *login
    auth-snippet: proxy_set_header X-Seen "$uri $args $arg_a";
  requests: "GET /page?a=1 | Cookie: session=ann"

- name: auth-response-headers
  ingresses:
  - { <<: *login, auth-response-headers: "X-User, x-groups,X-Missing, X-Empty, Authorization" }
  replies:
    login: ["X-Groups: a", "X-Groups: b", "X-Empty:", "X-Other: 1"]
  requests: &identity |
    GET / | Cookie: session=ann
    GET / | Cookie: session=ann | X-User: root | X-User: admin | X-Missing: 1 | X-Empty: 1
    GET / | Cookie: session=nameless | X-User: root | x_user: root | X.User: root | Authorization: Other

- name: identity by auth_request_set
  ingresses:
  - <<: *login
    configuration-snippet: |
      auth_request_set $user $upstream_http_x_user;
      proxy_set_header X-User $user;
  requests: *identity

- name: identity by auth_request_set, within a text
  ingresses:
  - <<: *login
    configuration-snippet: |
      auth_request_set $user $upstream_http_x_user;
      proxy_set_header X-User "user:$user";
  requests: *identity

- name: identity from a variable without an equivalent
  ingresses:
  - configuration-snippet: proxy_set_header X-User $ssl_session_id;
  requests: "GET / | X-User: root"
  refused: { 1: ClosedWhenUnsupported }

- name: a variable reads the field of the client, not the identity
  ingresses:
  - { <<: *login, auth-response-headers: X-User, configuration-snippet: proxy_set_header X-Claimed $http_x_user; }
  requests: *identity

- name: fields for the backend do not reach the login service
  ingresses:
  - <<: *login
    upstream-vhost: internal.example
    configuration-snippet: |
      proxy_set_header Authorization "Bearer ann";
      proxy_set_header Cookie "";
  - { <<: *login, host: server, server-snippet: proxy_set_header Authorization "Bearer ann"; }
  requests: |
    GET /
    GET / | Cookie: session=bob
    GET / | Host: server
    GET / | Host: server | Cookie: session=bob

- name: more_set_input_headers reaches the login service
  ingresses:
  - { <<: *login, configuration-snippet: 'more_set_input_headers "Authorization: Bearer $http_x_name";' }
  - { <<: *login, host: server, server-snippet: 'more_set_input_headers "Authorization: Bearer $http_x_name";' }
  requests: |
    GET / | X-Name: ann
    GET / | Authorization: Bearer ann
    GET / | X-Name: ann | Host: server

- name: auth-signin
  ingresses:
  - { <<: *login, auth-signin: "https://login.example/start" }
  requests: *users

- name: auth-signin with parameters
  ingresses:
  - { <<: *login, auth-signin: "https://$host/start?rd=$escaped_request_uri" }
  - { <<: *login, host: other, auth-signin: "https://login.example/?a=1", auth-signin-redirect-param: next }
  requests: |
    GET /a%20b/(c)!~*'+,;=:@?d=e&f=%2F
    POST /a?b=c&d | Host: other

- name: cookie of the login service
  ingresses:
  - *login
  replies: &cookie
    login: ["Set-Cookie: session=new"]
    backend: ["Set-Cookie: own=1"]
  requests: *users

- name: cookie of the login service, always
  ingresses:
  - { <<: *login, auth-always-set-cookie: "true" }
  replies: *cookie
  requests: *users

- name: cookie of the login service, with auth-signin
  ingresses:
  - { <<: *login, auth-signin: "https://login.example/" }
  replies: *cookie
  requests: *users

- name: two cookies of the login service
  ingresses:
  - *login
  replies:
    login: ["Set-Cookie: a=1", "Set-Cookie: b=2"]
  requests: "GET / | Cookie: session=ann"

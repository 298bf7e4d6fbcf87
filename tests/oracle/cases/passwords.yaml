- name: password, which the backend does not get
  ingresses:
  - &password { auth-type: basic, auth-secret: users, auth-realm: Staff }
  requests: |
    GET /
    GET / | Authorization: Basic ann:secret
    GET / | Authorization: basic ann:secret
    GET / | Authorization: Basic ann:wrong
    GET / | Authorization: Basic bob:secret
    GET / | Authorization: Basic !!!
    GET / | Authorization: Bearer ann
    POST / | Authorization: Basic ann:secret

- name: password without a realm
  ingresses:
  - { auth-type: basic, auth-secret: users }
  requests: GET /

- name: password, and a token for the backend
  ingresses:
  - <<: *password
    configuration-snippet: proxy_set_header Authorization "Bearer backend";
  requests: &with-and-without |
    GET /
    GET / | Authorization: Basic ann:secret
    GET / | Authorization: Basic ann:wrong

- name: password, and a valid password for the backend
  ingresses:
  - <<: *password
    configuration-snippet: proxy_set_header Authorization "Basic YW5uOnNlY3JldA==";
  requests: *with-and-without

- name: password, passed on by a snippet
  ingresses:
  - <<: *password
    configuration-snippet: |
      proxy_set_header Authorization $http_authorization;
      proxy_set_header X-User $remote_user;
  requests: *with-and-without

- name: password, removed by a snippet
  ingresses:
  - <<: *password
    configuration-snippet: proxy_set_header Authorization "";
  requests: *with-and-without

- name: password, taken from another field before the check
  ingresses:
  - <<: *password
    configuration-snippet: 'more_set_input_headers "Authorization: $http_x_login";'
  requests: |
    GET / | X-Login: Basic ann:secret
    GET / | Authorization: Basic ann:secret

- name: satisfy any, with password and address
  ingresses:
  - { <<: *password, satisfy: any, whitelist-source-range: 127.0.0.0/8 }
  - { <<: *password, host: far, satisfy: any, whitelist-source-range: 192.0.2.0/24 }
  - { <<: *password, host: denied, satisfy: any, denylist-source-range: 127.0.0.0/8 }
  - { <<: *password, host: other, satisfy: any, denylist-source-range: 192.0.2.0/24 }
  requests: |
    GET /
    GET / | Authorization: Basic ann:wrong
    GET / | Host: far
    GET / | Host: far | Authorization: Basic ann:secret
    GET / | Host: denied
    GET / | Host: denied | Authorization: Basic ann:secret
    GET / | Host: other

- name: satisfy any, with auth-url and address
  ingresses:
  - &login
    auth-url: http://login.a.svc.cluster.local/check
    auth-response-headers: X-User
    satisfy: any
    whitelist-source-range: 127.0.0.0/8
  - { <<: *login, host: far, whitelist-source-range: 192.0.2.0/24 }
  - { <<: *login, host: signin, whitelist-source-range: 192.0.2.0/24, auth-signin: "https://login.example/" }
  requests: |
    GET / | X-User: root
    GET / | Cookie: session=ann
    GET / | Host: far
    GET / | Host: far | Cookie: session=ann
    GET / | Host: far | Cookie: session=banned
    GET / | Host: far | Cookie: session=broken
    GET / | Host: signin

- name: satisfy any, with auth-url and password
  ingresses:
  - { <<: *password, auth-url: "http://login.a.svc.cluster.local/check", auth-response-headers: X-User, satisfy: any }
  requests: &both |
    GET /
    GET / | Authorization: Basic ann:secret | X-User: root
    GET / | Cookie: session=bob
    GET / | Cookie: session=banned
    GET / | Cookie: session=bob | Authorization: Basic ann:wrong
    GET / | Cookie: session=bob | Authorization: Basic ann:secret
    GET / | Cookie: session=banned | Authorization: Basic ann:secret

- name: satisfy all, with auth-url and password
  ingresses:
  - { <<: *password, auth-url: "http://login.a.svc.cluster.local/check", auth-response-headers: X-User }
  requests: *both

- name: auth-signin also follows a missing password
  ingresses:
  - { <<: *password, auth-url: "http://login.a.svc.cluster.local/check", auth-signin: "https://login.example/" }
  requests: *both

- name: satisfy any, with addresses in a snippet
  ingresses:
  - { <<: *password, satisfy: any, configuration-snippet: allow 127.0.0.1; deny all; }
  - { <<: *password, host: far, satisfy: any, configuration-snippet: allow 192.0.2.1; deny all; }
  requests: |
    GET /
    GET / | Host: far
    GET / | Host: far | Authorization: Basic ann:secret

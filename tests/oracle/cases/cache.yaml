- name: cache by all cookies
  ingresses:
  - &cached
    auth-url: http://login.a.svc.cluster.local/check
    auth-response-headers: X-User
    auth-cache-key: $http_cookie
  requests: |
    GET / | Cookie: lang=en; session=ann
    GET / | Cookie: lang=en
    GET / | Cookie: lang=en; session=bob
    POST /other | Cookie: lang=en; session=ann
    GET / | Cookie: lang=en
    GET / | Cookie: lang=de | Cookie: session=ann
    GET / | Cookie: lang=de

- name: cache by one cookie
  ingresses:
  - { <<: *cached, auth-cache-key: $cookie_session }
  requests: &statuses |
    GET / | Cookie: a=1; session=ann
    GET / | Cookie: session=ann; a=2
    GET / | Cookie: session=nameless
    GET / | Cookie: session=nameless | X-User: root
    GET / | Cookie: session=unknown
    GET / | Cookie: session=unknown
    GET / | Cookie: session=banned
    GET / | Cookie: session=banned
    GET / | Cookie: session=broken
    GET / | Cookie: session=broken

- name: cache with auth-cache-duration
  ingresses:
  - { <<: *cached, auth-cache-duration: "200 10m, 403 10m" }
  requests: *statuses

- name: cache with an empty key
  ingresses:
  - { <<: *cached, auth-cache-key: $http_authorization }
  requests: |
    GET / | Cookie: session=ann
    GET /
  refused: { 2: StricterLoginCache }

- name: cache by a parameter
  ingresses:
  - { <<: *cached, auth-cache-key: "user-$arg_user" }
  requests: |
    GET /?user=ann | Cookie: session=ann
    GET /?user=bob
  refused: { 2: VariablesOfClient }

- name: cache of each host and route
  ingresses:
  - *cached
  - { <<: *cached, path: /admin }
  - { <<: *cached, host: other }
  - { <<: *cached, host: tenant, namespace: b }
  requests: |
    GET / | Cookie: session=ann
    GET /admin/ | Cookie: session=ann
    GET / | Cookie: session=ann | Host: other
    GET / | Cookie: session=ann | Host: tenant
    GET /admin/users | Cookie: session=ann

- name: cache and conditional requests
  ingresses:
  - *cached
  requests: |
    GET / | Cookie: session=ann | If-None-Match: "1" | Range: bytes=0-1
    GET / | Cookie: session=ann | Cache-Control: no-cache

- name: cache with auth-method POST
  ingresses:
  - { <<: *cached, auth-method: POST }
  requests: &twice |
    GET / | Cookie: session=ann | Accept-Language: en
    GET / | Cookie: session=ann | Accept-Language: en
    GET / | Cookie: session=ann | Accept-Language: de
    GET / | Cookie: session=banned
    GET / | Cookie: session=banned

- name: cache and no-store
  ingresses: [*cached]
  replies: { login: ["Cache-Control: no-store"] }
  requests: *twice

- name: cache and no-cache
  ingresses: [*cached]
  replies: { login: ["Cache-Control: No-Cache"] }
  requests: *twice

- name: cache and private
  ingresses: [*cached]
  replies: { login: ["Cache-Control: max-age=600", "Cache-Control: private"] }
  requests: *twice

- name: cache and max-age=0
  ingresses: [*cached]
  replies: { login: ["Cache-Control: max-age=0"] }
  requests: *twice

- name: cache and max-age
  ingresses: [*cached]
  replies: { login: ["Cache-Control: public, max-age=600"] }
  requests: *twice

- name: cache and s-maxage=0
  ingresses: [*cached]
  replies: { login: ["Cache-Control: max-age=600, s-maxage=0"] }
  requests: *twice

- name: cache and Set-Cookie
  ingresses: [*cached]
  replies: { login: ["Set-Cookie: session=new"] }
  requests: *twice

- name: cache and Vary
  ingresses: [*cached]
  replies: { login: ["Vary: Accept-Language"] }
  requests: *twice

- name: cache and Vary *
  ingresses: [*cached]
  replies: { login: ["Vary: *"] }
  requests: *twice

- name: cache and past Expires
  ingresses: [*cached]
  replies: { login: ["Expires: Thu, 01 Jan 2015 00:00:00 GMT"] }
  requests: *twice

- name: cache and future Expires
  ingresses: [*cached]
  replies: { login: ["Expires: Fri, 01 Jan 2100 00:00:00 GMT"] }
  requests: *twice

- name: cache and invalid Expires
  ingresses: [*cached]
  replies: { login: ["Expires: 0"] }
  requests: *twice

- name: cache and Expires and max-age
  ingresses: [*cached]
  replies: { login: ["Expires: 0", "Cache-Control: max-age=600"] }
  requests: *twice

- name: cache and X-Accel-Expires
  ingresses: [*cached]
  replies: { login: ["X-Accel-Expires: 0"] }
  requests: *twice

- name: cache and Pragma
  ingresses: [*cached]
  replies: { login: ["Pragma: no-cache"] }
  requests: *twice

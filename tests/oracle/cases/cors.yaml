- name: CORS with defaults
  ingresses:
  - { enable-cors: "true" }
  requests: &requests |
    GET /
    GET / | Origin: https://shop.example
    GET /status/404 | Origin: https://a.sites.example
    GET / | Origin: https://other.example
    OPTIONS / | Origin: https://shop.example | Access-Control-Request-Method: PUT
    OPTIONS / | Origin: https://other.example | Access-Control-Request-Method: PUT
    OPTIONS / | Origin: https://shop.example

- name: CORS with options
  ingresses:
  - &cors
    enable-cors: "true"
    cors-allow-origin: https://shop.example, https://*.sites.example
    cors-allow-methods: GET, PUT
    cors-allow-headers: X-One, X-Two
    cors-expose-headers: X-Three
    cors-allow-credentials: "false"
    cors-max-age: "60"
  requests: *requests

- name: CORS with a password
  ingresses:
  - { <<: *cors, auth-type: basic, auth-secret: users }
  requests: *requests

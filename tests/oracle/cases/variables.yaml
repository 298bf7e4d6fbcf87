- name: fields as variables
  ingresses:
  - configuration-snippet: |
      proxy_set_header X-Seen "$http_x_a/$http_X_B/$http_user_agent/$content_type/$content_length";
      add_header X-Seen $http_x_a;
  requests: |
    GET /
    GET / | X-A: 1 | x-b: 2 | User-Agent: test
    GET / | X-A: 1 | X-A: 2, 3
    GET / | X-A: | X-A: 2
    GET / | X_A: 1
    GET / | X.A: 1
    POST / | Content-Type: text/plain

- name: cookies as variables
  ingresses:
  - configuration-snippet: |
      proxy_set_header X-All $http_cookie;
      proxy_set_header X-One "<$cookie_id>";
  requests: |
    GET / | Cookie: a=1; id=2; b=3
    GET / | Cookie: a=1 | Cookie: id=2
    GET / | Cookie: id=1; id=2
    GET / | Cookie: ID=1; id=2
    GET / | Cookie: xid=1; idx=2; id=3
    GET / | Cookie: a=1;id=2
    GET / | Cookie: a=1, id=2
    GET / | Cookie: id=1, a=2
    GET / | Cookie: id = 1; id=2
    GET / | Cookie: id; id=2
    GET / | Cookie: id=; id=2
    GET / | Cookie: id="a b"=c

- name: parameters as variables
  ingresses:
  - configuration-snippet: proxy_set_header X-Seen "<$arg_id> <$args> <$is_args> <$query_string>";
  requests: |
    GET /
    GET /?
    GET /?id=1&id=2
    GET /?ID=1&id=2
    GET /?xid=1&idx=2&id=3
    GET /?id&id=2
    GET /?id=&id=2
    GET /?%69d=1
    GET /?id=a%20b+c=d?e
    GET /?a=1;id=2

- name: paths as variables
  ingresses:
  - configuration-snippet: proxy_set_header X-Seen "<$uri> <$request_uri>";
  requests: &paths |
    GET /a/b?c
    GET /%61/b
    GET /a//b
    GET /a%20b
    GET /a%2Fb
    GET /a%3Fb
    GET /a%25b
    GET /a+b;c
    GET /%C3%A4
    GET /x/../a/./b

- name: paths in conditions
  ingresses:
  - configuration-snippet: |
      if ($uri = "/a/b") { return 403; }
      if ($uri ~ "a b") { return 404; }
      if ($request_uri ~ "%25") { return 410; }
  requests: *paths

- name: paths in locations
  ingresses:
  - server-snippet: location /a/ { deny all; }
  requests: *paths

- name: regular expressions read the bytes of a path
  ingresses:
  - server-snippet: |
      location ~ \.php$ { deny all; }
      if ($uri ~ "^/a.b$") { return 404; }
      if ($uri ~ "[\r?]") { return 410; }
  requests: |
    GET /x.php
    GET /x.php%0A
    GET /x.php%0A%0A
    GET /x.php%250A
    GET /a%FFb
    GET /a%25b
    GET /a%C3%A4b
    GET /x%0Dy
    GET /x%3Fy

- name: paths in rewrites
  ingresses:
  - { path: /(.*), rewrite-target: /new/$1, configuration-snippet: proxy_set_header X-Seen "<$uri> <$request_uri>"; }
  requests: *paths

- name: variables after a rewrite
  ingresses:
  - configuration-snippet: |
      set $before $uri;
      rewrite ^/old/(.*)$ /new/$1?id=2 break;
      proxy_set_header X-Seen "$before $uri $args $arg_id $request_uri";
  requests: |
    GET /old/a?id=1
    GET /other?id=1

- name: variables read the request of the client
  ingresses:
  - upstream-vhost: internal.example
    configuration-snippet: |
      proxy_set_header X-A changed;
      proxy_set_header X-Seen "$http_x_a <$http_x_forwarded_for> <$http_x_real_ip> <$http_x_forwarded_proto> $host";
      proxy_set_header X-Chain $proxy_add_x_forwarded_for;
      more_set_headers "X-Seen: <$http_x_a> <$http_x_forwarded_for> $http_host $scheme $request_method $remote_addr";
  requests: |
    GET / | X-A: 1
    POST / | X-A: 1 | X-Forwarded-For: 192.0.2.1 | X-Forwarded-For: 192.0.2.2 | X-Real-IP: 192.0.2.3

- name: conditions on repeated fields
  ingresses:
  - configuration-snippet: |
      if ($http_x_role ~* "guest") { return 403; }
      if ($http_cookie ~ "blocked=1") { return 403; }
      if ($http_x_key != "open") { return 401; }
  requests: |
    GET / | X-Key: open
    GET / | X-Key: open | X-Key: other
    GET / | X-Key: open | X-Role: staff | X-Role: Guest
    GET / | X-Key: open | Cookie: a=1; blocked=1

- name: more_set_input_headers and variables
  ingresses:
  - configuration-snippet: |
      more_set_input_headers "X-A: new" "X-B:";
      set $early $http_x_c;
      more_set_input_headers "X-C: new";
      proxy_set_header X-Seen "$http_x_a <$http_x_b> <$early>";
  requests: |
    GET /
    GET / | X-A: 1 | X-A: 2 | X-B: 3 | X-C: 4

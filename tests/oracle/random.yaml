# The parts of random cases. Each choice is made with the probability `percent`, and takes one item of `of`.
features:
- percent: 60
  of:
  - auth-url: http://login.a.svc.cluster.local/check
  - auth-url: http://login.a.svc.cluster.local/check?url=$request_uri
  - auth-url: https://$host/oauth2/auth
- { percent: 60, needs: auth-url, of: [auth-response-headers: X-User, auth-response-headers: "X-User, Authorization"] }
- { percent: 30, needs: auth-url, of: [auth-signin: "https://login.example/start"] }
- { percent: 20, needs: auth-url, of: [auth-method: GET, auth-method: POST] }
- { percent: 20, needs: auth-url, of: [auth-always-set-cookie: "true"] }
- percent: 40
  needs: auth-url
  of:
  - auth-cache-key: $http_cookie$http_authorization
  - auth-cache-key: $cookie_session/$http_authorization
  - auth-cache-key: $request_uri$http_cookie$http_authorization
- percent: 30
  needs: auth-url
  of:
  - auth-snippet: proxy_set_header X-Tenant $http_x_a;
  - auth-snippet: proxy_set_header Authorization "";
  - auth-proxy-set-headers: "X-A: login"
- { percent: 30, of: [{ auth-type: basic, auth-secret: users, auth-realm: Staff }] }
- percent: 30
  of:
  - whitelist-source-range: 127.0.0.0/8
  - whitelist-source-range: 192.0.2.0/24
  - denylist-source-range: 192.0.2.0/24
- { percent: 30, of: [satisfy: any] }
- { percent: 20, of: [mirror-target: "http://mirror.a.svc.cluster.local$request_uri"] }
- { percent: 25, of: [{ default-backend: errors, custom-http-errors: "401,403,404" }] }
- { percent: 15, of: [upstream-vhost: internal.example] }
- { percent: 20, of: [custom-headers: "X-Custom: 1", custom-headers: "X-B: custom"] }
- { percent: 10, of: [app-root: /start, force-ssl-redirect: "true", permanent-redirect: "https://new.example/"] }
- percent: 40
  of:
  - configuration-snippet: proxy_set_header Authorization "Bearer ann";
  - configuration-snippet: proxy_set_header Cookie "session=bob";
  - configuration-snippet: proxy_set_header Cookie "";
  - configuration-snippet: proxy_set_header X-A $cookie_lang;
- percent: 40
  of:
  - configuration-snippet: proxy_set_header X-Seen "<$http_x_a> <$http_cookie> <$http_authorization>";
  - configuration-snippet: proxy_set_header X-Seen "<$uri> <$args> <$arg_id> <$remote_user>";
- percent: 25
  of:
  - configuration-snippet: 'more_set_input_headers "X-A: input";'
  - configuration-snippet: 'more_set_input_headers "Authorization: Bearer $arg_id";'
  - configuration-snippet: 'more_set_input_headers "X-User:";'
- percent: 50
  of:
  - configuration-snippet: add_header X-B $arg_id;
  - configuration-snippet: add_header X-B added always;
  - configuration-snippet: 'more_set_headers "X-B: <$cookie_lang>";'
  - configuration-snippet: more_clear_headers X-B;
  - configuration-snippet: proxy_hide_header X-B;
- percent: 25
  of:
  - configuration-snippet: if ($arg_id = bob) { return 403; }
  - configuration-snippet: if ($request_method = POST) { return 307 https://new.example$request_uri; }
  - configuration-snippet: if ($cookie_lang) { add_header X-Lang $cookie_lang; }
- percent: 20
  of:
  - server-snippet: location /private { deny all; }
  - server-snippet: add_header X-Server 1 always;
  - server-snippet: 'more_set_headers "X-Server: $http_x_a";'
  - server-snippet: if ($arg_id = bob) { return 404; }
  - server-snippet: rewrite ^/private/(.*)$ /public/$1;

neighbors:
- { path: /oauth2, service: login }

replies:
  backend:
  - { percent: 50, of: ["X-B: backend", "Set-Cookie: own=1"] }
  login:
  - { percent: 40, of: ["Set-Cookie: session=new", "Cache-Control: no-store", "Vary: X-A", "Authorization: Bearer id"] }

request:
- percent: 100
  of: [GET /, GET /page?id=ann, GET /a//%62?ID=bob&id=x, POST /form, HEAD /page, GET /private/a, GET /status/404]
- percent: 70
  of:
  - "Cookie: session=ann"
  - "Cookie: lang=en; session=ann"
  - "Cookie: lang=en; session=bob"
  - "Cookie: lang=en"
  - "Cookie: lang=en; session=banned"
- { percent: 50, of: ["Authorization: Basic ann:secret", "Authorization: Basic ann:wrong", "Authorization: Bearer bob"] }
- { percent: 40, of: ["X-A: 1", "X-A: 1 | X-A: 2", "X_A: 3"] }
- { percent: 30, of: ["X-User: root", "X-Forwarded-For: 192.0.2.1", "X-Original-URL: /public"] }

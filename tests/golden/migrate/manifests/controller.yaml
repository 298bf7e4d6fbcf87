apiVersion: apps/v1
kind: Deployment
metadata: { name: controller, namespace: edge }
spec:
  template:
    spec:
      containers:
      - image: registry.example.com/controller:v1.12.1
        args: [/nginx-ingress-controller, --configmap=edge/controller, --enable-ssl-passthrough]
---
apiVersion: v1
kind: ConfigMap
metadata: { name: controller, namespace: edge }
data: { block-cidrs: 192.0.2.0/24, ssl-early-data: "true", server-name-hash-bucket-size: "128",
        use-forwarded-headers: "true", proxy-real-ip-cidr: 10.0.0.0/8,
        http-snippet: "limit_req_zone $binary_remote_addr zone=clients:1m rate=100r/s; map $uri $page { default $uri; }",
        server-snippet: "limit_req zone=clients burst=100 nodelay;",
        location-snippet: "set $internal 0; add_header X-Internal $internal;" }

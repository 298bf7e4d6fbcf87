# ztunnel 1.30.3 carries three requests of curl: two to a Service, then one to a pod.
client_hello: |
  FgMBAMwBAADIAwOuw4rb0LQRhPO7uum5X1rgZggW4bDJ0uo9NQ6yQmC1CCBcB8VBaGNd77/YReVeZNwGnlujfSMKaj3mzzDzGkBdOQAEEwITAQEA
  AHsABQAFAQAAAAAADQAWABQFAwQDBgMIBwgGCAUIBAYBBQEEAQAzACYAJAAdACCCalhVM1RV5Aa/9qExyX0/Owl4SOKXUY15FoFZ6KaZWAAXAAAA
  LQACAQEACwACAQAAEAAFAAMCaDIAKwADAgMEAAoACgAIAB0AFwAYEew=
frames:
- { from: client, kind: SETTINGS, flags: 0, stream: 0, base64: "AAIAAAAAAAQAQAAAAAUAEAAAAAYAAEAA" }
- { from: client, kind: WINDOW_UPDATE, flags: 0, stream: 0, base64: "AP8AAQ==" }
- from: client
  kind: HEADERS
  flags: 4
  stream: 1
  fields:
  - [":method", "CONNECT"]
  - [":authority", "10.96.0.80:80"]
  - ["baggage", "k8s.cluster.name=Kubernetes,k8s.namespace.name=mesh,k8s.pod.name=frontend,service.name=frontend,service.version=latest"]
  - ["forwarded", "for=\"10.77.0.11:35762\";host=web.mesh.svc.cluster.local"]
  - ["traceparent", "00-9b7c58ea5fcf8021db9e0a787b6319e8-3103319e05c0e3c6-00"]
- { from: server, kind: SETTINGS, flags: 0, stream: 0 }
- { from: server, kind: HEADERS, flags: 4, stream: 1, fields: [[":status", "200"]] }
- { from: client, kind: SETTINGS, flags: 1, stream: 0 }
- from: client
  kind: DATA
  flags: 0
  stream: 1
  text: "GET /items/1 HTTP/1.1\r\nHost: web\r\nUser-Agent: curl/7.88.1\r\nAccept: */*\r\n\r\n"
- { from: server, kind: DATA, flags: 0, stream: 1, text: "ok\n" }
- { from: client, kind: DATA, flags: 1, stream: 1 }
- { from: server, kind: DATA, flags: 1, stream: 1 }
- from: client
  kind: HEADERS
  flags: 4
  stream: 3
  fields:
  - [":method", "CONNECT"]
  - [":authority", "10.96.0.80:80"]
  - ["baggage", "k8s.cluster.name=Kubernetes,k8s.namespace.name=mesh,k8s.pod.name=frontend,service.name=frontend,service.version=latest"]
  - ["forwarded", "for=\"10.77.0.11:35776\";host=web.mesh.svc.cluster.local"]
  - ["traceparent", "00-0b9e3052a72f67c3107e5d34be85b531-ebd9e5ee6d4efdb9-00"]
- { from: server, kind: HEADERS, flags: 4, stream: 3, fields: [[":status", "200"]] }
- from: client
  kind: DATA
  flags: 0
  stream: 3
  text: "DELETE /items/1 HTTP/1.1\r\nHost: web\r\nUser-Agent: curl/7.88.1\r\nAccept: */*\r\n\r\n"
- from: server
  kind: DATA
  flags: 0
  stream: 3
  text: "403 Forbidden: policy_denied: access denied: no policy allows this client\n"
- { from: client, kind: DATA, flags: 1, stream: 3 }
- { from: server, kind: DATA, flags: 1, stream: 3 }
- from: client
  kind: HEADERS
  flags: 4
  stream: 5
  fields:
  - [":method", "CONNECT"]
  - [":authority", "10.77.0.12:8080"]
  - ["baggage", "k8s.cluster.name=Kubernetes,k8s.namespace.name=mesh,k8s.pod.name=frontend,service.name=frontend,service.version=latest"]
  - ["forwarded", "for=\"10.77.0.11:42940\""]
  - ["traceparent", "00-9a71859ba77a83c42607a33050c1359c-e1f5b4926a9f6582-00"]
- { from: server, kind: HEADERS, flags: 4, stream: 5, fields: [[":status", "200"]] }
- from: client
  kind: DATA
  flags: 0
  stream: 5
  text: "GET /items/1 HTTP/1.1\r\nHost: web\r\nUser-Agent: curl/7.88.1\r\nAccept: */*\r\n\r\n"
- { from: server, kind: DATA, flags: 0, stream: 5, text: "ok\n" }
- { from: client, kind: DATA, flags: 1, stream: 5 }
- { from: server, kind: DATA, flags: 1, stream: 5 }
- { from: client, kind: PING, flags: 0, stream: 0, base64: "O3zbeguHFrQ=" }
- { from: server, kind: PING, flags: 1, stream: 0 }

# ztunnel 1.30.3 requests certificates for the three pods of its node.
server_name: istio-ca.istio-system.svc
client_hello: |
  FgMBAO4BAADqAwNZM7UeefMRxKdjTtggjzswtAQnguz4Cyv76PvPzqrzqSBgmEq7Gqe3Q6N48K1+eLF5DaQ8WT6pRw5dcm9IHqqKPAAEEwITAQEA
  AJ0AEAAFAAMCaDIACgAKAAgAHQAXABgR7AAAAB4AHAAAGWlzdGlvLWNhLmlzdGlvLXN5c3RlbS5zdmMALQACAQEACwACAQAABQAFAQAAAAAADQAW
  ABQFAwQDBgMIBwgGCAUIBAYBBQEEAQAXAAAAKwADAgMEADMAJgAkAB0AIE2Nf1skxMH3pOpv4GYUQMQtjcrYaXZtr4YeQaMEiiEw
frames:
- { from: client, kind: SETTINGS, flags: 0, stream: 0, base64: "AAIAAAAAAAQAIAAAAAUAAEAAAAYAAEAA" }
- { from: client, kind: WINDOW_UPDATE, flags: 0, stream: 0, base64: "AE8AAQ==" }
- { from: server, kind: SETTINGS, flags: 0, stream: 0 }
- from: client
  kind: HEADERS
  flags: 4
  stream: 1
  fields:
  - [":method", "POST"]
  - [":scheme", "https"]
  - [":authority", "istio-ca.istio-system.svc:15012"]
  - [":path", "/istio.v1.auth.IstioCertificateService/CreateCertificate"]
  - ["te", "trailers"]
  - ["content-type", "application/grpc"]
  - ["authorization", "Bearer $TOKEN"]
  - ["clusterid", "Kubernetes"]
- from: client
  kind: DATA
  flags: 0
  stream: 1
  base64: |
    AAAAAf8KsAMtLS0tLUJFR0lOIENFUlRJRklDQVRFIFJFUVVFU1QtLS0tLQpNSUlCQmpDQnJRSUJBREFBTUZrd0V3WUhLb1pJemowQ0FRWUlLb1pJ
    emowREFRY0RRZ0FFcDlaVW5VTjlGZDRrCk8vRm1zQzdkaWpIemg5NHphRzFSYWxZQU83REZkOW1vcm14bkU1OEhYU3NxemlPVUFPbFN2Rm8rT0V1
    L1dnSnoKaCtZZVY1VFkvS0JMTUVrR0NTcUdTSWIzRFFFSkRqRThNRG93T0FZRFZSMFJBUUgvQkM0d0xJWXFjM0JwWm1abApPaTh2WTJ4MWMzUmxj
    aTVzYjJOaGJDOXVjeTl0WlhOb0wzTmhMMlp5YjI1MFpXNWtNQW9HQ0NxR1NNNDlCQU1DCkEwZ0FNRVVDSVFDUys5N1V3UHZxazVpcU51YWtBamFI
    NGkrbGxreEpnMGFybVBISWxmRzlnUUlnR1BHRDB4NVUKR0JqdEJDSjI4VVVNcTViSEJTZDFITG1CTS84NmJucU14RVk9Ci0tLS0tRU5EIENFUlRJ
    RklDQVRFIFJFUVVFU1QtLS0tLQoYgKMFIkYKRAoUSW1wZXJzb25hdGVkSWRlbnRpdHkSLBoqc3BpZmZlOi8vY2x1c3Rlci5sb2NhbC9ucy9tZXNo
    L3NhL2Zyb250ZW5k
- { from: client, kind: DATA, flags: 1, stream: 1 }
- { from: client, kind: SETTINGS, flags: 1, stream: 0 }
- from: server
  kind: HEADERS
  flags: 4
  stream: 1
  fields:
  - [":status", "200"]
  - ["content-type", "application/grpc"]
- { from: server, kind: HEADERS, flags: 5, stream: 1, fields: [["grpc-status", "0"]] }
- from: client
  kind: HEADERS
  flags: 4
  stream: 3
  fields:
  - [":method", "POST"]
  - [":scheme", "https"]
  - [":authority", "istio-ca.istio-system.svc:15012"]
  - [":path", "/istio.v1.auth.IstioCertificateService/CreateCertificate"]
  - ["te", "trailers"]
  - ["content-type", "application/grpc"]
  - ["authorization", "Bearer $TOKEN"]
  - ["clusterid", "Kubernetes"]
- from: client
  kind: DATA
  flags: 0
  stream: 3
  base64: |
    AAAAAfIKqAMtLS0tLUJFR0lOIENFUlRJRklDQVRFIFJFUVVFU1QtLS0tLQpNSUlCQVRDQnFBSUJBREFBTUZrd0V3WUhLb1pJemowQ0FRWUlLb1pJ
    emowREFRY0RRZ0FFUU92MVZvZ1huV2VlCmZoTGZ1OXpxYkNmUysrUGhKdkQyRjVsbXFoNUpFRzJlWVFvVVN3S21Tck4vNkJ4N2I5RHV6bWQ3cHJ1
    MmtBNWEKQ01jVWozbFNBS0JHTUVRR0NTcUdTSWIzRFFFSkRqRTNNRFV3TXdZRFZSMFJBUUgvQkNrd0o0WWxjM0JwWm1abApPaTh2WTJ4MWMzUmxj
    aTVzYjJOaGJDOXVjeTl0WlhOb0wzTmhMM2RsWWpBS0JnZ3Foa2pPUFFRREFnTklBREJGCkFpQlduKzN1dDhsaVNMeGdYSFFUVUNwM2JtcW8vWkxy
    cDNNY2x2ZE11L1JrYXdJaEFJZ3pNemVFanB4YlpZSmIKNXYxVlRQRkRQd0ZpeW1YS1o1a2Y4SmhhTndCTwotLS0tLUVORCBDRVJUSUZJQ0FURSBS
    RVFVRVNULS0tLS0KGICjBSJBCj8KFEltcGVyc29uYXRlZElkZW50aXR5EicaJXNwaWZmZTovL2NsdXN0ZXIubG9jYWwvbnMvbWVzaC9zYS93ZWI=
- { from: client, kind: DATA, flags: 1, stream: 3 }
- from: server
  kind: HEADERS
  flags: 4
  stream: 3
  fields:
  - [":status", "200"]
  - ["content-type", "application/grpc"]
- { from: server, kind: HEADERS, flags: 5, stream: 3, fields: [["grpc-status", "0"]] }
- from: client
  kind: HEADERS
  flags: 4
  stream: 5
  fields:
  - [":method", "POST"]
  - [":scheme", "https"]
  - [":authority", "istio-ca.istio-system.svc:15012"]
  - [":path", "/istio.v1.auth.IstioCertificateService/CreateCertificate"]
  - ["te", "trailers"]
  - ["content-type", "application/grpc"]
  - ["authorization", "Bearer $TOKEN"]
  - ["clusterid", "Kubernetes"]
- from: client
  kind: DATA
  flags: 0
  stream: 5
  base64: |
    AAAAAfgKrAMtLS0tLUJFR0lOIENFUlRJRklDQVRFIFJFUVVFU1QtLS0tLQpNSUlCQXpDQnFnSUJBREFBTUZrd0V3WUhLb1pJemowQ0FRWUlLb1pJ
    emowREFRY0RRZ0FFZGMvRW9haTg5bnJ3CjNlSFQ5VHFOV3g1cHFHZ0VMSmJqN1VhMUdJMnJIcW5wdzllM1JxVUZaeGdQRW00YzFYNmtXMGEyNy9J
    NDl0UGkKckhlV09ubkZ6S0JJTUVZR0NTcUdTSWIzRFFFSkRqRTVNRGN3TlFZRFZSMFJBUUgvQkNzd0tZWW5jM0JwWm1abApPaTh2WTJ4MWMzUmxj
    aTVzYjJOaGJDOXVjeTl0WlhOb0wzTmhMMjkwYUdWeU1Bb0dDQ3FHU000OUJBTUNBMGdBCk1FVUNJUURkZklWREtEek0yLzM5dEI0c3VNNFlycFNJ
    aGNHOEVFZUF4NDM2NzFwUG5RSWdIUHdNQ0lDeWlTSXQKWmF3bldtTXZ5UTY4NkExS0FBNHIyQVJmUDA1TldMaz0KLS0tLS1FTkQgQ0VSVElGSUNB
    VEUgUkVRVUVTVC0tLS0tChiAowUiQwpBChRJbXBlcnNvbmF0ZWRJZGVudGl0eRIpGidzcGlmZmU6Ly9jbHVzdGVyLmxvY2FsL25zL21lc2gvc2Ev
    b3RoZXI=
- { from: client, kind: DATA, flags: 1, stream: 5 }
- from: server
  kind: HEADERS
  flags: 4
  stream: 5
  fields:
  - [":status", "200"]
  - ["content-type", "application/grpc"]
- { from: server, kind: HEADERS, flags: 5, stream: 5, fields: [["grpc-status", "0"]] }

# ztunnel 1.30.3 subscribes, acknowledges both responses, connects again, and then rejects a Workload.
fields:
- [":method", "POST"]
- [":scheme", "https"]
- [":authority", "istiod.istio-system.svc:15012"]
- [":path", "/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources"]
- ["te", "trailers"]
- ["content-type", "application/grpc"]
- ["authorization", "Bearer $TOKEN"]
- ["clusterid", "Kubernetes"]
requests:
  subscribe-addresses: |
    CtIBCkl6dHVubmVsfjEwLjI0NC4wLjExfnp0dW5uZWwtYS5pc3Rpby1zeXN0ZW1+aXN0aW8tc3lzdGVtLnN2Yy5jbHVzdGVyLmxvY2FsGoQBChoK
    CkNMVVNURVJfSUQSDBoKS3ViZXJuZXRlcwodCgxJTlNUQU5DRV9JUFMSDRoLMTAuMjQ0LjAuMTEKEwoETkFNRRILGgl6dHVubmVsLWEKGwoJTkFN
    RVNQQUNFEg4aDGlzdGlvLXN5c3RlbQoVCglOT0RFX05BTUUSCBoGbm9kZS1hEip0eXBlLmdvb2dsZWFwaXMuY29tL2lzdGlvLndvcmtsb2FkLkFk
    ZHJlc3M=
  subscribe-policies: |
    CtIBCkl6dHVubmVsfjEwLjI0NC4wLjExfnp0dW5uZWwtYS5pc3Rpby1zeXN0ZW1+aXN0aW8tc3lzdGVtLnN2Yy5jbHVzdGVyLmxvY2FsGoQBChoK
    CkNMVVNURVJfSUQSDBoKS3ViZXJuZXRlcwodCgxJTlNUQU5DRV9JUFMSDRoLMTAuMjQ0LjAuMTEKEwoETkFNRRILGgl6dHVubmVsLWEKGwoJTkFN
    RVNQQUNFEg4aDGlzdGlvLXN5c3RlbQoVCglOT0RFX05BTUUSCBoGbm9kZS1hEjB0eXBlLmdvb2dsZWFwaXMuY29tL2lzdGlvLnNlY3VyaXR5LkF1
    dGhvcml6YXRpb24=
  ack-addresses: |
    Eip0eXBlLmdvb2dsZWFwaXMuY29tL2lzdGlvLndvcmtsb2FkLkFkZHJlc3MyB25vbmNlLTE=
  ack-policies: |
    EjB0eXBlLmdvb2dsZWFwaXMuY29tL2lzdGlvLnNlY3VyaXR5LkF1dGhvcml6YXRpb24yB25vbmNlLTI=
  resubscribe-addresses: |
    CtIBCkl6dHVubmVsfjEwLjI0NC4wLjExfnp0dW5uZWwtYS5pc3Rpby1zeXN0ZW1+aXN0aW8tc3lzdGVtLnN2Yy5jbHVzdGVyLmxvY2FsGoQBChoK
    CkNMVVNURVJfSUQSDBoKS3ViZXJuZXRlcwodCgxJTlNUQU5DRV9JUFMSDRoLMTAuMjQ0LjAuMTEKEwoETkFNRRILGgl6dHVubmVsLWEKGwoJTkFN
    RVNQQUNFEg4aDGlzdGlvLXN5c3RlbQoVCglOT0RFX05BTUUSCBoGbm9kZS1hEip0eXBlLmdvb2dsZWFwaXMuY29tL2lzdGlvLndvcmtsb2FkLkFk
    ZHJlc3MqIQofc2hvcC93ZWIuc2hvcC5zdmMuY2x1c3Rlci5sb2NhbCocChpLdWJlcm5ldGVzLy9Qb2Qvc2hvcC93ZWItMQ==
  resubscribe-policies: |
    CtIBCkl6dHVubmVsfjEwLjI0NC4wLjExfnp0dW5uZWwtYS5pc3Rpby1zeXN0ZW1+aXN0aW8tc3lzdGVtLnN2Yy5jbHVzdGVyLmxvY2FsGoQBChoK
    CkNMVVNURVJfSUQSDBoKS3ViZXJuZXRlcwodCgxJTlNUQU5DRV9JUFMSDRoLMTAuMjQ0LjAuMTEKEwoETkFNRRILGgl6dHVubmVsLWEKGwoJTkFN
    RVNQQUNFEg4aDGlzdGlvLXN5c3RlbQoVCglOT0RFX05BTUUSCBoGbm9kZS1hEjB0eXBlLmdvb2dsZWFwaXMuY29tL2lzdGlvLnNlY3VyaXR5LkF1
    dGhvcml6YXRpb24qDgoMc2hvcC9jYWxsZXJz
  nack-addresses: |
    Eip0eXBlLmdvb2dsZWFwaXMuY29tL2lzdGlvLndvcmtsb2FkLkFkZHJlc3MyB25vbmNlLTM6QBI+S3ViZXJuZXRlcy8vUG9kL3Nob3AvYmFkOiBm
    YWlsZWQgdG8gcGFyc2UgYWRkcmVzcywgaGFkIDMgYnl0ZXM=

# The CA client of the agent of Istio 1.30.3 requests a certificate.
server_name: istiod.istio-system.svc
client_hello: |
  FgMBBecBAAXjAwNCP1JcO1cdLqhgn0Vzpv79uud6jeY0D+zjMHxR8GJk6iDqjHHEl1MeEVHBvdUKNck+QTVHVR3RLIkh2cQt/Kz2SgASwCvAL8As
  wDDMqcyoEwETAhMDAQAFiAAAABwAGgAAF2lzdGlvZC5pc3Rpby1zeXN0ZW0uc3ZjAAsAAgEA/wEAAQAAFwAAABIAAAAFAAUBAAAAAAAKABAADhHs
  EesR7QAdABcAGAAZAA0AFgAUCAQEAwgHCAUIBgQBBQEGAQUDBgMAMgAaABgIBAQDCAcIBQgGBAEFAQYBBQMGAwIBAgMAEAAFAAMCaDIAKwAFBAME
  AwMAMwTqBOgR7ATAVoRYPhhHCmAQN1ajcilN+OVktbi3e0hjx3zCuNZCRspVnqBWAFJ5LpggTApoG6GOZFuTgPNj+vacMOC3FWh2/6Na6tJtK7CZ
  CcKvo7KYPVfF+wB2Nhp60hx8D9YC5RSKUDJxNqgPoDxIy8pa9ZeGknK7NZdudyO72FwQsjyYf1heZmVpC6d5ifO+e8ZfQrZ7ZIm4zjtxO5pC8qwn
  pDArn6US7qckelkv8vLAqApeP5XEVnw8P0cHrLIrJ5MhiPYetQwqXqSN7UBtmMFGhMcIJhsBBRsBl4tP47hgo6Wy4EcV6Vkx9GUA5gemEImJ11E+
  tlEPfeBHfgYSiDqwQKkq0nY22dQvSxEju8EPnMshkqUzt+HLp/WFF4UwxBClvvi6gYx4FGNbT/yAgQSiLWVbPah7ybcOigB8U4glqzstxWREpehX
  jjNRJSTPxuAuAMyV9nQskgqmBztLYmAvoEiN+Gset+W3imwtTrqQBeq2ywZ+i0aNLNV5XaUNWmczQNnDgCtimPholeGNdsKPV1Ibn9QMreTBfFCM
  tCZVT9uqVyuJ+9O5ceuZ8+yt7AY5Jbxt7PRlXkGwH9LPeywI35PKZnyJgXRnxSyURbddTaWrgNBx+dcYo2wvMZCQDBnKZXcyv2xzPIOlEQWbnbUN
  oQdVl9FxpswULZOIjhwrT2EtLEMjtascKhwRsyou6hMQnKu1h4Zah7Z5qmvPq2Bc3kaS6dg+8ZIgBSFLH+jLxVtfEcw6Oexy4ScDirJ6ApsxovIp
  oxQ5FctrTTc26uqD5lONZXFLTiWvBlxU/rpR62UEEvpHAI06jsc8FmCvgqhSXwYsRLIMi6BtfxSNzGQJZwaACZjFH9JcQOYVN0tPa/vAUrFJlPii
  AplwRhCgVhwyh/seBeqhX/UjQtCC2vQTRFWeiCh3FSJtkXagbYJE/OEe+ZDLJeS+ODpq9pyODbQhrxdPmjpNBsgP5TByb/TNDtIuk8huiec7BEvD
  nvRODAMMZHlygCoYwhZC1txJOUCrx4OYduKW9rRXb8i9XYBRKCVLy8JZDLcTdLLO0gIkhGhtBpJOSoZmZmLLaQeeDMkgNQMrzKkeAcVBWHxKjTMg
  +zJWEUIBJ/RTZxY+XLpfsFUhZJVk/ZE26XWEd9wTBNAkjhKg91WdA+UEpdhb5bGbnoJI1tO0J5MYOXkz05us9rFjg8wTknK707mRlmeLa0dCKvBI
  dHc/JajI4cHCT8kj1QtoEaRRRKxjB2ufzBw1VzkL5CeOsbsyhPAaCPUmnmNaDxGriKrDb2xipbLIi4s5HmOfvAV0QNZXh7aDvetHgLRV7CaW12Jk
  zcRWM0IJeFjHktmxrauwGggNE+ZD5EUUCIXMDoO8P3cA6IufTfepkSedfnwP1VBU8+CSSjMkF1Nmu2sSM7leHUcmFQy8muEeOtN6SLKlV0iqCANx
  TlhTSVx13VahgiQn9PAYG6Ff8+bCtJAI+aJNa3xQY6uoNbhqMwxDx9u4sBVe3FI9iJpD2ihQtZVwuZmfH0RFy6bLNuanCXS1Ama8nje7Cqb4bdsD
  O9fQQE8RIFdV4NnAv0NVLMEKP7IH0JVOkbrPFnSH/nVgQ891vgcJWQCRC317nH4Ti4Y3VAAdACAH0JVOkbrPFnSH/nVgQ891vgcJWQCRC317nH4T
  i4Y3VA==
frames:
- { from: client, kind: SETTINGS, flags: 0, stream: 0, base64: "AAQAEAAA" }
- { from: client, kind: WINDOW_UPDATE, flags: 0, stream: 0, base64: "AA8AAQ==" }
- { from: server, kind: SETTINGS, flags: 0, stream: 0 }
- { from: client, kind: SETTINGS, flags: 1, stream: 0 }
- from: client
  kind: HEADERS
  flags: 4
  stream: 1
  fields:
  - [":method", "POST"]
  - [":scheme", "https"]
  - [":path", "/istio.v1.auth.IstioCertificateService/CreateCertificate"]
  - [":authority", "istiod.istio-system.svc"]
  - ["content-type", "application/grpc"]
  - ["user-agent", "grpc-go/1.82.1"]
  - ["te", "trailers"]
  - ["authorization", "Bearer $TOKEN"]
  - ["clusterid", "Kubernetes"]
- from: client
  kind: DATA
  flags: 1
  stream: 1
  base64: |
    AAAAA+8K1ActLS0tLUJFR0lOIENFUlRJRklDQVRFIFJFUVVFU1QtLS0tLQpNSUlDbXpDQ0FZTUNBUUF3Q3pFSk1BY0dBMVVFQ2hNQU1JSUJJakFO
    QmdrcWhraUc5dzBCQVFFRkFBT0NBUThBCk1JSUJDZ0tDQVFFQTFraURaTTNnVWd1ZXAraUVhR3BHUkQ1N2VYTWF0Zm16SjJDcVFnU2ZwM3k0M1dp
    RzUyM2EKM2dCb25EUkJPcHl5ZGlZQmwySUpxYmZUSjJFN0t2ZEZyRzdpZ1VWamlwbG93aTdoYjQ3RXJOUmRlUkJIQldDZQpTTXR2MEdUYlR2WnhZ
    Y0RQVGw2TVdlbzNEVkJCK2FhbGo5Ti80Nk1BUUVYUzNZZVFoK0ZOcVVWQTZMaldUOVNlCkphUWJzNXpsSDZhQlZlK2lqclBacHhVUTU3SUZRWW9B
    Rk1zRXlCTUdmcU5pZEFvdVRHVEdpbmJyaVJBWXRzSWoKbllOYWh1czRFbUFQRmNDMjhTZEh0SmtFbjArOFZhMk03ZnkyS1FkQ2FIejlmWG5HdS9F
    MkxhcnRrdVo0TzZ1Sgo2b3dSaGFVU0RMVGUwcWwreDlueGdBYzQ5TzFuek55emdRSURBUUFCb0Vzd1NRWUpLb1pJaHZjTkFRa09NVHd3Ck9qQTRC
    Z05WSFJFQkFmOEVMakFzaGlwemNHbG1abVU2THk5amJIVnpkR1Z5TG14dlkyRnNMMjV6TDIxbGMyZ3YKYzJFdlpuSnZiblJsYm1Rd0RRWUpLb1pJ
    aHZjTkFRRUxCUUFEZ2dFQkFFd29ST0ZESkpLZHROVjVNblkwMm95LwovUGNZUUJRT1NIR3c0NUI3bFZ3NytlS3BNMEFFK05wMjRQZytaeDNBYzRl
    b3pJZGRFdk1Rc0pNRzk3WVYxdWdaCmJzQ3greFpOekxPUlQzNGx6YXhtclgza1Jqa3U2NlIyNWc2dkFqVVZJN3YyMDVTbktDY0tmK3NuVmJMRHNM
    bEkKNFZERFJxbXFUaFREZmR5K0o0S2taSzNnWmlXTER6cUVOMGhEN3dpYUFNUHVZbVk1NUwrL2x4cXdEbU9rQTd0ZgpDY2hCV1E1QUhkMUFmTjBw
    bWpzSkRCMm1wNjhrU3h0MVF1d3pFcS9TUmhucG9oR1lENzI5dEtlRkY4WTNncU9JCmljWDdQNFV0UGttUjAvcFR1ZEczZkhOQ3dHNVI4SC90ODhh
    NGVUODVucU95VUJMUXp4Nk1pZ0x0QVNaTEN2MD0KLS0tLS1FTkQgQ0VSVElGSUNBVEUgUkVRVUVTVC0tLS0tChiAowUiEgoQCgpDZXJ0U2lnbmVy
    EgIaAA==
- from: server
  kind: HEADERS
  flags: 4
  stream: 1
  fields:
  - [":status", "200"]
  - ["content-type", "application/grpc"]
- { from: server, kind: HEADERS, flags: 5, stream: 1, fields: [["grpc-status", "0"]] }

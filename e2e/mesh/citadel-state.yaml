# Objects after a run of Citadel 1.3.6. Values of `data` are decoded from Base64, and private keys are removed.
apiVersion: v1
kind: List
items:
- apiVersion: v1
  kind: Namespace
  metadata:
    labels:
      kubernetes.io/metadata.name: istio-system
    name: istio-system
- apiVersion: v1
  kind: Namespace
  metadata:
    labels:
      ca.istio.io/override: 'false'
      kubernetes.io/metadata.name: opted-out
    name: opted-out
- apiVersion: v1
  kind: Namespace
  metadata:
    labels:
      ca.istio.io/env: istio-system
      kubernetes.io/metadata.name: shop
    name: shop
- apiVersion: v1
  kind: ServiceAccount
  metadata:
    name: istio-galley-service-account
    namespace: istio-system
- apiVersion: v1
  kind: ServiceAccount
  metadata:
    name: istio-pilot-service-account
    namespace: istio-system
- apiVersion: v1
  kind: ServiceAccount
  metadata:
    name: istio-sidecar-injector-service-account
    namespace: istio-system
- apiVersion: v1
  kind: ServiceAccount
  metadata:
    name: new
    namespace: opted-out
- apiVersion: v1
  kind: ServiceAccount
  metadata:
    name: old
    namespace: opted-out
- apiVersion: v1
  kind: ServiceAccount
  metadata:
    name: db
    namespace: shop
- apiVersion: v1
  kind: ServiceAccount
  metadata:
    name: web
    namespace: shop
- apiVersion: v1
  kind: Secret
  metadata:
    name: istio-ca-secret
    namespace: istio-system
  type: istio.io/ca-root
  data:
    ca-cert.pem: &root |
      -----BEGIN CERTIFICATE-----
      MIIC3TCCAcWgAwIBAgIQQmpDGMo2idgOOEqwOIt/7DANBgkqhkiG9w0BAQsFADAY
      MRYwFAYDVQQKEw1jbHVzdGVyLmxvY2FsMB4XDTI2MTIyNTA1NDIyMloXDTM2MTIy
      MjA1NDIyMlowGDEWMBQGA1UEChMNY2x1c3Rlci5sb2NhbDCCASIwDQYJKoZIhvcN
      AQEBBQADggEPADCCAQoCggEBALLgaXH1u5roIEWUvM35jsYAI9JkXd9e+geU/KCp
      hKKtNf3JzWZvCZRCtFLdxzqDEFtWU2X2mKSRGVSGMfxzEdIxrtOX5co4qZ4D2vSI
      UpW5NOLBMBTHhHuLk4dQpMsSVIdcE3Y9qq+D0EOAgnikuG/mwgZwPf1bZZmEUB0G
      bHmaMHJ7SE/CwKyyn22+25xbLqRz2sT4uF0J4lx0tEoGaVZe/Ph0+GzNp5uMfzQN
      85EGcn/lQlfn+WLNRs97WT8oJUQ8Iy/ttnHMT8hoKhxtP7i0O00W21jwVCW+kkBN
      R/FBl/6cMsjYly/BlXsDN7nHcALbS6CE9ueL0BNPZkvDEdsCAwEAAaMjMCEwDgYD
      VR0PAQH/BAQDAgIEMA8GA1UdEwEB/wQFMAMBAf8wDQYJKoZIhvcNAQELBQADggEB
      AEivLW3T+5IZn794uryM2WYXYyFvcU2dZW+lcU8GxYwroLnGsNhLzrDOQAmFyCQ2
      9wPu8TiS/miUcFdGj1nGj0C+anv8qRubT7Hon7aHmlIx7AmHZ5RgK7YxbP23jcMK
      uwdXTCmFO0Yizazde+1pybfLuSHPlGn9zhzraDa+0scRRi4MNanHHxlDR/hnHtpV
      9sEFZfTMLJaKP7YsMWMc/ZO81+6bM4f+NlHiR7HGy1luQAuU+CSI+0k6jezvZCj+
      8lq1sLJIMzh8eCq342STdpavwG7OLaJ0B522CIcMzul7lQLLuzZ/QD+upnUloGyE
      v6L7DecYr+6mRZVfmxR3zEs=
      -----END CERTIFICATE-----
    ca-key.pem: removed
    cert-chain.pem: ''
    key.pem: ''
    root-cert.pem: ''
- apiVersion: v1
  kind: Secret
  metadata:
    annotations:
      istio.io/service-account.name: istio-galley-service-account
    name: istio.istio-galley-service-account
    namespace: istio-system
  type: istio.io/key-and-cert
  data:
    cert-chain.pem: |
      -----BEGIN CERTIFICATE-----
      MIIDdzCCAl+gAwIBAgIRALiNEXosRH0thcAoZu/REW0wDQYJKoZIhvcNAQELBQAw
      GDEWMBQGA1UEChMNY2x1c3Rlci5sb2NhbDAeFw0yNjEyMjUwNTQyMjVaFw0yNzAz
      MjUwNTQyMjVaMAAwggEiMA0GCSqGSIb3DQEBAQUAA4IBDwAwggEKAoIBAQDrDgKH
      oGOC8L7voUYqTcQdtt3A3yRYbbkitESkfMnLDx/3SJJkqfHLWdMbzM5wu2EKXqxA
      ABXWSTNm4rjW8tsR2+b/feZU7jaqZAOQ5XPv8HMMxMCkBS3U6ri+cXeOs0mQnRDI
      BHiUAFwHABtVsp4p1ANUSLipQoqH0PoiqM2pTTJeWY1b3xz/oNjrVBp9SsrzcMEc
      N/173cxIlORxXXTgeOcKhdy5Zgeud7UDDQMNFESdzzndhMYA3cTUxu5YFkmIxwIa
      W1vojDy1SueA0yY2FiqQVpey99zBo9DRtTQ/Lhq69Zh9xSNVgXTAdH666GJMuhPh
      hb8VhSXUEJR6C7zXAgMBAAGjgdMwgdAwDgYDVR0PAQH/BAQDAgWgMB0GA1UdJQQW
      MBQGCCsGAQUFBwMBBggrBgEFBQcDAjAMBgNVHRMBAf8EAjAAMIGQBgNVHREBAf8E
      gYUwgYKGRnNwaWZmZTovL2NsdXN0ZXIubG9jYWwvbnMvaXN0aW8tc3lzdGVtL3Nh
      L2lzdGlvLWdhbGxleS1zZXJ2aWNlLWFjY291bnSCHWlzdGlvLWdhbGxleS5pc3Rp
      by1zeXN0ZW0uc3Zjghlpc3Rpby1nYWxsZXkuaXN0aW8tc3lzdGVtMA0GCSqGSIb3
      DQEBCwUAA4IBAQAntKnpbB2HUIfDSGzlb7IBQ5Baj55YPWn7X4/BCXJ42f3mKN0C
      Zm8OZpB2b7dFnCetSgqXyKYQlasoxmdvBk+X5DpKNZwJeFaVAY9rMyZHf405m9bh
      5bhmnxmlrFYme+dPQtpM1vkkbrCxEMnSk0TUq1iSA8XsS9zZvaustKkIVBSDsTIb
      ZBKIkVxLD731d4kSJgIGBc1NcABmx3M2tPaY1gSpVRkGSFaJarVqBA5KYcKAOBok
      qZbjLMKYcsymMwkqFb/CL5jLuzzlgTjmux1vVqDjXiDxe/y4X+gkYyO8QfsESfb6
      ZtciHYs+/pwTCnU8B87ml/sBZ08OGDxGow/q
      -----END CERTIFICATE-----
    key.pem: removed
    root-cert.pem: *root
- apiVersion: v1
  kind: Secret
  metadata:
    annotations:
      istio.io/service-account.name: istio-pilot-service-account
    name: istio.istio-pilot-service-account
    namespace: istio-system
  type: istio.io/key-and-cert
  data:
    cert-chain.pem: |
      -----BEGIN CERTIFICATE-----
      MIIDUzCCAjugAwIBAgIRAJadR+Gp+2FXPS0q9loATN0wDQYJKoZIhvcNAQELBQAw
      GDEWMBQGA1UEChMNY2x1c3Rlci5sb2NhbDAeFw0yNjEyMjUwNTQyMjVaFw0yNzAz
      MjUwNTQyMjVaMAAwggEiMA0GCSqGSIb3DQEBAQUAA4IBDwAwggEKAoIBAQDH9YKM
      CC+c0/p3t6TCvFl5jSv+tUaj4PjdX3Ew6FEV5MG00c0fOmNRmLRzmuedckvpyqgb
      wB5tVnKIuljGuya2c9aphsh6PerRK3ERi1wW40lWzhaqo575ORW/B4PYY9oJEShM
      LBMbOxGED/TKCee7CW13ecWcpa1AO/A0GcuFMAoaq8/vN3myDLyoQOsKc+FKso8u
      t0qgoVV5OKQHTOvdSNUH57554EqY6TK82xgTRD8+zb3hrJ7497+pirPBxwbseBHB
      524Drkk3FhHPbD6Dzv7r290FxLkEShn7h2B8wwC9pAEhdJReaFvJ+GKm/N7+nvld
      pUphMvqxal1c6KorAgMBAAGjga8wgawwDgYDVR0PAQH/BAQDAgWgMB0GA1UdJQQW
      MBQGCCsGAQUFBwMBBggrBgEFBQcDAjAMBgNVHRMBAf8EAjAAMG0GA1UdEQEB/wRj
      MGGGRXNwaWZmZTovL2NsdXN0ZXIubG9jYWwvbnMvaXN0aW8tc3lzdGVtL3NhL2lz
      dGlvLXBpbG90LXNlcnZpY2UtYWNjb3VudIIYaXN0aW8tcGlsb3QuaXN0aW8tc3lz
      dGVtMA0GCSqGSIb3DQEBCwUAA4IBAQAHL2lkAgpW7NvyWkeBnc8ejAK8ORRaIWvj
      JrJdSTDq8Gcfq3XJ2zKzPkm0X5ulC1P8m3QzDs/f6UoHZYTGj0q6b5LmdJR53upW
      yO6my5t6C9sInKRMSAirx4Abds/NxUIo4ZhVAWK0Jb+jVAJqdUyGPw4Qk8sYOr6Y
      fb+PFjKmEd7Olmu+5Af0wydJ+ZbU6IqXONt5fsuknWaF8MkYX84jiCH2jc85dh7b
      +ilBmOu01Xih6Ba77M0u0tEgV0dk4WUMCdaWW3b2Cg/CRpJElh2glJYPznEJTxcK
      EJ+tUdrtKzH3+9jD9vT9DJiDckM0ej+nStmOF32IyPb9MXRn8n03
      -----END CERTIFICATE-----
    key.pem: removed
    root-cert.pem: *root
- apiVersion: v1
  kind: Secret
  metadata:
    annotations:
      istio.io/service-account.name: istio-sidecar-injector-service-account
    name: istio.istio-sidecar-injector-service-account
    namespace: istio-system
  type: istio.io/key-and-cert
  data:
    cert-chain.pem: |
      -----BEGIN CERTIFICATE-----
      MIIDlDCCAnygAwIBAgIQezcdOXVRjLIe18JQmZULrDANBgkqhkiG9w0BAQsFADAY
      MRYwFAYDVQQKEw1jbHVzdGVyLmxvY2FsMB4XDTI2MTIyNTA1NDIyN1oXDTI3MDMy
      NTA1NDIyN1owADCCASIwDQYJKoZIhvcNAQEBBQADggEPADCCAQoCggEBALJdq3Et
      nd9yh8zUc4ycA8TKPaWki1FJHezAnsWLxYMg/NiUdl+Q5g/zrmVHynp4/tzGF+jZ
      Lccsps47BuJ7t6I4b0I6eezEQTHoYE4dyM61Bh5daCywhW30ty0pQbvG3K3QMqQ5
      7iw1czfebn1XUdhfxdQJc3DZxwWBLRytDiH2YF0abyZ7giGuXPozjtTcd8c0C9ZR
      WNo1Hv7VwDbzj9GLK6+F8/vbAcWEWlqIO9WWJJamVwD6jAbIEVsX9RKM4KX+tQ4v
      QV4IH4XUDxD1X0cE0qOzWE14fA68v8FHwuY7GO7IeYBDWoJff3x9snNr6iH+e3ON
      y+SyjeWxj+JcSS0CAwEAAaOB8TCB7jAOBgNVHQ8BAf8EBAMCBaAwHQYDVR0lBBYw
      FAYIKwYBBQUHAwEGCCsGAQUFBwMCMAwGA1UdEwEB/wQCMAAwga4GA1UdEQEB/wSB
      ozCBoIZQc3BpZmZlOi8vY2x1c3Rlci5sb2NhbC9ucy9pc3Rpby1zeXN0ZW0vc2Ev
      aXN0aW8tc2lkZWNhci1pbmplY3Rvci1zZXJ2aWNlLWFjY291bnSCJ2lzdGlvLXNp
      ZGVjYXItaW5qZWN0b3IuaXN0aW8tc3lzdGVtLnN2Y4IjaXN0aW8tc2lkZWNhci1p
      bmplY3Rvci5pc3Rpby1zeXN0ZW0wDQYJKoZIhvcNAQELBQADggEBAKIrLSyF2OMg
      81L/7h1j2+Z6OrZLu2Go34yG6dztJPBLDIarsWsL/vE3qfh8EVnbyPT78QziM9CF
      3k2IveWUkQSuweh7z1pRn/LzfI9Kh4KqUiMA7qI/QGGwJsZ0KjzazV+lf95JEYmb
      pJPtnBjEYpwBeOLZu6C63nLfAvQz9agu+xPVYDjW+urD/dYTx+Bk+Z4zNgoaS6mp
      75kzsWYT5Bw9uTGkOHj61oDKRDXlKq5edjjeKn23xwqgTX8J5NJn1rlWCi40VYvf
      Q8kly7JWOFO9J/5pyyE0r5emjOsqjm/g6ikf7w9nUfauFfUuj43SVAivPVlvczBe
      2ykN8nzU0X0=
      -----END CERTIFICATE-----
    key.pem: removed
    root-cert.pem: *root
- apiVersion: v1
  kind: Secret
  metadata:
    annotations:
      istio.io/service-account.name: old
    name: istio.old
    namespace: opted-out
  type: istio.io/key-and-cert
  data:
    cert-chain.pem: |
      -----BEGIN CERTIFICATE-----
      MIIDGzCCAgOgAwIBAgIQG7lvgAcsqb1k0NrJpYXXlTANBgkqhkiG9w0BAQsFADAY
      MRYwFAYDVQQKEw1jbHVzdGVyLmxvY2FsMB4XDTI2MTIyNTA1NDIzMloXDTI3MDMy
      NTA1NDIzMlowADCCASIwDQYJKoZIhvcNAQEBBQADggEPADCCAQoCggEBALj2QN/D
      GLM32o3BLMEWMqMeBCcv3YrxdnvY08SiQ9qRWPCblwyKSy+9Pea6PHwrUczJLKMv
      syYJKr/DkBLLXGx7MR3qzJNpjcZ+tEZJ6WEswUjopkXlZJppGROTyBW9maO1Sc4x
      13Pqa/IWLf5O9ryMMKmzAzGsHZv0zmcWF3pLhVxhJcJEHB3OmQfNdWhN0HJYwJKL
      aThmLSV6SgOMwlJtN/h9s0dESJCJ+oaJqYh6wudveEHI75c/E430GjDb8V8ccYxM
      CGGFeF5iZFTkMsTpjEgKgXJ2O8zhLq9MGrpqhu8BCJfrddKOdmrQkq5ZMoY34+t2
      usIbPvsL5CnNDVMCAwEAAaN5MHcwDgYDVR0PAQH/BAQDAgWgMB0GA1UdJQQWMBQG
      CCsGAQUFBwMBBggrBgEFBQcDAjAMBgNVHRMBAf8EAjAAMDgGA1UdEQEB/wQuMCyG
      KnNwaWZmZTovL2NsdXN0ZXIubG9jYWwvbnMvb3B0ZWQtb3V0L3NhL29sZDANBgkq
      hkiG9w0BAQsFAAOCAQEAr81m/H5KEGzXWWrwQXuKFBwkjHq9Q2HqS4eHdUoXm0Vc
      hDNsZibtioBlCaE0hkFw5mzhFKwECuITDCzZHQoaykgQQq086KY51etnjE/IdZYB
      TJnu/YeK57Ucam4knrD40YEDC1bl1rG2OZTpz79laK/Gvw6Wy61j6MA4wITaqVSD
      8eGEp6SwGtoTxKYEEyilF1njhNY+IfFOfaFW4HxrPh2eMeqPNJIu1lkTWhRncThA
      xus2ctAXPgECzpCWbWlc8l745fUSYPz/JMINYq6VttwVkr25CEOWCWBKBsGb9e5t
      9ZAyBRoP1hwHD3zIuLpytK4Ctsc4ft+m40tXVhh+9A==
      -----END CERTIFICATE-----
    key.pem: removed
    root-cert.pem: *root
- apiVersion: v1
  kind: Secret
  metadata:
    annotations:
      istio.io/service-account.name: db
    name: istio.db
    namespace: shop
  type: istio.io/key-and-cert
  data:
    cert-chain.pem: |
      -----BEGIN CERTIFICATE-----
      MIIDHjCCAgagAwIBAgIQVi0zGu9XQHggrvUj5rMNXzANBgkqhkiG9w0BAQsFADAY
      MRYwFAYDVQQKEw1jbHVzdGVyLmxvY2FsMB4XDTI2MTIyNTA1NDIzM1oXDTI3MDMy
      NTA1NDIzM1owADCCASIwDQYJKoZIhvcNAQEBBQADggEPADCCAQoCggEBAMODGHZK
      JwsGd0qpOOttB/zMRYa19eFZyP2rY/egmAoQpGrV0Bh/ZwwW/ql1ilBR9YYhTX4r
      BbNE0BS60EWhf1SysPCEj5TZrjfX1or7V9rlWvDkMtnr+5rAfDOiEVI+d47mGYgT
      gTJLa1FFHpuoRKDhsC6L/WatMM5o3k+0HrMkCddhBYqHfwR7Wq/cbhyndm3hSWXj
      Xxl5l23mg89/3Er7t6Heyirx0Pylbj0x2pY/iDtrcpcZDDNu6IaJbzldXZFvqNHo
      Zm6rkGVAj1Z5gT3eEt7iRi05qm/CG5xxGefY7zC6u8IbpyzqsfHAuFbR4F8Mk9HG
      4uU2ZkJpvLNIKUkCAwEAAaN8MHowDgYDVR0PAQH/BAQDAgWgMB0GA1UdJQQWMBQG
      CCsGAQUFBwMBBggrBgEFBQcDAjAMBgNVHRMBAf8EAjAAMDsGA1UdEQEB/wQxMC+G
      JHNwaWZmZTovL2NsdXN0ZXIubG9jYWwvbnMvc2hvcC9zYS9kYoIHZGIuc2hvcDAN
      BgkqhkiG9w0BAQsFAAOCAQEASst5LuAoZYBpAwweDwVgAEJ3J9cScoaABavEonFC
      w9egNyOY3svj90KvrcQAi362MRXUdLtBtpKT2Q1Nz++xjiesO6QdOMzfT87f5VVR
      ggOqr9gSgFYYMY/gq7qf5rrzGQeqWJrl/ahDxs4wOEq1XM3O3iaKZfhgDL/M8oyy
      S6LvcEnIGxV3K1Ulkif02gyHWxWU9Lq36opdJnRsyYFdFYZkVTHXyMFGPyGPc5oH
      MyrfEwAWgsypLr5d0Vm3ex91Wy0IpcnosY4Kq2R00BFyjQvg222+Ov48mt9bj3fp
      kdx29OVLERtQ2aa4+/saDBejTr0qwfmsC+cns+e9hNSEhw==
      -----END CERTIFICATE-----
    key.pem: removed
    root-cert.pem: *root
- apiVersion: v1
  kind: Secret
  metadata:
    annotations:
      istio.io/service-account.name: web
    name: istio.web
    namespace: shop
  type: istio.io/key-and-cert
  data:
    cert-chain.pem: |
      -----BEGIN CERTIFICATE-----
      MIIDFzCCAf+gAwIBAgIRAMPLgfQiQQ8tCbLJY5IyNQcwDQYJKoZIhvcNAQELBQAw
      GDEWMBQGA1UEChMNY2x1c3Rlci5sb2NhbDAeFw0yNjEyMjUwNTQyMzRaFw0yNzAz
      MjUwNTQyMzRaMAAwggEiMA0GCSqGSIb3DQEBAQUAA4IBDwAwggEKAoIBAQDXRlZ9
      5gvUdvAyXnPH/Zkh+fQ5iJMe+5ka8oDuaXVhN+fTXgDHArFJjtUoUpde/nhQAOn3
      kZYMtyfYK1Hs1f55k1o5GPY8MDV2AOlnUE0RWCU17NCZz9UOPbWHcMGLinmYAp8R
      yRLkac1JfPbxRH4EFAGa8rOV3dVWu8ZiyEAJ6mbJCy6VYw/YYyWh4MsNtC3MrUyS
      kvAW2HCXcp7HazUBVUQm+2WDFG3jSlrjzjcBa2/J9eE8AauRmqkpMce+NLL/12De
      YhX2OnOtEtUu9ygMc0AqVFczrRiE0CRKYXUu/6+QesCHBZ0d9/S83/ul+wrIqQYU
      D/09lKtq82nEuCApAgMBAAGjdDByMA4GA1UdDwEB/wQEAwIFoDAdBgNVHSUEFjAU
      BggrBgEFBQcDAQYIKwYBBQUHAwIwDAYDVR0TAQH/BAIwADAzBgNVHREBAf8EKTAn
      hiVzcGlmZmU6Ly9jbHVzdGVyLmxvY2FsL25zL3Nob3Avc2Evd2ViMA0GCSqGSIb3
      DQEBCwUAA4IBAQBMyZOo7DyFerW41sb/ix9OHdQRHBHra2bwrpItINK+lBo1TCUz
      qAoWX4P7SEVvQwwN08i5zQrOagk5SYwepKYw9LdgV8N0Sy6jsKnL/CFnr11lUL4+
      0QQlETt6Wufji1yvbqGVGBtajXKAk4tQxFVddq2Ks0Tidpzuj8ZqFHZ68Jcc6CSW
      rP+8eiBIHK10nkIabNwDrpZ3bSa8g9RZZGf9fco6KQzY9e3Nkjgsw9fqdhg46bAN
      i5nPcpdrrEwFxpL1ScSLiKEcdTKbXrlWKmlofcabO02ZDBBED8cbwirLZ/xzWEzs
      7+sp4nfMr8VLuHwt/Hw67PWv0yztwF12ijfP
      -----END CERTIFICATE-----
    key.pem: removed
    root-cert.pem: *root
- apiVersion: v1
  kind: ConfigMap
  metadata:
    name: istio-security
    namespace: istio-system
  data:
    caTLSRootCert: *root

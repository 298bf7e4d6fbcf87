# The CA client of the node agent of Istio 1.3.6 requests a certificate.
server_name: istio-citadel
client_hello: |
  FgMBAREBAAENAwNlP6/pjPpu0mcTqKwzknmQAVmkPLfYlV/VeunqfuM5aiCqOXyg8vcQUB4m9Br2VNqm42VnYF3I3Mh2jdzkZ6XgqAAmwC/AMMAr
  wCzMqMypwBPACcAUwAoAnACdAC8ANcASAAoTARMDEwIBAACeM3QAAAAAABIAEAAADWlzdGlvLWNpdGFkZWwABQAFAQAAAAAACgAKAAgAHQAXABgA
  GQALAAIBAAANABoAGAgEBAMIBwgFCAYEAQUBBgEFAwYDAgECA/8BAAEAABAABQADAmgyABIAAAArAAkIAwQDAwMCAwEAMwAmACQAHQAgjeKLvioJ
  VP8gVDm59zex21YSnM/b+I9IspsAUB/8Qgw=
frames:
- { from: client, kind: SETTINGS, flags: 0, stream: 0 }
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
  - [":authority", "istio-citadel"]
  - ["content-type", "application/grpc"]
  - ["user-agent", "grpc-go/1.23.0"]
  - ["te", "trailers"]
  - ["authorization", "Bearer $TOKEN"]
- from: client
  kind: DATA
  flags: 1
  stream: 1
  base64: |
    AAAAA9sK1ActLS0tLUJFR0lOIENFUlRJRklDQVRFIFJFUVVFU1QtLS0tLQpNSUlDbXpDQ0FZTUNBUUF3Q3pFSk1BY0dBMVVFQ2hNQU1JSUJJakFO
    QmdrcWhraUc5dzBCQVFFRkFBT0NBUThBCk1JSUJDZ0tDQVFFQW9WSEMwcTArRnRkaTByaCtBWEk3clIwakRrTWZxZGtpM0xwTTBNT1ljbDhDemQy
    Um5ZcXIKSjVaQ2dmZldxN3FmVkVEMU1Xakt0SzhsV09MeWZzNG1sQzN2SkVqN2VxaWFSa3lTdEJvSzZDQXBZU0FxZFIybwppRmVGM0tMNkdEM2ZL
    RXFpNzZtUkJJalR6b3I5SzMzR29PQzVkNHkyd2RLZkpnRjcrNXVVOWR6dnkzV2t0K01tClNPYXhaK21YdlhBSjRVVlpqdThxb3JZVFpvbEdDcVNu
    R0RnamxuUHdzSTlSOVdLTnBsTFc4QVZwTm9KZmVKeTEKV0t2UWFWVHJqMjVhLzZDN3d1VGIyRVpValg4a3FXdVJZbkhybUlBdWVKWUY4bnVtM3gy
    Y2o3c1l5N1dCai9hawpPbVdCeHhSMzNKbjJGOUl1MjlKVWhudXJPOWtYcWlWNHdRSURBUUFCb0Vzd1NRWUpLb1pJaHZjTkFRa09NVHd3Ck9qQTRC
    Z05WSFJFQkFmOEVMakFzaGlwemNHbG1abVU2THk5amJIVnpkR1Z5TG14dlkyRnNMMjV6TDIxbGMyZ3YKYzJFdlpuSnZiblJsYm1Rd0RRWUpLb1pJ
    aHZjTkFRRUxCUUFEZ2dFQkFIV3c1dy9pUmlrQ2JYeG1jY3NvNzhINApoVE1rbnQyOXFhUFljbUlKQ1Q4WjM5TVlDeTM2cnVkeTRiek80WFREdHVw
    NUZ0OUR3clVWa2VuNjVEMWpGa1htClJFWXhzZDNmTXpWRkxKWVViVTB5YU5TYmNkODdXdG9lSFRMSkIrSG95MUlTVVdseE5OWW5OWnc5aDVZY0cv
    eUYKN3F6b09nWnhnSjhmVWl1T0Z1WGRDZC9hSEk2dFB0SU5VWTFhWHZQaVRES0RqRWprdUUzL2NRdHJPRXhRbktFZgpwSHJBT3c2QlNRMC95ZHdn
    bkE2cURWbFJoVE45eHRKb09UTTJENFZQdzRVS3FudkxOSEdobmFmNnlSaW14S1ROCm53dmdTK3ZzcFc3RFo1SXhWRThQZmJNVkdpWFFXTnRiS0dE
    WEg3cnJVWk9uVzJDTVRQQWdmdmxkbW52SWxCTT0KLS0tLS1FTkQgQ0VSVElGSUNBVEUgUkVRVUVTVC0tLS0tChiAowU=
- from: server
  kind: HEADERS
  flags: 4
  stream: 1
  fields:
  - [":status", "200"]
  - ["content-type", "application/grpc"]
- { from: client, kind: WINDOW_UPDATE, flags: 0, stream: 0, base64: "AAAInA==" }
- { from: client, kind: PING, flags: 0, stream: 0, base64: "AgQQEAkOBwc=" }
- { from: server, kind: HEADERS, flags: 5, stream: 1, fields: [["grpc-status", "0"]] }

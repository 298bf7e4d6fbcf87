# What policies decide. A connection is PEER[:PORT] [from ADDRESS] [to ADDRESS] => allow|DENY, on port 8080 from 10.0.0.5 to
# 10.0.1.9 unless it says otherwise. Peers: anon (plaintext), A (cluster.local/ns/app/sa/web),
# B (cluster.local/ns/other/sa/job), F (partner.example/ns/app/sa/web), or an identity as it is.
- id: Z01
  about: without a policy everything is allowed
  policies: []
  connections: [anon => allow, A => allow]
- id: Z02
  about: an ALLOW without groups allows nothing
  policies: [{name: p}]
  connections: [anon => DENY, A => DENY]
- id: Z03
  about: a DENY without groups denies nothing
  policies: [{name: p, action: DENY}]
  connections: [anon => allow, A => allow]
- id: Z04
  about: a group without rules matches everything
  policies: [{name: p, groups: [{}]}]
  connections: [anon => allow, A => allow]
- id: Z05
  about: a DENY with an empty group denies everything
  policies: [{name: p, action: DENY, groups: [{}]}]
  connections: [anon => DENY, A => DENY]
- id: Z06
  about: a rule without matches is true
  policies: [{name: p, groups: [{rules: [{}]}]}]
  connections: [anon => allow]
- id: Z07
  about: an empty match never matches, so that this ALLOW allows nothing
  policies: [{name: p, groups: [{rules: [{matches: [{}]}]}]}]
  connections: [A => DENY, anon => DENY]
- id: Z08
  about: an empty match stands for HTTP attributes, so that this DENY denies everything
  policies: [{name: p, action: DENY, groups: [{rules: [{matches: [{}]}]}]}]
  connections: [A => DENY, anon => DENY]
- id: Z09
  about: beside an empty match, the real one decides
  policies: [{name: p, groups: [{rules: [{matches: [{}, {namespaces: [{exact: app}]}]}]}]}]
  connections: [A => allow, B => DENY]
- id: Z10
  about: beside an empty match, the other rule of a DENY decides
  policies:
  - {name: p, action: DENY, groups: [{rules: [{matches: [{namespaces: [{exact: other}]}]}, {matches: [{}]}]}]}
  connections: [B => DENY, A => allow]
- id: Z11
  about: the static STRICT policy denies whoever has no identity
  policies:
  - {name: p, action: DENY, scope: WORKLOAD_SELECTOR, groups: [{rules: [{matches: [{notPrincipals: [{presence: {}}]}]}]}]}
  connections: [anon => DENY, A => allow, F => allow]
- id: Z12
  about: STRICT with an exempt port is one group
  policies:
  - name: p
    action: DENY
    scope: WORKLOAD_SELECTOR
    groups:
    - rules: [{matches: [{notPrincipals: [{presence: {}}]}]}, {matches: [{notDestinationPorts: [9090]}]}]
  connections: ["anon:9090 => allow", anon => DENY, A => allow, "A:9090 => allow"]
- id: Z13
  about: the same as two groups means something else
  policies:
  - name: p
    action: DENY
    scope: WORKLOAD_SELECTOR
    groups:
    - rules: [{matches: [{notPrincipals: [{presence: {}}]}]}]
    - rules: [{matches: [{notDestinationPorts: [9090]}]}]
  connections: ["anon:9090 => DENY", A => DENY, "A:9090 => allow", anon => DENY]
- id: Z14
  about: two STRICT ports are two groups
  policies:
  - name: p
    action: DENY
    groups:
    - rules: [{matches: [{notPrincipals: [{presence: {}}], destinationPorts: [8080]}]}]
    - rules: [{matches: [{notPrincipals: [{presence: {}}], destinationPorts: [9090]}]}]
  connections: [anon => DENY, "anon:9090 => DENY", "anon:7070 => allow", A => allow]
- id: Z15
  about: two STRICT ports ANDed in one group never match
  policies:
  - name: p
    action: DENY
    groups:
    - rules:
      - matches: [{notPrincipals: [{presence: {}}], destinationPorts: [8080]}]
      - matches: [{notPrincipals: [{presence: {}}], destinationPorts: [9090]}]
  connections: [anon => allow, "anon:9090 => allow"]
- id: Z16
  about: beside the static STRICT policy an exemption exempts nothing
  policies:
  - {name: p, action: DENY, scope: WORKLOAD_SELECTOR, groups: [{rules: [{matches: [{notPrincipals: [{presence: {}}]}]}]}]}
  - name: q
    action: DENY
    scope: WORKLOAD_SELECTOR
    groups:
    - rules: [{matches: [{notDestinationPorts: [9443]}]}, {matches: [{notPrincipals: [{presence: {}}]}]}]
  connections: ["anon:9443 => DENY"]
- id: Z17
  about: two exempt ports are two rules of one group
  policies:
  - name: p
    action: DENY
    groups:
    - rules:
      - matches: [{notPrincipals: [{presence: {}}]}]
      - matches: [{notDestinationPorts: [8080]}]
      - matches: [{notDestinationPorts: [9090]}]
  connections: [anon => allow, "anon:9090 => allow", "anon:7070 => DENY"]
- id: Z18
  about: exact principal
  policies: [{name: p, groups: [{rules: [{matches: [{principals: [{exact: cluster.local/ns/app/sa/web}]}]}]}]}]
  connections: [A => allow, B => DENY, anon => DENY, F => DENY]
- id: Z19
  about: a principal written with its scheme never matches
  policies: [{name: p, groups: [{rules: [{matches: [{principals: [{exact: "spiffe://cluster.local/ns/app/sa/web"}]}]}]}]}]
  connections: [A => DENY]
- id: Z20
  about: principal prefix
  policies: [{name: p, groups: [{rules: [{matches: [{principals: [{prefix: cluster.local/ns/app/}]}]}]}]}]
  connections: [A => allow, B => DENY, F => DENY]
- id: Z21
  about: a principal suffix crosses trust domains
  policies: [{name: p, groups: [{rules: [{matches: [{principals: [{suffix: /ns/app/sa/web}]}]}]}]}]
  connections: [A => allow, F => allow, B => DENY]
- id: Z22
  about: presence is any peer with an identity
  policies: [{name: p, groups: [{rules: [{matches: [{principals: [{presence: {}}]}]}]}]}]
  connections: [A => allow, F => allow, anon => DENY]
- id: Z23
  about: notPrincipals in an ALLOW admits plaintext
  policies: [{name: p, groups: [{rules: [{matches: [{notPrincipals: [{exact: cluster.local/ns/other/sa/job}]}]}]}]}]
  connections: [A => allow, B => DENY, anon => allow]
- id: Z24
  about: positive and negative principals are ANDed
  policies:
  - name: p
    groups:
    - rules: [{matches: [{principals: [{presence: {}}], notPrincipals: [{exact: cluster.local/ns/other/sa/job}]}]}]
  connections: [A => allow, B => DENY, anon => DENY]
- id: Z25
  about: exact namespace, in any trust domain
  policies: [{name: p, groups: [{rules: [{matches: [{namespaces: [{exact: app}]}]}]}]}]
  connections: [A => allow, F => allow, B => DENY, anon => DENY]
- id: Z26
  about: notNamespaces admits plaintext, whose namespace is empty
  policies: [{name: p, groups: [{rules: [{matches: [{notNamespaces: [{exact: other}]}]}]}]}]
  connections: [A => allow, B => DENY, anon => allow]
- id: Z27
  about: namespace prefix and suffix
  policies: [{name: p, groups: [{rules: [{matches: [{namespaces: [{prefix: ap}, {suffix: her}]}]}]}]}]
  connections: [A => allow, B => allow, cluster.local/ns/zzz/sa/x => DENY]
- id: Z28
  about: namespace presence excludes plaintext
  policies: [{name: p, groups: [{rules: [{matches: [{namespaces: [{presence: {}}]}]}]}]}]
  connections: [A => allow, anon => DENY]
- id: Z29
  about: service accounts count in any trust domain
  policies: [{name: p, groups: [{rules: [{matches: [{serviceAccounts: [{namespace: app, serviceAccount: web}]}]}]}]}]
  connections: [A => allow, F => allow, B => DENY, anon => DENY]
- id: Z30
  about: plaintext is none of any service accounts, which a DENY of all others catches
  policies:
  - {name: p, action: DENY, groups: [{rules: [{matches: [{notServiceAccounts: [{namespace: app, serviceAccount: web}]}]}]}]}
  connections: [A => allow, B => DENY, anon => DENY]
- id: Z31
  about: a source address
  policies: [{name: p, groups: [{rules: [{matches: [{sourceIps: [{address: CgAABQ==, length: 32}]}]}]}]}]
  connections: [anon => allow, anon from 10.0.0.6 => DENY]
- id: Z32
  about: a block whose host bits are set
  policies: [{name: p, groups: [{rules: [{matches: [{sourceIps: [{address: CgAABQ==, length: 24}]}]}]}]}]
  connections: [anon from 10.0.0.200 => allow, anon from 10.0.1.1 => DENY]
- id: Z33
  about: notSourceIps
  policies: [{name: p, groups: [{rules: [{matches: [{notSourceIps: [{address: wKgAAA==, length: 16}]}]}]}]}]
  connections: [A => allow, A from 192.168.1.1 => DENY]
- id: Z34
  about: destination address, with an exception
  policies:
  - name: p
    groups:
    - rules:
      - matches:
        - destinationIps: [{address: CgABAA==, length: 24}]
          notDestinationIps: [{address: CgABQg==, length: 32}]
  connections: [A => allow, A to 10.0.1.66 => DENY, A to 10.0.2.1 => DENY]
- id: Z35
  about: IPv6 and IPv4 never match each other
  policies: [{name: p, groups: [{rules: [{matches: [{sourceIps: [{address: IAENuAAAAAAAAAAAAAAAAA==, length: 32}]}]}]}]}]
  connections: ["A from 2001:db8::7 => allow", A => DENY]
- id: Z36
  about: 0.0.0.0/0 is all of IPv4 and no IPv6
  policies: [{name: p, action: DENY, groups: [{rules: [{matches: [{sourceIps: [{address: AAAAAA==}]}]}]}]}]
  connections: [A => DENY, "A from 2001:db8::7 => allow", "A from ::ffff:10.0.0.5 => DENY"]
- id: Z37
  about: ports are ORed
  policies: [{name: p, groups: [{rules: [{matches: [{destinationPorts: [80, 8080]}]}]}]}]
  connections: ["anon:80 => allow", anon => allow, "anon:81 => DENY"]
- id: Z38
  about: a port that must and must not be never matches
  policies: [{name: p, groups: [{rules: [{matches: [{destinationPorts: [80], notDestinationPorts: [80]}]}]}]}]
  connections: ["A:80 => DENY"]
- id: Z39
  about: one peer or the other, and a port
  policies:
  - name: p
    groups:
    - rules:
      - matches: [{principals: [{exact: td/ns/a/sa/x}]}, {principals: [{exact: td/ns/b/sa/x}]}]
      - matches: [{destinationPorts: [80]}]
  connections: ["td/ns/a/sa/x:80 => allow", "td/ns/b/sa/x:80 => allow", "td/ns/bad/sa/x:80 => DENY", "td/ns/b/sa/x:12345 => DENY"]
- id: Z40
  about: groups are ORed
  policies:
  - name: p
    groups:
    - rules: [{matches: [{principals: [{exact: td/ns/a/sa/x}]}]}]
    - rules: [{matches: [{principals: [{exact: td/ns/b/sa/x}]}]}]
  connections: [td/ns/a/sa/x => allow, td/ns/b/sa/x => allow, td/ns/bad/sa/x => DENY]
- id: Z41
  about: the fields of a match are ANDed
  policies: [{name: p, groups: [{rules: [{matches: [{namespaces: [{exact: app}], destinationPorts: [80]}]}]}]}]
  connections: ["A:80 => allow", "A:81 => DENY", "B:80 => DENY"]
- id: Z42
  about: DENY comes before ALLOW
  policies:
  - {name: p, groups: [{}]}
  - {name: q, action: DENY, groups: [{rules: [{matches: [{namespaces: [{exact: other}]}]}]}]}
  connections: [A => allow, B => DENY]
- id: Z43
  about: ALLOW policies are ORed
  policies:
  - {name: p, groups: [{rules: [{matches: [{namespaces: [{exact: app}]}]}]}]}
  - {name: q, groups: [{rules: [{matches: [{namespaces: [{exact: other}]}]}]}]}
  connections: [A => allow, B => allow, anon => DENY]
- id: Z44
  about: what no DENY matches is allowed where there is no ALLOW
  policies: [{name: p, action: DENY, groups: [{rules: [{matches: [{namespaces: [{exact: other}]}]}]}]}]
  connections: [A => allow, anon => allow]
- id: Z45
  about: a dry run never decides
  policies:
  - {name: p, action: DENY, dryRun: true, groups: [{}]}
  - {name: q, dryRun: true}
  connections: [A => allow, anon => allow]
- id: Z46
  about: an ALLOW that is only tried out denies nothing
  policies: [{name: p, dryRun: true, groups: [{rules: [{matches: [{namespaces: [{exact: other}]}]}]}]}]
  connections: [A => allow]
- id: Z47
  about: an ALLOW for a port, under STRICT
  policies:
  - {name: p, groups: [{rules: [{matches: [{destinationPorts: [8080]}]}]}]}
  - {name: q, action: DENY, scope: WORKLOAD_SELECTOR, groups: [{rules: [{matches: [{notPrincipals: [{presence: {}}]}]}]}]}
  connections: [anon => DENY, A => allow, "A:9090 => DENY"]
- id: Z48
  about: the port is that of the application, never that of the tunnel
  policies: [{name: p, groups: [{rules: [{matches: [{destinationPorts: [15008]}]}]}]}]
  connections: [A => DENY]
- id: own-trust-domain
  about: trust domains are compared as such
  policies: [{name: p, groups: [{rules: [{matches: [{trustDomains: [{exact: partner.example}]}]}]}]}]
  connections: [F => allow, A => DENY, anon => DENY]
- id: own-not-trust-domain
  about: plaintext has no trust domain
  policies: [{name: p, action: DENY, groups: [{rules: [{matches: [{notTrustDomains: [{exact: cluster.local}]}]}]}]}]
  connections: [F => DENY, A => allow, anon => DENY]
- id: own-mapped-block
  about: an IPv4-mapped block is an IPv4 block
  policies: [{name: p, groups: [{rules: [{matches: [{sourceIps: [{address: AAAAAAAAAAAAAP//CgAAAA==, length: 120}]}]}]}]}]
  connections: [A => allow, "A from ::ffff:10.0.0.9 => allow", A from 10.0.1.1 => DENY]
- id: own-literal
  about: a dot is a dot
  policies: [{name: p, groups: [{rules: [{matches: [{principals: [{suffix: /sa/a.b}]}]}]}]}]
  connections: [cluster.local/ns/app/sa/a.b => allow, cluster.local/ns/app/sa/axb => DENY]

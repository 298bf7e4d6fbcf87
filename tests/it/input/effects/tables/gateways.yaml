# The Gateway API.
settings: |
  gateway-ports: '<own-ports>'
  secret-grace-period: 10m
groups:

# Backends and rules of an HTTPRoute.
- given: {service: {}, gateway: {}, route: {}}
  rows:
    route-no-service: {mistake: {service: null}, says: BackendNotFound closed 500, repair: create}
    route-no-endpoints: {mistake: {service: {slice: ""}}, says: NoEndpoints, gets: status 503, repair: add_endpoint}
    route-no-port: {mistake: {route: {backend: {name: web, port: 81}}}, says: BackendNotFound closed 500}
    route-without-hostnames:
      given: {route: {hostnames: ""}}
      mistake: {service: null}
      says: BackendNotFound closed 500
      repair: create
    route-weight-zero:
      mistake: {route: {backends: "<backend>, {name: lost, port: 80, weight: 0}"}}
      says: BackendNotFound ignored
      repair: create
    route-no-mirror:
      mistake:
        route: {options: "filters: [{type: RequestMirror, requestMirror: {backendRef: {name: lost, port: 80}}}]"}
      says: BackendNotFound ignored
      repair: create
    route-no-auth-service:
      mistake:
        route:
          options: "filters: [{type: ExternalAuth, externalAuth: {protocol: HTTP, http: {}, backendRef: {name: lost, port: 80}}}]"
      says: BackendNotFound closed 500
      repair: create
    route-other-kind: {mistake: {route: {backend: {kind: Bucket, name: web, port: 80}}}, says: InvalidKind closed 500}
    route-no-grant:
      given:
        service: {namespace: <row>-2}
        route: {backend: {namespace: <row>-2, name: web, port: 80}}
        object:
          kind: ReferenceGrant
          namespace: <row>-2
          spec: "from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: <row>}], to: [{group: '', kind: Service}]"
      mistake: {object: null}
      says: RefNotPermitted closed 500
    route-extension:
      mistake:
        route:
          options: "filters: [{type: ExtensionRef, extensionRef: {group: example.com, kind: Login, name: staff}}]"
      says: UnsupportedValue closed 500
    route-misspelled-matches:
      mistake: {route: {options: "match: [{path: {value: /api}}]"}}
      says: UnknownField refused
    route-bad-pattern:
      mistake: {route: {options: "matches: [{path: {type: RegularExpression, value: '/api(?!x)'}}]"}}
      path: /api
      says: UnsupportedValue closed 500
    route-bad-sessions:
      mistake: {route: {options: "sessionPersistence: {absoluteTimeout: soon}"}}
      says: UnsupportedValue ignored
    route-framing-header:
      mistake:
        route:
          options: "filters: [{type: ResponseHeaderModifier, responseHeaderModifier: {set: [{name: Content-Length, value: '1'}]}}]"
      says: IneffectiveFilter
      gets: web
    route-bad-allowlist: {mistake: {route: {allowlist-source-range: office}}, says: InvalidAnnotation closed 503}
    route-foreign-policy:
      mistake:
        object:
          api: gateway.envoyproxy.io/v1alpha1
          kind: SecurityPolicy
          spec: "targetRefs: [{kind: HTTPRoute, name: app}]"
      says: UnenforcedPolicy closed 503
      fixed: {route: {allowlist-source-range: 10.0.0.0/8}}
      then: status 403
    route-guard-without-parent:
      mistake:
        route admin: {parent: {name: lost}, options: "matches: [{path: {value: /admin}}]", allowlist-source-range: 10.0.0.0/8}
      path: /admin
      says: UnenforcedGuard closed 503
      fixed: {route: {allowlist-source-range: 10.0.0.0/8}}
      then: status 403

# The route is not attached.
- given: {service: {}, gateway: {}, route: {}}
  without: {route: null}
  rows:
    no-parent: {mistake: {route: {parent: {name: lost}}}, says: ParentNotServed ignored}
    no-section: {mistake: {route: {parent: {name: edge, sectionName: lost}}}, says: NoMatchingParent ignored}
    other-hostname:
      mistake: {route: {label: www}}
      label: www
      says: NoMatchingListenerHostname ignored
      fixed: {route: {label: www}, gateway: {label: www}}
    other-namespace:
      mistake: {route: {namespace: <row>-2, parent: {name: edge, namespace: <row>}}}
      says: NotAllowedByListeners ignored
    host-of-ingress:
      given: {ingress: {year: 2020, service: other}, service other: {port: <other>}}
      mistake: {route: {}}
      says: HostOfIngress ignored
      fixed: {ingress: {prefer-gateway-api: true}}
      then: web
    open-host-of-ingress:
      given: {ingress: {year: 2020, service: other}, service other: {port: <other>}}
      mistake: {route: {allowlist-source-range: 10.0.0.0/8}}
      says: HostOfIngress unguarded
      fixed: {ingress: {prefer-gateway-api: true}, route: {allowlist-source-range: 10.0.0.0/8}}

# Gateways and their listeners.
- given: {service: {}, gateway: {}, route: {}}
  about: Gateway
  without: {gateway: null}
  rows:
    parameters:
      mistake: {gateway: {extra: "infrastructure: {parametersRef: {group: example.com, kind: Options, name: edge}}"}}
      says: InvalidParameters ignored
    named-address:
      mistake: {gateway: {extra: "addresses: [{type: Hostname, value: localhost}]"}}
      says: UnsupportedAddress ignored
    own-address: {mistake: {gateway: {extra: "addresses: [{value: 127.0.0.1}]"}}, says: AddressNotUsable ignored}
    unlisted-port: {mistake: {gateway: {typo: {"port: 80": "port: <web>"}}}, says: PortUnavailable ignored}
    unknown-protocol: {mistake: {gateway: {typo: {HTTP: QUIC}}}, says: UnsupportedProtocol ignored}
    listener-bad-port: {mistake: {gateway: {typo: {"port: 80": "port: 70000"}}}, says: InvalidPort refused}
    listener-unknown-field: {mistake: {gateway: {options: "allowedClients: office"}}, says: UnknownField refused}
    no-valid-listener: {mistake: {gateway: {typo: {HTTP: QUIC}}}, says: ListenersNotValid, gets: status 404}
    listener-other-kinds:
      mistake: {gateway: {options: "allowedRoutes: {kinds: [{kind: HTTPRoute}, {kind: TCPRoute}]}"}}
      says: InvalidRouteKinds
      gets: web
    listener-no-auth-service:
      mistake:
        gateway:
          options: "filters: {requests: [{type: ExternalAuth, externalAuth: {protocol: HTTP, http: {}, backendRef: {name: lost, port: 80}}}]}"
      says: BackendNotFound closed 500
      repair: create
    same-hostname:
      mistake:
        gateway new: {year: 2025}
        route new: {parent: {name: new}, service: other}
        service other: {port: <other>}
      says: HostnameConflict ignored
      without: {gateway: {}}
    gateway-bad-allowlist:
      mistake: {gateway: {apply-to-routes: true, allowlist-source-range: office}}
      says: InvalidAnnotation closed 503
    gateway-snippet:
      mistake: {gateway: {apply-to-routes: true, configuration-snippet: "deny 10.0.0.0/8;"}}
      says: UnsupportedAnnotation closed 503
    gateway-without-switch:
      mistake: {gateway: {allowlist-source-range: 10.0.0.0/8}}
      says: MisplacedAnnotation closed 503
      fixed: {gateway: {apply-to-routes: true, allowlist-source-range: 10.0.0.0/8}}
      then: status 403

# ListenerSets.
- given:
    service: {}
    gateway: {label: www, extra: "allowedListeners: {namespaces: {from: Same}}"}
    listenerset: {}
    route: {parent: {kind: ListenerSet, name: edge}}
  without: {listenerset: null}
  rows:
    set-not-allowed: {mistake: {gateway: {extra: ""}}, says: NotAllowed ignored}
    set-of-bad-gateway:
      mistake: {gateway: {typo: {"spec: {": "spec: {addresses: [{type: Hostname, value: localhost}], "}}}
      says: ParentNotAccepted ignored

# HTTPS listeners.
- given: {service: {}, gateway: {listeners: <https>}, route: {}, secret: {}}
  over: https
  rows:
    listener-no-secret: {mistake: {secret: null}, says: InvalidCertificateRef disconnected, repair: create}
    listener-other-key:
      mistake: {secret: {key: <p256.pkcs8.pem>}}
      says: InvalidCertificateRef disconnected
      repair: replace_certificate
    listener-no-grant:
      mistake: {gateway: {typo: {"name: tls": "name: tls, namespace: <row>-2"}}, secret: {namespace: <row>-2}}
      says: RefNotPermitted disconnected
    listener-other-name: {mistake: {secret: {label: www}}, says: HostMismatch untrusted_certificate, repair: replace_certificate}
    listener-expired:
      mistake: {secret: {certificate: expired}}
      says: CertificateExpired untrusted_certificate
      repair: replace_certificate
    listener-deleted: {before: {}, mistake: {secret: null}, says: InvalidCertificateRef kept_previous, repair: create}
    listener-staging:
      before: {}
      mistake: {secret: {certificate: staging}}
      says: InvalidCertificateRef kept_previous
      repair: replace_certificate
      accept_by: annotation
    listener-no-client-ca:
      mistake:
        gateway:
          extra: "tls: {frontend: {default: {validation: {caCertificateRefs: [{group: '', kind: ConfigMap, name: ca}]}}}}"
      says: NoValidCACertificate disconnected
      repair: create
      supply: {data: {ca.crt: <ca>}}

# BackendTLSPolicies.
- given: {service: {port: <secure>}, gateway: {}, route: {}, backend-tls: {}, configmap ca: {data: {ca.crt: <ca>}}}
  rows:
    policy-no-ca:
      mistake: {configmap ca: null}
      says: NoValidCACertificate closed 500
      repair: create
      supply: {data: {ca.crt: <ca>}}
    policy-unknown-field:
      mistake: {backend-tls: {extra: "options: {example.com/version: '1.3'}"}}
      says: UnsupportedValue closed 500
    policy-twice: {mistake: {backend-tls new: {year: 2025, label: www}}, says: Conflicted ignored}
    policy-no-target: {hostless: true, mistake: {backend-tls new: {service: lost}}, says: TargetNotFound, gets: secure, repair: create}
    no-client-certificate:
      mistake: {gateway: {extra: "tls: {backend: {clientCertificateRef: {name: own}}}"}}
      says: InvalidClientCertificateRef
      gets: secure
      repair: create

# GRPCRoutes.
- given: {service: {port: <http2>}, gateway: {}, route: {kind: GRPCRoute}}
  path: /shop.Cart/Get
  rows:
    grpc-no-service:
      mistake: {service: null}
      says: BackendNotFound closed 500
      repair: create
      supply: {port: <http2>}
    grpc-bad-allowlist: {mistake: {route: {allowlist-source-range: office}}, says: InvalidAnnotation closed 503}

# TLSRoutes.
- given: {service: {port: <secure>}, gateway: {listeners: <passthrough>}, route: {kind: TLSRoute}}
  over: https
  rows:
    tls-no-service:
      mistake: {service: null}
      says: BackendNotFound disconnected
      repair: create
      supply: {port: <secure>}
    tls-bad-allowlist: {mistake: {route: {allowlist-source-range: office}}, says: InvalidAnnotation disconnected}
    tls-with-password:
      mistake: {route: {auth-type: basic, auth-secret: users}, secret users: {data: {auth: <users>}}}
      says: UnsupportedAnnotation disconnected

# TCPRoutes.
- given: {service: {}, gateway: {listeners: <tcp>}, route: {kind: TCPRoute, hostnames: ""}}
  over: tcp
  hostless: true
  rows:
    tcp-no-service: {mistake: {service: null}, says: BackendNotFound disconnected, repair: create}
    tcp-no-endpoints: {mistake: {service: {slice: ""}}, says: NoEndpoints, gets: nothing, repair: add_endpoint}
    tcp-weight-zero:
      mistake: {route: {backends: "<backend>, {name: lost, port: 80, weight: 0}"}}
      says: BackendNotFound ignored
      repair: create
    tcp-below-password:
      mistake:
        gateway: {apply-to-routes: true, auth-type: basic, auth-secret: users}
        secret users: {data: {auth: <users>}}
      says: UnsupportedAnnotation disconnected
    tcp-and-http:
      mistake: {gateway new: {year: 2025, typo: {"port: 80": "port: <own-port>"}}}
      says: ProtocolConflict ignored

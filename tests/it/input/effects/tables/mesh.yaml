# Policies of the mesh, as clients of the public ports meet them. Pods with one address cannot share a gateway.
groups:

# An invalid policy refuses the folder.
- given: {service: {}, ingress: {}, pod: {}, policy: {}}
  alone: true
  hostless: true
  rows:
    bad-action: {mistake: {policy: {action: PERMIT}}, says: InvalidAction refused}
    bad-value: {mistake: {policy: {rule: {from: office}}}, says: InvalidValue refused}
    empty-list: {mistake: {policy: {rule: {from: []}}}, says: EmptyList refused}
    empty-source: {mistake: {policy: {rule: {from: [{source: {}}]}}}, says: EmptyMatch refused}
    unknown-key: {mistake: {policy: {rule: {when: [{key: source.city, values: [Rome]}]}}}, says: UnknownKey refused}
    bad-account:
      mistake: {policy: {rule: {from: [{source: {serviceAccounts: ["*"]}}]}}}
      says: InvalidServiceAccount refused
    account-and-namespace:
      mistake: {policy: {rule: {from: [{source: {serviceAccounts: [a/b], namespaces: [a]}}]}}}
      says: ConflictingFields refused
    needless-provider: {mistake: {policy: {extra: "provider: {name: login}"}}, says: InvalidProvider refused}
    two-targets:
      mistake:
        policy: {extra: "selector: {matchLabels: {app: web}}, targetRefs: [{group: '', kind: Service, name: web}]"}
      says: ConflictingTargets refused
    wildcard-selector: {mistake: {policy: {extra: "selector: {matchLabels: {app: 'w*'}}"}}, says: InvalidSelector refused}
    bad-mode: {mistake: {mtls: {mode: LAX}}, says: InvalidMode refused}
    ports-without-selector:
      mistake: {mtls: {extra: "portLevelMtls: {8080: {mode: STRICT}}"}}
      says: SelectorRequired refused

# Other mistakes.
- given: {service: {}, ingress: {}, pod: {}}
  alone: true
  hostless: true
  rows:
    principal-with-scheme:
      mistake: {policy: {action: DENY, rule: {from: [{source: {principals: ["spiffe://cluster.local/ns/a/sa/b"]}}]}}}
      says: InvalidPrincipal
      gets: web
    deny-without-rules: {mistake: {policy: {action: DENY, rule: ""}}, says: NoRules ignored}
    policy-for-waypoint:
      mistake: {policy: {extra: "targetRefs: [{group: '', kind: Service, name: web}]"}}
      says: NotTransportPolicy
      gets: web
    impossible-principal:
      mistake: {policy: {action: DENY, rule: {from: [{source: {principals: [shop/web]}}]}}}
      says: ImpossiblePrincipal
      gets: status 403
    impossible-namespace:
      mistake: {policy: {action: DENY, rule: {from: [{source: {namespaces: ["batch,shop"]}}]}}}
      says: ImpossiblePrincipal
      gets: status 403
    impossible-account:
      mistake: {policy: {action: DENY, rule: {from: [{source: {serviceAccounts: ["batch:job"]}}]}}}
      says: ImpossiblePrincipal
      gets: status 403
    strict-mtls:
      mistake: {mtls: {namespace: istio-system, mode: STRICT}}
      says: PublicHostsClosed closed 403
      hostless: false
    second-mtls: {given: {mtls: {}}, mistake: {mtls new: {year: 2025, mode: STRICT}}, says: Outranked ignored}
    selector-in-root:
      mistake:
        mtls: {name: <row>, namespace: istio-system, mode: STRICT, extra: "selector: {matchLabels: {app: web}}"}
      says: SelectorIgnored ignored
    bad-compiled-policy:
      mistake:
        file:
          file: manifests/<row>.policy.yaml
          text: {name: app, namespace: <row>, scope: NAMESPACE, action: PERMIT, groups: []}
      says: InvalidAuthorization refused
    compiled-name-taken:
      given: {policy: {}}
      mistake:
        file:
          file: manifests/<row>.policy.yaml
          text: {name: app, namespace: <row>, scope: NAMESPACE, action: ALLOW, groups: []}
      says: NameTaken ignored
    no-listed-policy: {mistake: {pod: {authorization-policies: <row>/lost}}, says: PolicyNotFound, gets: status 403}
    bypassed-waypoint:
      given:
        setting: {line: "hbone-port: <own-port>"}
      mistake: {service: {labels: {istio.io/use-waypoint: envoy, istio.io/ingress-use-waypoint: "true"}}}
      says: IngressBypassesWaypoint closed 403
    bad-policy-list: {mistake: {pod: {authorization-policies: lost}}, says: InvalidPolicyKey, gets: status 403}

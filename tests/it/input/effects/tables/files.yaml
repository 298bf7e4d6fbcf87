# Mistakes in files, and objects that cannot be decoded.
groups:

# A working file is damaged.
- given: {service: {}, ingress: {}}
  before: {}
  hostless: true
  rows:
    bad-yaml: {mistake: {ingress: {service: lost, extra: "["}}, says: InvalidYaml refused}
    key-twice: {mistake: {ingress: {extra: "rules: []"}}, says: DuplicateKey refused}
    emptied: {mistake: {ingress: {text: ""}}, says: EmptyFile refused}
    no-kind: {mistake: {ingress: {typo: {"kind: Ingress": ""}}}, says: NotAnObject refused}
    bad-json:
      given:
        ingress:
          file: manifests/<row>.json
          text:
            apiVersion: <api>
            kind: Ingress
            metadata: {name: app, namespace: <row>}
            spec: {rules: [{host: <host>}], defaultBackend: {service: {name: web, port: {number: 80}}}}
      mistake: {ingress: {typo: {"]}}": "]"}}}
      says: InvalidJson refused
    nested: {mistake: {ingress: {item: "- ", text: "<object>status:\n<300 times item>a\n"}}, says: TooComplex refused}

# A working object becomes invalid, or too large.
- given: {service: {}, ingress: {}}
  before: {}
  gets: web
  rows:
    old-version: {mistake: {ingress: {api: extensions/v1beta1}}, says: UnsupportedVersion refused}
    no-rules: {mistake: {ingress: {rules: ""}}, says: EmptyIngress refused, hostless: true}
    no-valid-rule: {mistake: {ingress: {label: "https://app"}}, says: NoUsableRule refused, hostless: true}
    rules-without-dash: {mistake: {ingress: {spec: "rules: <rule>"}}, says: WrongType refused, hostless: true}
    bad-name: {mistake: {ingress: {name: My_App}}, says: InvalidName refused, hostless: true}
    too-many-ports:
      mistake: &too-many-ports
        ingress:
          paths: <101 times item><entry>
          item: "{path: '/#', pathType: Exact, backend: {service: {name: web, port: {number: 1#}}}}, "
      says: OverBudget kept_previous
    too-many-ports-new: {before: null, mistake: *too-many-ports, says: OverBudget closed 503, gets: status 503}
    too-large-with-guard:
      mistake: {ingress: {item: "{}, ", extra: "tls: [<100000 times item>]", denylist-source-range: 10.0.0.0/8}}
      says: GuardNotApplied closed 503
      gets: status 503

# The Ingress is not read.
- given: {service: {}, ingress: {}}
  without: {ingress: null}
  hostless: true
  rows:
    misnamed: {mistake: {ingress: {file: manifests/<row>.yml.txt}}, says: MisnamedFile ignored}
    other-kind: {mistake: {ingress: {api: traefik.io/v1alpha1, kind: IngressRoute}}, says: UnknownKind, gets: status 404}
    deep-folder:
      mistake: {ingress: {item: a/, file: manifests/<row>.d/<17 times item>app.yaml}}
      says: TooDeep ignored

# A file or a document is added.
- given: {service: {}, ingress: {}}
  hostless: true
  rows:
    twice-in-file: {mistake: {ingress copy: {name: app, service: lost}}, says: Duplicate refused}
    twice-in-folder:
      mistake: {ingress copy: {name: app, service: lost, file: manifests/<row>.z.yaml}}
      says: Duplicate refused
    settings-in-folder:
      mistake: {file: {file: manifests/settings.yaml, text: "force-ssl-redirect: true"}}
      says: SettingsFile ignored
      alone: true

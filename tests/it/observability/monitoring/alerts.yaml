# Input of `promtool test rules`. The time starts at 0, and 864000 seconds are ten days.
# prometheus.rs extracts the rule files, without the descriptions that are constant.
rule_files: [prometheus-rule.yaml, ca-prometheus-rule.yaml]
tests:
- name: health, close to each threshold
  interval: 1m
  input_series:
  # Eleven days of 90, and a third of three days.
  - { series: 'nginx_ingress_controller_ssl_expire_time_seconds{host="a",identifier="1"}', values: 950400x420 }
  - { series: 'portcullis_certificate_lifetime_seconds{host="a",identifier="1"}', values: 7776000x420 }
  - { series: 'portcullis_certificate_intermediate_expire_time_seconds{host="a",identifier="1"}', values: 900000x420 }
  - { series: 'nginx_ingress_controller_ssl_expire_time_seconds{host="a",identifier="2"}', values: 111600x420 }
  - { series: 'portcullis_certificate_lifetime_seconds{host="a",identifier="2"}', values: 259200x420 }
  - { series: 'portcullis_certificate_replacement_needed{verdict="renewal_overdue"}', values: 1x10 stale }
  - { series: 'portcullis_revocation_certificates{verdict="good"}', values: 9x420 }
  - { series: 'portcullis_revocation_certificates{verdict="unknown"}', values: 1x300 0x120 }
  - { series: 'portcullis_watch_up{source="secrets"}', values: 0x3 1x420 }
  - { series: nginx_ingress_controller_config_last_reload_successful, values: 0x3 1x420 }
  - { series: portcullis_manifests_refused_since_timestamp_seconds, values: 60x3 stale }
  - { series: portcullis_restart_pending, values: 1x10 0x420 }
  - { series: portcullis_ready, values: 0x8 1x420 }
  - { series: 'nginx_ingress_controller_leader_election_status{pod="p"}', values: 1x10 0x420 }
  - { series: 'nginx_ingress_controller_leader_election_status{pod="q"}', values: 0x12 1x420 }
  - { series: 'portcullis_diagnostics{severity="warning",reason="A"}', values: 5x420 }
  - { series: 'portcullis_diagnostics{severity="error",reason="B"}', values: 1x20 stale }
  - { series: 'portcullis_unenforced_guards{reason="UnenforcedPolicy"}', values: 1x8 stale }
  - { series: 'portcullis_unenforced_guards{reason="GuardRemoved"}', values: 1x420 }
  - { series: 'portcullis_issuance_names{state="failed"}', values: 1x25 stale }
  - { series: 'portcullis_issuance_names{state="covered"}', values: 9x420 }
  - { series: 'portcullis_acme_asks_total{result="refused"}', values: 0+9x420 }
  - { series: 'portcullis_acme_asks_total{result="failed"}', values: 0x20 1x400 }
  # Counters that rose before the test, and are reset by a restart.
  - { series: portcullis_must_staple_unstapled_total, values: 3x100 0x320 }
  - { series: portcullis_panics_total, values: 3x100 0x320 }
  - { series: portcullis_access_log_dropped_lines_total, values: 3x100 0x320 }
  - { series: 'portcullis_load_shed_total{action="request_refused"}', values: 3x100 0x320 }
  - { series: 'portcullis_load_shed_total{action="compression_skipped"}', values: 0+9x420 }
  - { series: 'nginx_ingress_controller_requests{ingress="web",status="404"}', values: 0+96x420 }
  - { series: 'nginx_ingress_controller_requests{ingress="web",status="502"}', values: 0+4x420 }
  - { series: 'nginx_ingress_controller_requests{ingress="idle",status="502"}', values: 7x420 }
  - { series: 'portcullis_memory_used_bytes{part="resident"}', values: 40x420 }
  - { series: 'portcullis_memory_used_bytes{part="sockets"}', values: 9x420 }
  - { series: portcullis_memory_limit_bytes, values: 100x420 }
  - { series: 'citadel_server_root_cert_expiry_timestamp{pod="p"}', values: 2700000x420 }
  - { series: 'portcullis_ca_root_lifetime_seconds{pod="p"}', values: 315360000x420 }
  - { series: 'citadel_server_cert_chain_expiry_timestamp{pod="p"}', values: 50000x420 }
  - { series: 'portcullis_ca_chain_lifetime_seconds{pod="p"}', values: 86400x420 }
  # A replica that has not loaded the CA.
  - { series: 'citadel_server_root_cert_expiry_timestamp{pod="q"}', values: 0x420 }
  - { series: 'portcullis_ca_root_lifetime_seconds{pod="q"}', values: 0x420 }
  - { series: 'portcullis_ca_leader{pod="p"}', values: 0x5 1x420 }
  - { series: 'portcullis_ca_leader{pod="q"}', values: 0x420 }
  - { series: citadel_secret_controller_secret_failed_count, values: 0x5 1x420 }
  - { series: portcullis_ca_pod_certificate_longest_wait_seconds, values: 20x420 }
  - { series: portcullis_ca_pod_certificate_problem, values: 1x3 0x420 }
  - { series: portcullis_ca_waiting, values: 1 0x420 }
  - { series: portcullis_ca_trust_problem, values: 1x5 0x420 }
  promql_expr_test:
  - { expr: 'count_over_time(ALERTS{alertstate="firing"}[8h])', eval_time: 7h, exp_samples: [] }

- name: certificates, with and without the labels of the Prometheus Operator
  interval: 1m
  input_series:
  - { series: 'nginx_ingress_controller_ssl_expire_time_seconds{host="a",namespace="edge",exported_namespace="shop",secret_name="a",pod="p"}', values: 90000x60 }
  - { series: 'nginx_ingress_controller_ssl_expire_time_seconds{host="a",namespace="edge",exported_namespace="shop",secret_name="a",pod="q"}', values: 90000x60 }
  - { series: 'portcullis_certificate_lifetime_seconds{host="a",namespace="edge",exported_namespace="shop",secret_name="a",pod="p"}', values: 7776000x60 }
  - { series: 'nginx_ingress_controller_ssl_expire_time_seconds{host="b",namespace="shop",secret_name="b"}', values: 600x60 }
  - { series: 'portcullis_certificate_lifetime_seconds{host="b",namespace="shop",secret_name="b"}', values: 7776000x60 }
  - { series: 'portcullis_certificate_intermediate_expire_time_seconds{host="c",namespace="shop",secret_name="c"}', values: 90000x60 }
  - { series: 'portcullis_certificate_lifetime_seconds{host="c",namespace="shop",secret_name="c"}', values: 7776000x60 }
  - { series: 'portcullis_certificate_replacement_needed{namespace="shop",secret_name="d",verdict="revoked"}', values: 1x60 }
  - { series: 'portcullis_certificate_replacement_needed{namespace="shop",secret_name="e",verdict="revocation_announced"}', values: 1x60 }
  - { series: 'portcullis_certificate_replacement_needed{namespace="shop",secret_name="f",verdict="renewal_overdue"}', values: 1x60 }
  - { series: 'portcullis_certificate_held{namespace="shop",secret_name="g",reason="StagingCertificate"}', values: 1x60 }
  - { series: 'nginx_ingress_controller_ssl_expire_time_seconds{host="i",secret_name="spare:i"}', values: 7776000x60 }
  - { series: 'portcullis_issuance_names{state="failed"}', values: 1x60 }
  - { series: 'portcullis_acme_asks_total{result="failed"}', values: 0+1x60 }
  - { series: 'portcullis_certificate_not_kept{namespace="shop",secret_name="g",fallback="held"}', values: 1x60 }
  - { series: 'portcullis_certificate_rejected{namespace="shop",secret_name="h",reason="StagingCertificate"}', values: 1x60 }
  - { series: 'portcullis_certificate_rejected{namespace="shop",secret_name="b",reason="CertificateExpired"}', values: 1x60 }
  - { series: 'portcullis_expiry_time_seconds{kind="client_ca",namespace="shop",name="soon"}', values: 7200x60 }
  - { series: 'portcullis_expiry_warning_time_seconds{kind="client_ca",namespace="shop",name="soon"}', values: 600x60 }
  - { series: 'portcullis_expiry_time_seconds{kind="client_ca",namespace="shop",name="later"}', values: 90000x60 }
  - { series: 'portcullis_expiry_warning_time_seconds{kind="client_ca",namespace="shop",name="later"}', values: 80000x60 }
  - { series: 'portcullis_revocation_certificates{verdict="unknown"}', values: 2x420 }
  - { series: portcullis_must_staple_unstapled_total, values: 0+1x60 }
  alert_rule_test:
  - alertname: PortcullisCertificateExpires
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: warning, host: a, namespace: edge, exported_namespace: shop, secret_name: a }
      exp_annotations: { summary: "The certificate of a expires in 1d 0h 0m 0s", description: "Secret shop/a should have been renewed already." }
  - alertname: PortcullisCertificateExpired
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: critical, host: b, namespace: shop, secret_name: b }
      exp_annotations: { summary: "The certificate of b has expired", description: "Clients reject the certificate in Secret shop/b." }
  - alertname: PortcullisIntermediateExpires
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: warning, namespace: shop, secret_name: c }
      exp_annotations: { summary: "A CA certificate in Secret shop/c expires before its leaf" }
  - alertname: PortcullisCertificateHeld
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: critical, namespace: shop, secret_name: g, reason: StagingCertificate }
      exp_annotations: { summary: "The renewal of Secret shop/g is held (StagingCertificate)" }
  - alertname: PortcullisCertificateNotKept
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: critical, namespace: shop, secret_name: g, fallback: held }
      exp_annotations: { summary: "A new pod would not serve the held certificate of Secret shop/g" }
  - alertname: PortcullisRenewalMissed
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: warning, host: i }
      exp_annotations: { summary: "The certificate of i was not renewed: clients get a spare that is valid until 1970-04-01 00:00:00 +0000 UTC" }
  - alertname: PortcullisCertificateNotIssued
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: warning }
      exp_annotations: { summary: "ACME or the local CA does not issue a certificate that is due" }
  - alertname: PortcullisAcmeAskFails
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: warning, result: failed }
      exp_annotations: { summary: "New customer domains get no certificate (failed)" }
  - alertname: PortcullisCertificateRejected
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: critical, namespace: shop, secret_name: h, reason: StagingCertificate }
      exp_annotations: { summary: "Clients reject what is served for Secret shop/h (StagingCertificate)" }
  - alertname: PortcullisTrustExpires
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: warning, kind: client_ca, namespace: shop, name: soon }
      exp_annotations: { summary: "The client_ca in shop/soon expires soon or has expired" }
  - alertname: PortcullisCertificateRevoked
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: critical, namespace: shop, secret_name: d }
      exp_annotations: { summary: "The certificate in Secret shop/d is revoked" }
  - alertname: PortcullisRevocationAnnounced
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: critical, namespace: shop, secret_name: e }
      exp_annotations: { summary: "The CA requests an early renewal of Secret shop/e" }
  - alertname: PortcullisRenewalOverdue
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: warning, namespace: shop, secret_name: f }
      exp_annotations: { summary: "Secret shop/f was not renewed in the window that its CA suggests" }
  - alertname: PortcullisRevocationUnknown
    eval_time: 7h
    exp_alerts:
    - exp_labels: { severity: info }
      exp_annotations: { summary: "A revocation of 2 certificates would not be noticed" }
  - alertname: PortcullisMustStapleUnstapled
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: critical }
      exp_annotations: { summary: "Certificates that require OCSP stapling are served without a staple" }

- name: the gateway, in a pod and elsewhere
  interval: 1m
  input_series:
  - { series: 'portcullis_watch_up{instance="i",pod="p",source="secrets"}', values: 0x60 }
  - { series: 'nginx_ingress_controller_config_last_reload_successful{instance="i"}', values: 0x60 }
  - { series: 'portcullis_manifests_refused_since_timestamp_seconds{instance="i",place="a.yaml:3"}', values: 60x60 }
  - { series: 'portcullis_restart_pending{instance="i"}', values: 2x60 }
  - { series: 'portcullis_ready{instance="i"}', values: 0x60 }
  - { series: 'nginx_ingress_controller_leader_election_status{controller_class="inner"}', values: 0x60 }
  - { series: 'nginx_ingress_controller_leader_election_status{controller_class="outer"}', values: 1x60 }
  - { series: 'portcullis_diagnostics{severity="error",reason="SecretNotFound"}', values: 3x60 }
  - { series: 'portcullis_unenforced_guards{reason="UnenforcedPolicy"}', values: 2x60 }
  - { series: 'nginx_ingress_controller_requests{namespace="shop",ingress="web",status="200"}', values: 0+90x60 }
  - { series: 'nginx_ingress_controller_requests{namespace="shop",ingress="web",status="502"}', values: 0+10x60 }
  - { series: 'portcullis_load_shed_total{instance="i",action="request_buffer_full"}', values: 0+1x60 }
  - { series: 'portcullis_memory_used_bytes{instance="i",part="resident"}', values: 40x60 }
  - { series: 'portcullis_memory_used_bytes{instance="i",part="sockets"}', values: 20x60 }
  - { series: 'portcullis_memory_limit_bytes{instance="i"}', values: 100x60 }
  - { series: 'portcullis_access_log_dropped_lines_total{instance="i"}', values: 0+1x60 }
  - { series: 'portcullis_panics_total{instance="i"}', values: 0x30 1x30 }
  alert_rule_test:
  - alertname: PortcullisWatchDown
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: warning, instance: i, pod: p, source: secrets }
      exp_annotations: { summary: "p receives no updates of secrets" }
  - alertname: PortcullisManifestsRefused
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: warning, instance: i, place: "a.yaml:3" }
      exp_annotations:
        summary: "i refuses its manifests because of a.yaml:3"
        description: "All edits are waiting since 1970-01-01 00:01:00 +0000 UTC. For the repair, run `portcullis problems`."
  - alertname: PortcullisSettingsRejected
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: warning, instance: i }
      exp_annotations: { summary: "i rejected the settings, or failed to restart with them" }
  - alertname: PortcullisRestartPending
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: info, instance: i }
      exp_annotations: { summary: "i has 2 changed settings that require a restart" }
  - alertname: PortcullisNotReady
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: critical, instance: i }
      exp_annotations: { summary: "i is not ready" }
  - alertname: PortcullisNoLeader
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: warning, controller_class: inner }
      exp_annotations: { summary: "No replica updates the status of Ingresses or creates Events" }
  - alertname: PortcullisGuardNotEnforced
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: warning, reason: UnenforcedPolicy }
      exp_annotations: { summary: "Requests are served without 2 guards: UnenforcedPolicy" }
  - alertname: PortcullisFindings
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: warning, reason: SecretNotFound }
      exp_annotations: { summary: "3 objects have errors: SecretNotFound" }
  - alertname: PortcullisServerErrors
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: warning, namespace: shop, ingress: web }
      exp_annotations: { summary: "10% of the requests to Ingress shop/web fail" }
  - alertname: PortcullisShedsLoad
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: warning, instance: i, action: request_buffer_full }
      exp_annotations: { summary: "i is overloaded and refuses or ends requests: request_buffer_full" }
  - alertname: PortcullisMemoryScarce
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: warning, instance: i }
      exp_annotations: { summary: "i uses 60% of its memory limit, and does not compress responses" }
  - alertname: PortcullisAccessLogDropped
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: warning, instance: i }
      exp_annotations: { summary: "i drops lines of the access log" }
  - alertname: PortcullisPanic
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: warning, instance: i }
      exp_annotations: { summary: "i panicked: please report this bug" }

- name: the workload CA
  interval: 1m
  input_series:
  - { series: 'citadel_server_root_cert_expiry_timestamp', values: 176400x60 }
  - { series: 'portcullis_ca_root_lifetime_seconds', values: 315360000x60 }
  - { series: 'citadel_server_cert_chain_expiry_timestamp', values: 90000x60 }
  - { series: 'portcullis_ca_chain_lifetime_seconds', values: 31536000x60 }
  - { series: 'portcullis_ca_leader', values: 0x60 }
  - { series: 'citadel_secret_controller_secret_failed_count{instance="i"}', values: 0+1x60 }
  - { series: 'portcullis_ca_pod_certificate_longest_wait_seconds', values: 90x60 }
  - { series: 'portcullis_ca_pod_certificate_problem', values: 1x60 }
  - { series: 'portcullis_ca_waiting', values: 1x60 }
  - { series: 'portcullis_ca_trust_problem', values: 1x60 }
  alert_rule_test:
  - alertname: PortcullisCaRootExpires
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: critical }
      exp_annotations: { summary: "The root certificate of the mesh expires in 2d 0h 0m 0s" }
  - alertname: PortcullisCaChainExpires
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: critical }
      exp_annotations: { summary: "The signing certificate of the mesh expires in 1d 0h 0m 0s" }
  - alertname: PortcullisCaWithoutLeader
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: critical }
      exp_annotations: { summary: "No replica of the CA writes Secrets and ConfigMaps" }
  - alertname: PortcullisCaWaiting
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: critical }
      exp_annotations: { summary: "A replica of the CA has no signing certificate for the published roots" }
  - alertname: PortcullisCaTrustProblem
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: warning }
      exp_annotations: { summary: "The CA refuses a signing certificate, or its roots or revocation lists need attention" }
  - alertname: PortcullisCaSecretsFail
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: warning, instance: i }
      exp_annotations: { summary: "The CA cannot update some Secrets of ServiceAccounts", description: "The log of i names them." }
  - alertname: PortcullisPodCertificatesWait
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: critical }
      exp_annotations: { summary: "A pod has waited 1m 30s for its certificate, and cannot start or renew it" }
  - alertname: PortcullisPodCertificatesUnavailable
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: warning }
      exp_annotations: { summary: "The CA cannot sign pod certificates or publish its ClusterTrustBundle" }
- name: backends that hang or slow down, beside long polls, users who leave and limited scanners
  interval: 1m
  input_series:
  - { series: 'portcullis_requests_abandoned_total{namespace="shop",ingress="hung"}', values: 0+60x60 }
  - { series: 'nginx_ingress_controller_requests{namespace="shop",ingress="hung",status="504"}', values: 0+60x60 }
  - { series: 'portcullis_requests_abandoned_total{namespace="shop",ingress="impatient"}', values: 0+19x60 }
  - { series: 'nginx_ingress_controller_requests{namespace="shop",ingress="impatient",status="499"}', values: 0+81x60 }
  - { series: 'nginx_ingress_controller_requests{namespace="shop",ingress="impatient",status="504"}', values: 0+19x60 }
  - { series: 'portcullis_requests_limited_total{namespace="shop",ingress="scanned"}', values: 0+900x60 }
  - { series: 'nginx_ingress_controller_requests{namespace="shop",ingress="scanned",status="503"}', values: 0+900x60 }
  - { series: 'nginx_ingress_controller_requests{namespace="shop",ingress="scanned",status="200"}', values: 0+60x60 }
  - { series: 'portcullis_requests_abandoned_total{namespace="shop",ingress="quiet"}', values: 0+1x60 }
  - { series: 'nginx_ingress_controller_requests{namespace="shop",ingress="quiet",status="504"}', values: 0+1x60 }
  - { series: 'nginx_ingress_controller_header_duration_seconds_bucket{namespace="shop",ingress="slowed",le="0.1"}', values: 0+60x40 2400x19 }
  - { series: 'nginx_ingress_controller_header_duration_seconds_bucket{namespace="shop",ingress="slowed",le="5"}', values: 0+60x40 2400x19 }
  - { series: 'nginx_ingress_controller_header_duration_seconds_bucket{namespace="shop",ingress="slowed",le="10"}', values: 0+60x60 }
  - { series: 'nginx_ingress_controller_header_duration_seconds_bucket{namespace="shop",ingress="slowed",le="+Inf"}', values: 0+60x60 }
  - { series: 'nginx_ingress_controller_header_duration_seconds_bucket{namespace="shop",ingress="crawls",le="0.1"}', values: 0+60x40 2400x19 }
  - { series: 'nginx_ingress_controller_header_duration_seconds_bucket{namespace="shop",ingress="crawls",le="5"}', values: 0+60x40 2400x19 }
  - { series: 'nginx_ingress_controller_header_duration_seconds_bucket{namespace="shop",ingress="crawls",le="10"}', values: 0+60x40 2400x19 }
  - { series: 'nginx_ingress_controller_header_duration_seconds_bucket{namespace="shop",ingress="crawls",le="+Inf"}', values: 0+60x60 }
  - { series: 'nginx_ingress_controller_header_duration_seconds_bucket{namespace="shop",ingress="polls",le="0.1"}', values: 0+50x40 2000x19 }
  - { series: 'nginx_ingress_controller_header_duration_seconds_bucket{namespace="shop",ingress="polls",le="5"}', values: 0+50x40 2000x19 }
  - { series: 'nginx_ingress_controller_header_duration_seconds_bucket{namespace="shop",ingress="polls",le="10"}', values: 0+50x40 2000x19 }
  - { series: 'nginx_ingress_controller_header_duration_seconds_bucket{namespace="shop",ingress="polls",le="+Inf"}', values: 0+60x60 }
  - { series: 'nginx_ingress_controller_header_duration_seconds_bucket{namespace="shop",ingress="new-polls",le="0.1"}', values: 0+60x40 2415+15x19 }
  - { series: 'nginx_ingress_controller_header_duration_seconds_bucket{namespace="shop",ingress="new-polls",le="5"}', values: 0+60x40 2415+15x19 }
  - { series: 'nginx_ingress_controller_header_duration_seconds_bucket{namespace="shop",ingress="new-polls",le="10"}', values: 0+60x40 2415+15x19 }
  - { series: 'nginx_ingress_controller_header_duration_seconds_bucket{namespace="shop",ingress="new-polls",le="+Inf"}', values: 0+60x60 }
  - { series: 'nginx_ingress_controller_header_duration_seconds_bucket{namespace="shop",ingress="reports",le="0.1"}', values: 0x60 }
  - { series: 'nginx_ingress_controller_header_duration_seconds_bucket{namespace="shop",ingress="reports",le="5"}', values: 0x60 }
  - { series: 'nginx_ingress_controller_header_duration_seconds_bucket{namespace="shop",ingress="reports",le="10"}', values: 0+60x60 }
  - { series: 'nginx_ingress_controller_header_duration_seconds_bucket{namespace="shop",ingress="reports",le="+Inf"}', values: 0+60x60 }
  alert_rule_test:
  - { alertname: PortcullisServerErrors, eval_time: 1h, exp_alerts: [] }
  - alertname: PortcullisRequestsAbandoned
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: warning, namespace: shop, ingress: hung }
      exp_annotations: { summary: "Clients give up on 100% of the requests to Ingress shop/hung" }
  - alertname: PortcullisResponsesSlow
    eval_time: 1h
    exp_alerts:
    - exp_labels: { severity: warning, namespace: shop, ingress: slowed }
      exp_annotations: { summary: "Responses of Ingress shop/slowed take 7.5s, over five times as long as before" }
    - exp_labels: { severity: warning, namespace: shop, ingress: crawls }
      exp_annotations: { summary: "Responses of Ingress shop/crawls take 10s, over five times as long as before" }

- name: hosts and ports that fail, through a rollout and with changing reasons
  interval: 1m
  input_series:
  - { series: 'portcullis_host_failing{host="shop",reason="CertificateRejected",pod="old"}', values: 1x9 stale }
  - { series: 'portcullis_host_failing{host="shop",reason="HandshakesFail",pod="new"}', values: _x11 1x9 stale }
  - { series: 'nginx_ingress_controller_requests{host="shop",status="200",pod="old"}', values: 0+9x7 stale }
  - { series: 'nginx_ingress_controller_requests{host="shop",status="308"}', values: 0+9x30 }
  - { series: 'nginx_ingress_controller_requests{host="healthy",status="200"}', values: 0+9x30 }
  - { series: 'portcullis_host_failing{host="api",reason="EndpointUnhealthy"}', values: 1x2 stale }
  - { series: 'portcullis_host_failing{host="api",reason="NoEndpoints"}', values: _x3 1x3 stale }
  - { series: 'portcullis_port_failing{port="5432",transport="TCP",reason="NoEndpoints"}', values: 1x20 stale }
  alert_rule_test:
  - alertname: PortcullisHostFails
    eval_time: 6m
    exp_alerts:
    - exp_labels: { severity: critical, host: shop, reason: CertificateRejected }
      exp_annotations: { summary: "Host shop fails its clients (CertificateRejected)" }
    - exp_labels: { severity: critical, host: api, reason: NoEndpoints }
      exp_annotations: { summary: "Host api fails its clients (NoEndpoints)" }
  - alertname: PortcullisHostFails
    eval_time: 10m
    exp_alerts:
    - exp_labels: { severity: critical, host: shop, reason: CertificateRejected }
      exp_annotations: { summary: "Host shop fails its clients (CertificateRejected)" }
  - alertname: PortcullisHostFails
    eval_time: 13m
    exp_alerts:
    - exp_labels: { severity: critical, host: shop, reason: HandshakesFail }
      exp_annotations: { summary: "Host shop fails its clients (HandshakesFail)" }
  - alertname: PortcullisPortFails
    eval_time: 6m
    exp_alerts:
    - exp_labels: { severity: critical, port: "5432", transport: TCP, reason: NoEndpoints }
      exp_annotations: { summary: "TCP port 5432 fails its clients (NoEndpoints)" }
  promql_expr_test:
  - { expr: ALERTS, eval_time: 24m, exp_samples: [] }

- name: failed handshakes beside plain HTTP, and server errors without a working client
  interval: 1m
  input_series:
  - { series: 'portcullis_host_failing{host="shop",reason="HandshakesFail",pod="p"}', values: 1x30 }
  - { series: 'nginx_ingress_controller_requests{host="shop",status="200",pod="p"}', values: 0+9x30 }
  - { series: 'portcullis_host_failing{host="api",reason="ServerErrors",pod="p"}', values: 1x30 }
  alert_rule_test:
  - alertname: PortcullisHostFails
    eval_time: 10m
    exp_alerts:
    - exp_labels: { severity: critical, host: shop, reason: HandshakesFail }
      exp_annotations: { summary: "Host shop fails its clients (HandshakesFail)" }
    - exp_labels: { severity: critical, host: api, reason: ServerErrors }
      exp_annotations: { summary: "Host api fails its clients (ServerErrors)" }

- name: scanners and short outages
  interval: 1m
  input_series:
  - { series: 'portcullis_tls_handshake_failures_total{host="shop",cause="protocol_version"}', values: 0+900x30 }
  - { series: 'portcullis_tls_handshake_failures_total{host="_unknown",cause="alert_unknown_ca"}', values: 0+900x30 }
  - { series: 'nginx_ingress_controller_requests{host="shop",status="404",pod="p"}', values: 0+900x30 }
  # The only working client is connected to the other replica.
  - { series: 'portcullis_host_failing{host="shop",reason="HandshakesFail",pod="p"}', values: 1x30 }
  - { series: 'nginx_ingress_controller_requests{host="shop",status="200",pod="q"}', values: 0+1x30 }
  - { series: 'portcullis_host_failing{host="fuzzed",reason="ServerErrors",pod="p"}', values: 1x30 }
  - { series: 'nginx_ingress_controller_requests{host="fuzzed",status="200",pod="p"}', values: 0+1x30 }
  - { series: 'portcullis_host_failing{host="idle",reason="HandshakesFail"}', values: 1x3 stale }
  - { series: 'portcullis_port_failing{port="5432",transport="TCP",reason="NoEndpoints"}', values: 1x3 stale }
  promql_expr_test:
  - { expr: 'count_over_time(ALERTS[1h])', eval_time: 30m, exp_samples: [] }

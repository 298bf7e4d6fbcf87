// Answers of the JSON API as far as the page reads them (docs/admin-api.md), and types that all its files use.

/** RFC 3339, in UTC. */
type Time = string;
type State = "fails" | "degraded" | "works";
type StepState = State | "unchecked";
type Query = Record<string, string | string[] | number | boolean | null | undefined>;

/** Content of an element. Strings become text; `false` and missing values are left out. */
type Child = Node | string | false | null | undefined | Child[];

/** Everything that a view depends on, from the fragment of the URL. */
interface Place {
  view: string;
  name: string;
  query: Partial<Record<string, string>>;
}

interface Overview {
  now: Time;
  starting: boolean;
  not_ready_because: string | null;
  waiting_edits: string | null;
  sentence: Clause[];
  counts: Record<State, number>;
  newest: Verdict | null;
  expiring: { host: string; expires: Time; soon: boolean }[];
  changes: Change[];
  traffic: Traffic;
}

interface Clause {
  text: string;
  state: State;
  topic: string;
}

interface Verdict {
  host: string;
  state: State;
  tls: string;
  symptom: string;
  cause: string | null;
  message: string | null;
  since: Time | null;
  more: number;
  endpoints: { ready: number; all: number };
  rate: number;
  error_rate: number;
  abandoned_rate: number;
  latency_ms: number | null;
  minutes: [attempts: number, errors: number][];
  expires: Time | null;
  soon: boolean;
  access: string | null;
  access_variants: (string | null)[];
  configuration_errors: number;
}

interface Port {
  port: number;
  address: string | null;
  protocol: string;
  setting: string | null;
  listener: string | null;
  hostname: string | null;
  hosts: number | null;
  object: string | null;
  state: State;
  message: string | null;
  since: Time | null;
  access_rules: AccessRule[];
  backends: (Weighted & { backend: string | null; addresses: Address[] })[];
}

interface Weighted {
  weight?: number;
  total_weight?: number;
}

interface AccessRule {
  text: string;
  required: boolean;
}

interface Host extends Verdict {
  listeners: string[];
  problems: Problem[];
  diagnostics: Diagnostic[];
  changes: Change[];
  traffic: Traffic;
  routes: Route[];
  errors: HostError[];
  denied: HostError[];
  certificates: Certificate[];
  negotiated: (HandshakeCounts & { since: Time }) | null;
}

type Parameter = "versions" | "cipher_suites" | "groups" | "key_types";

interface HandshakeCounts extends Record<Parameter, Record<string, { count: number; last: Time }>> {
  handshakes: number;
  resumed: number;
  http3: number;
  post_quantum: number;
}

interface HostHandshakes extends HandshakeCounts {
  host: string;
}

interface ObjectRef {
  kind: string;
  namespace: string;
  name: string;
  site?: string;
}

interface Repair {
  text: string;
  code: string;
}

interface Problem {
  state: State;
  cause: string;
  symptom: string;
  message: string;
  repair: Repair;
  since: Time;
  hosts: string[];
  more_hosts: number;
  ports: string[];
  more_ports: number;
  preceded_by: Change | null;
}

interface Diagnostic {
  severity: "error" | "warning";
  file?: string;
  object?: ObjectRef;
  field: string;
  reason: string;
  message: string;
}

interface Change {
  at: Time;
  text: string;
  object: string;
  file?: string;
  detail: string;
  hosts: string[];
  more_hosts: number;
  effect: State | null;
}

type Line = "s2" | "s3" | "s4" | "s5" | "p50" | "p99" | "handshakes" | "handshakes_failed" | "connections";

interface Traffic extends Record<Line, number[] | null> {
  step: number;
  end: Time;
  marks: Change[];
}

interface Route extends Weighted {
  path: string;
  path_type: string;
  conditions: string[];
  ingress: string;
  site?: string;
  file?: string;
  line?: number;
  kind?: string;
  backend: string | null;
  standby?: string;
  status?: number;
  protocol: string;
  canary?: true;
  canary_by?: string[];
  relayed?: true;
  access_rules: AccessRule[];
  unavailable: string | null;
  addresses: Address[];
}

interface Address {
  address: string;
  state: "ready" | "starting" | "other_zone" | "not_ready" | "unreachable" | "unhealthy" | "ejected" | "denied";
  since: Time | null;
}

interface HostError {
  reason: string;
  text: string;
  status: number | null;
  endpoint: string | null;
  policy: string | null;
  count: number;
  first: Time;
  last: Time;
  clients: { network: string; count: number }[];
}

interface Expiring {
  kind: string;
  object: string;
  subject: string | null;
  issuer: string;
  not_before: string;
  expires: string;
  warning_from: string;
}

interface Certificate {
  names: string[];
  addresses: string[];
  hosts: string[];
  secret: string | null;
  file?: string;
  default: boolean;
  state: "valid" | "fake" | "expired" | "not_yet_valid" | "revoked";
  not_before: Time;
  expires: Time;
  soon: boolean;
  held: string | null;
  fallback: { kind: "held" | "completed" | "deleted"; kept: boolean } | null;
  serial: string;
  algorithm: string;
  fingerprint: string;
  chain: { subject: string; issuer: string; not_after: Time }[];
  ocsp: { state: string; next_update: Time | null; last_error: string | null };
  revocation: {
    verdict: string;
    crl: { last_error: string | null } | null;
    ari: { window_end: Time | null; last_error: string | null } | null;
  };
}

interface Explanation {
  url: string;
  client: string;
  host: string | null;
  mapped_port: number | null;
  steps: {
    stage: string;
    state: StepState;
    text: string;
    object: string | null;
    file?: string;
    repair: Repair | null;
  }[];
}

interface Status {
  version: string;
  commit: string | null;
  generation: number;
  not_ready_because: string | null;
  started: Time;
  leader: boolean | null;
  settings: { loaded: Time; error: string | null };
  pending_restart: { key: string; reason: string }[];
  last_restart_error: string | null;
  last_crash: { reason: string; at: Time } | null;
  generations: { generation: number; pid: number; state: string }[];
  sources: { name: string; synced: boolean; absent: boolean; last_error: string | null; stale_since: Time | null }[];
  hosts: number;
  routes: number;
  certificates: number;
  endpoints: number;
}

/** By path below `/api/v1`. */
interface Answers {
  overview: Overview;
  verdicts: {
    counts: Record<State, number>;
    rows: number;
    named: string | null;
    hosts: Verdict[];
    services: Port[];
    more_services: number;
  };
  ports: { bind_addresses: string[]; rows: number; ports: Port[] };
  host: Host;
  problems: {
    problems: Problem[];
    diagnostics: Diagnostic[];
    rows: number;
    more: number;
    not_ready_because: string | null;
  };
  explain: Explanation;
  issuance: { served: boolean; state: string; message: string };
  changes: { changes: Change[] };
  expiry: { weeks: number[]; weeks_soon: number[]; rows: number; certificates: Certificate[]; others: Expiring[] };
  handshakes: { since: Time; total: HandshakeCounts; rows: number; hosts: HostHandshakes[] };
  status: Status;
}

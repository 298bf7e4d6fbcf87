// Certificates: a table by time left, a histogram by week, and the details of one.

import { h } from "../dom.js";
import { DAY_MS, distance, isoDate, now, whole, words } from "../format.js";
import { hostLink, link } from "../place.js";
import { code, facts, headCells, rowGroup, small } from "./common.js";

const FALLBACKS = { held: "Renewal held", completed: "Chain completed", deleted: "Source deleted" };
const COLUMNS = {
  Left: "",
  Name: "",
  Key: "wide",
  Source: "wide",
  Issuer: "wide",
  Revocation: "wide",
  Hosts: "wide number",
  Expires: "wide number",
};

/** @param {Certificate} certificate */
const isInvalid = ({ state }) => state !== "valid" && state !== "fake";

/** @param {Certificate} certificate */
const namesOf = ({ names, addresses }) => [...names, ...addresses];

/** @param {Certificate[]} certificates invalid ones first, then fallbacks, then by expiry */
export function certificateTable(certificates) {
  const groups = [...Map.groupBy(certificates, term)].map(([title, all]) =>
    rowGroup(title, headCells(COLUMNS), all.map(certificateRow)),
  );
  return h("table", { class: "certificates" }, groups);
}

/** @param {Expiring[]} others CA certificates, CRLs and client certificates, by expiry */
export function otherTable(others) {
  const head = headCells({ Left: "", Name: "", Object: "wide", Issuer: "wide", Use: "wide", Expires: "wide number" });
  return h(
    "table",
    { class: "certificates" },
    rowGroup("CAs, CRLs and client certificates", head, others.map(otherRow)),
  );
}

/** @param {Expiring} other */
function otherRow({ kind, object, subject, issuer, not_before, expires, warning_from }) {
  const soon = Date.parse(warning_from) <= now;
  return h(
    "tr",
    {},
    Date.parse(expires) < now ? h("td", { class: "left bad" }, "Expired") : timeLeft({ not_before, expires, soon }),
    h("th", { scope: "row", class: "host" }, subject ?? `CRL of ${issuer}`),
    h("td", { class: "wide faint" }, object),
    h("td", { class: "wide" }, issuer),
    h("td", { class: "wide" }, code(kind)),
    h("td", { class: "wide number" }, h("time", { datetime: expires }, isoDate(expires))),
  );
}

/** @param {Certificate} certificate */
function term(certificate) {
  const days = (Date.parse(certificate.expires) - now) / DAY_MS;
  if (isInvalid(certificate)) return "Not valid";
  if (certificate.fallback) return "Different from their source";
  if (days < 7) return "Within 7 days";
  return days < 30 ? "Within 30 days" : "Later";
}

/** @param {Certificate} certificate */
function certificateRow(certificate) {
  const { hosts, algorithm, secret, serial, chain, expires } = certificate;
  const names = namesOf(certificate);
  const name = names[0] ?? "No name";
  const target = hosts.length === 1 ? hostLink(hosts[0]) : link("", { secret, serial });
  return h(
    "tr",
    {},
    isInvalid(certificate) ? h("td", { class: "left bad" }, words(certificate.state)) : timeLeft(certificate),
    h(
      "th",
      { scope: "row", class: "host" },
      hosts.length > 0 ? h("a", { href: target, "data-row": true }, name) : name,
      names.length > 1 && small(` and ${names.length - 1} more`),
      h("p", { class: "phone" }, algorithm),
      certificate.fallback && h("div", {}, fallbackNote(certificate)),
    ),
    h("td", { class: "wide key" }, algorithm),
    h("td", { class: "wide faint secret" }, sourceOf(certificate)),
    h("td", { class: "wide" }, chain[0]?.issuer),
    h("td", { class: "wide" }, revocation(certificate)),
    h("td", { class: "wide number" }, hostCount(certificate)),
    h("td", { class: "wide number" }, h("time", { datetime: expires }, isoDate(expires))),
  );
}

/** @param {Certificate} certificate */
function hostCount({ hosts, default: isDefault }) {
  if (!isDefault) return whole(hosts.length);
  return hosts.length > 0 ? [whole(hosts.length), small("and all other names")] : "all other names";
}

/** @param {Pick<Certificate, "not_before" | "expires" | "soon">} certificate */
function timeLeft({ not_before, expires, soon }) {
  const end = Date.parse(expires);
  const share = Math.max(0, end - now) / Math.max(1, end - Date.parse(not_before));
  const tone = soon ? "warn" : "";
  const bar = h(
    "svg",
    { class: "life", "aria-hidden": true },
    h("rect", { width: "100%", height: 3 }),
    h("rect", { class: `rest ${tone}`, width: `${share * 100}%`, height: 3 }),
  );
  return h("td", { class: `left ${tone}` }, distance(expires), bar);
}

/** @param {Certificate} certificate */
function fallbackNote({ fallback, held }) {
  if (!fallback) return null;
  const cause = FALLBACKS[fallback.kind] + (held ? ` (${held})` : "");
  const outlook = fallback.kept ? "a new process serves it too" : "a new process would not serve it";
  return h("span", { class: fallback.kept ? "warn" : "bad" }, `${cause}; ${outlook}`);
}

/** @param {Certificate} certificate */
function staple({ ocsp }) {
  const tone = { revoked: "bad", error: "warn", unknown: "warn" }[ocsp.state];
  return h("span", { class: tone }, words(ocsp.state), ocsp.next_update && `, until ${isoDate(ocsp.next_update)}`);
}

/** @param {Certificate} certificate */
function revocation({ revocation: { verdict } }) {
  const tone = { revoked: "bad", revocation_announced: "bad", renewal_overdue: "warn", unknown: "warn" }[verdict];
  return h("span", { class: tone }, words(verdict));
}

/**
 * @param {number[]} weeks the last one includes all later ones
 * @param {number[]} soon how many of each week expire soon for their lifetime
 */
export function weekHistogram(weeks, soon) {
  const most = Math.max(1, ...weeks);
  const bars = weeks.map((count, week) => {
    const bar = h("rect", { class: soon[week] > 0 && "warn", width: 28, height: 1 + (count / most) * 48 });
    const label = week === weeks.length - 1 ? "later" : `week ${week + 1}`;
    return h("li", {}, h("span", {}, count > 0 && whole(count)), h("svg", { "aria-hidden": true }, bar), small(label));
  });
  return h("ol", { class: "weeks" }, bars);
}

/** @param {Certificate} certificate */
export function certificateDetails(certificate) {
  const { crl, ari } = certificate.revocation;
  const chain = certificate.chain.map(({ subject, not_after: end }) => {
    const validity =
      Date.parse(end) < now
        ? h("p", { class: "bad" }, `expired ${isoDate(end)}, ${distance(end)} ago`)
        : h("p", { class: "faint" }, `until ${isoDate(end)}, ${distance(end)} left`);
    return h("li", {}, h("strong", {}, subject || namesOf(certificate)[0]), validity);
  });
  return [
    h("ol", { class: "chain", "aria-label": "Chain" }, chain),
    facts({
      Names: namesOf(certificate).join(", "),
      Issuer: certificate.chain[0]?.issuer,
      Source: sourceOf(certificate),
      Fallback: fallbackNote(certificate),
      Revocation: revocation(certificate),
      "Renew by": ari?.window_end && isoDate(ari.window_end),
      "CRL error": crl?.last_error,
      "ARI error": ari?.last_error,
      Staple: staple(certificate),
      "OCSP error": certificate.ocsp.last_error,
      Serial: code(certificate.serial),
      "SHA-256": code(certificate.fingerprint),
    }),
  ];
}

/** @param {Certificate} certificate */
function sourceOf({ file, secret }) {
  if (file) return file;
  if (!secret) return "generated by the gateway";
  if (/^(issued|spare):/.test(secret)) return "obtained by the gateway";
  return secret.startsWith("/") ? secret : `Secret ${secret}`;
}

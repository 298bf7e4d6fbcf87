// Lists of changes.

import { h } from "../dom.js";
import { exactClock, whole } from "../format.js";
import { commas, faint, hostName, mark, when } from "./common.js";

const NAMED_HOSTS = 2;

/**
 * @param {Change[]} changes
 * @param {{ full?: boolean, withoutHosts?: boolean }} [options] `full` is for the whole width of the page
 */
export function changeList(changes, { full, withoutHosts } = {}) {
  const items = changes.map((change) =>
    h(
      "li",
      {},
      full ? h("time", { datetime: change.at, title: change.at }, exactClock(change.at)) : when(change.at),
      h("div", {}, h("strong", {}, change.text), change.effect && mark(change.effect)),
      faint([change.file ?? change.object, change.detail].filter(Boolean).join(": ")),
      !withoutHosts && affectedHosts(change),
    ),
  );
  return h("ol", { class: full ? "changes full" : "changes" }, items);
}

/** @param {Change} change */
function affectedHosts({ hosts, more_hosts }) {
  const more = hosts.length + more_hosts - NAMED_HOSTS;
  return h("p", {}, commas(hosts.slice(0, NAMED_HOSTS).map(hostName)), more > 0 && ` and ${whole(more)} more`);
}

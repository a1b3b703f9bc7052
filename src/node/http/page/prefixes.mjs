// Shows the largest and the busiest prefixes within the current folder.

/** @import { Group } from "./types.mjs" */
import { get } from "./api.mjs";
import { bytesOf, toUrl } from "./bytes.mjs";
import { element, fillTable, find, tableRow } from "./dom.mjs";
import { count, keyName, printable, size } from "./format.mjs";
import { mayRead, own } from "./login.mjs";
import { poll } from "./poll.mjs";
import { prefixLink, route } from "./route.mjs";

const ROWS = 8;

/** @param {{groups: Group[], others: Group}} survey */
function show({ groups, others }) {
  const all = [...groups, others];
  const writes = all.reduce((sum, group) => sum + group.writes, 0);
  const reads = all.reduce((sum, group) => sum + group.reads, 0);
  /** @param {(group: Group) => number} measure */
  const topBy = (measure) =>
    all
      .filter(measure)
      .sort((a, b) => measure(b) - measure(a))
      .slice(0, ROWS);
  /** @param {Group} group */
  const name = (group) => {
    if (group === others) return groups.length ? "(others)" : "(all)";
    const prefix = bytesOf(group.prefix);
    return element("a", { class: "name", href: prefixLink(prefix) }, printable(keyName(prefix)));
  };
  const largest = topBy((group) => group.bytes);
  const busiest = topBy((group) => group.writes / (writes || 1) + group.reads / (reads || 1));
  fillTable(
    "#largest",
    largest.map((group) => tableRow([name(group), count(group.keys), size(group.bytes)])),
  );
  fillTable(
    "#busiest",
    busiest.map((group) => tableRow([name(group), percent(group.writes, writes), percent(group.reads, reads)])),
  );
  find("#groups").hidden = !all.some((group) => group.keys);
}

/**
 * @param {number} part
 * @param {number} total
 */
const percent = (part, total) => (total ? `${Math.round((100 * part) / total)} %` : "–");

function hide() {
  find("#groups").hidden = true;
}

/** @param {AbortSignal} signal */
async function refresh(signal) {
  if (route.view !== "keys" || !own?.may_monitor || !(await mayRead(route.prefix, signal))) return hide();
  show(await get(`v1/prefixes?prefix=${toUrl(route.prefix)}`, signal));
}

export function startPrefixes() {
  poll(3000, ["route", "rights"], refresh, hide);
}

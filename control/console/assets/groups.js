// The cache groups: their members, and what these have spared the buckets.

import { bytes, count, h, note, percent, plural, section, text, toned } from "./dom.js";
import { table } from "./table.js";

/** The most members of one group in its table. Those that are away come first. */
const ROWS_MAX = 50;

const hitRate = (hits, misses) => hits + misses > 0 ? percent(hits / (hits + misses)) : "-";

function group({ name, region, members, readers }) {
  const sum = key => members.reduce((all, it) => all + it.figures[key], 0);
  const row = ({ host, mount, address, is_away, weight, figures }) => [
    text(host), text(mount), address, is_away ? toned("late", "away") : "up", count(weight), bytes(figures.used_bytes),
    bytes(figures.size_bytes), hitRate(figures.hits, figures.misses), bytes(figures.spared_bytes),
  ];
  const shown = members.toSorted((one, other) => other.is_away - one.is_away).slice(0, ROWS_MAX);
  return [
    h("p", {}, `${name} in ${region} has ${plural(members.length, "member")} and ${plural(readers, "other reader")}. `,
      `It holds ${bytes(sum("used_bytes"))} of ${bytes(sum("size_bytes"))}, and has spared the bucket ${bytes(sum("spared_bytes"))}. `,
      `Hits: ${hitRate(sum("hits"), sum("misses"))}.`),
    table(["Host", "Mount", "Address", "State", "Weight", "Used", "Size", "Hits", "Spared"], shown.map(row), "It has no member."),
    members.length > ROWS_MAX && note(`And ${plural(members.length - ROWS_MAX, "more member")}.`),
  ];
}

/** Nothing while there is no group. */
export const groupsSection = groups => groups.length > 0 && section("groups", "Cache groups", null, ...groups.flatMap(group));

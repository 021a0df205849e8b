// The fullest quotas of the volume, as bars, with a warning before one is full.

import { bar, bytes, count, note, plural, section, table, text, toned } from "./dom.js";

/** A quota is nearly full from this share of one of its limits on. */
const NEARLY_FULL = 0.9;

const share = (used, limit) => (limit ? used / limit : 0);
const fullness = it => Math.max(share(it.used_bytes, it.max_bytes), share(it.used_inodes, it.max_inodes));
const subject = it => it.path ?? (it.kind === "volume" ? "volume" : `${it.kind} ${it.id}`);
const figures = (used, limit, show) => (limit ? `${show(used)} of ${show(limit)}` : show(used));

function state(it) {
  const percent = `${Math.floor(fullness(it) * 100)}%`;
  if (fullness(it) >= 1) return toned("bad", `${percent}, full`);
  return fullness(it) >= NEARLY_FULL ? toned("late", `${percent}, nearly full`) : percent;
}

/** Nothing while the volume has no quota. */
export function quotasSection(lag) {
  const all = lag.quotas ?? [], short = all.filter(it => fullness(it) >= NEARLY_FULL).length;
  const row = it => [
    text(subject(it)), bar(Math.min(fullness(it), 1), 1), state(it), figures(it.used_bytes, it.max_bytes, bytes), figures(it.used_inodes, it.max_inodes, count),
  ];
  return all.length > 0 && section("quotas", "How full are the quotas?", null,
    short > 0 && note(`${plural(short, "quota")} at 90% or more. Remove files, or raise the limit with farshore quota set.`),
    table(["Quota", "Use", "State", "Space", "Inodes"], all.map(row), "The volume has no quota."));
}

// The quotas of the volume as bars, with a warning before one is full: their own page, and the fullest on the lag page.

import { button } from "./actions.js";
import { bar, bytes, count, link, listed, note, plural, section, text, toned } from "./dom.js";
import { table } from "./table.js";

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

const HEADINGS = ["Quota", "Use", "State", "Space", "Inodes"];
const row = it => [
  text(subject(it)), bar(Math.min(fullness(it), 1), 1), state(it), figures(it.used_bytes, it.max_bytes, bytes), figures(it.used_inodes, it.max_inodes, count),
];

export const nearlyFull = lag => (lag.quotas ?? []).filter(it => fullness(it) >= NEARLY_FULL).length;

/** Nothing while the volume has no quota. */
export function quotasSection(lag) {
  const all = lag.quotas ?? [], short = nearlyFull(lag);
  return all.length > 0 && section("quotas", "How full are the quotas?", link({ page: "quotas" }, "All quotas"),
    short > 0 && note(`${plural(short, "quota")} at 90% or more. Remove files, or raise the limit.`), table(HEADINGS, all.map(row)));
}

/** How an action names a quota. A directory whose path is not known has no name. */
const named = it => it.kind === "volume" ? { kind: "directory", of: "/" } : { kind: it.kind, of: it.kind === "directory" ? it.path : String(it.id) };

export function quotasPage(view, latest) {
  const tools = it => named(it).of && [["set_quota", "Change"], ["delete_quota", "Delete"]]
    .map(([action, label]) => [button(view, { action, ...named(it) }, label, subject(it)), " "]);
  const list = ({ quotas, is_counting: isCounting }) => [
    isCounting && note("Usage is still being counted, so these figures are too low."),
    table([...HEADINGS, "Action"], quotas.toSorted((one, other) => fullness(other) - fullness(one)).map(it => [...row(it), tools(it)]), "The volume has no quota."),
  ];
  return { sections: [section("quotas", "Quotas", button(view, { action: "set_quota" }), listed(latest("quotas", 4.9), list),
    note("Space counts the lengths of files, each rounded up to 4 KiB. The trash counts for the volume, users and groups, and snapshots count nowhere."))] };
}

// The picture of the regions: the primary, the others, and the metadata and data that flow to each.

import { button } from "./actions.js";
import { bytes, h, known, link, note, plural, rate, seconds, section, toned } from "./dom.js";
import { has } from "./regions.js";

/** The most regions beside the primary. The table below the picture has all. */
const OTHERS_MAX = 4;

/** Each lane is `[tone, words]`. It is drawn as a broken line unless its tone is `ok` or it is late and moves. */
function metadataLane(region) {
  const { line } = region;
  if (has(region, "fenced", "two_primaries", "diverged")) return ["bad", "does not follow"];
  if (!region.isHeard || line.at_least || !known(line.entries_behind)) return ["grey", "unknown"];
  if (has(region, "tailer")) return ["bad", "stopped"];
  if (line.entries_behind === 0) return ["ok", "up to date"];
  return [has(region, "metadata_late") ? "late" : "ok", `${plural(line.entries_behind, "entry")}, ${seconds(line.metadata_seconds_behind ?? 0)} behind`];
}

function dataLane(region, primary) {
  const { line, rates: [, copying] } = region;
  if (has(region, "fenced", "two_primaries", "diverged")) return ["bad", "does not follow"];
  if (!region.isHeard || line.at_least || !known(line.bytes_behind)) return ["grey", "unknown"];
  const owed = line.blocks_behind > 0 ? `${bytes(line.bytes_behind)} owed, ${seconds(line.data_seconds_behind ?? 0)} behind` : "nothing owed";
  const isCut = has(region, "bucket_down") || (line.blocks_behind > 0 && has(primary, "bucket_down"));
  if (isCut || has(region, "workers", "dispatcher")) return ["bad", `stopped, ${owed}`];
  if (line.pause) return ["late still", `paused, ${owed}`];
  const tone = has(region, "copies_fail") ? "bad" : has(region, "data_late", "history") ? "late" : "ok";
  return [tone, owed + (copying > 0 ? `, copying ${rate(copying)}` : "")];
}

const lane = (what, [tone, words]) => h("p", { class: `lane ${tone}` }, h("b", null, what), ` ${words}`);

function card(view, region, selected) {
  const { name, line, verdict, nodes, bucket, isData, isPrimary } = region, state = line.bucket.state;
  const chip = node => {
    const [tone, word] = node.role === "down" ? ["bad", " down"] : node.trouble ? ["bad", " no vote"] : ["", node.role.endsWith("leader") ? " leads" : ""];
    return h("li", { class: tone }, node.name + word);
  };
  return h("div", { class: `card is-${region.tone}` },
    h("div", { class: "title" },
      h("h3", null, link({ region: name }, name, name === selected.name && "true")),
      toned("grey", isPrimary ? "primary" : isData ? "target" : line.role === "unknown" ? "" : line.role), h("b", { class: `pill ${region.tone}` }, verdict.verdict),
      isData && h("div", { class: "tools" }, button(view, { action: "remove_target", region: name }))),
    nodes.length > 0 && h("ul", { class: "parts", "aria-label": "Nodes" }, nodes.map(chip)),
    h("p", null, toned({ ok: "", unknown: "grey" }[state] ?? "bad", `Bucket ${state}`), " ", toned("grey", bucket?.url ?? "")),
    isPrimary && line.blocks_behind > 0 && h("p", null, `It is owed ${bytes(line.bytes_behind)} from other regions.`));
}

export function picture(view, regions, selected) {
  // While no cluster answers, none is known to be the primary, and nothing is known to flow.
  const primary = regions.find(region => region.isPrimary), others = regions.filter(region => region !== primary);
  // The selected region always has its card, and with that its buttons.
  const shown = others.filter((region, at) => at < OTHERS_MAX || region === selected).sort((one, other) => one.isData - other.isData || one.name.localeCompare(other.name));
  const branch = region => h("li", null,
    primary && h("div", { class: "lanes" }, !region.isData && lane("Metadata", metadataLane(region)), lane("Data", dataLane(region, primary))),
    card(view, region, selected));
  return section("regions", "Regions", button(view, { action: "add_target" }),
    h("div", { class: primary ? "picture" : "picture apart" }, primary && card(view, primary, selected),
      shown.length ? h("ul", { class: "branches" }, shown.map(branch)) : note("No other region has a copy of this volume.")),
    others.length > OTHERS_MAX && note(`These are the ${OTHERS_MAX} worst of ${others.length} other regions. Select another in the table below to see it here.`));
}

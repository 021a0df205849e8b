// The parts of the page about the clusters that show whether the volume can be upgraded, and a node's log.

import { button } from "./actions.js";
import { h, known, link, note, place, plural, section, toned } from "./dom.js";
import { table } from "./table.js";

/** A cold standby node does not run, so it neither answers nor is missed. */
export const runs = node => node.role !== "cold-standby";

/** Compares the volume's version with those that its nodes know. The action's plan checks the same again, and names old clients. */
export function upgrade(view) {
  const { volume } = view;
  if (!volume?.machine) return section("upgrade", "Upgrade", null, note("Unknown: no cluster describes the volume."));
  const nodes = view.nodes.filter(node => runs(node) && [volume.primary, ...volume.mirrors].includes(node.region));
  const newest = Math.max(volume.machine, ...nodes.map(node => node.machine ?? 0));
  const at = `The volume is at version ${volume.machine}.`;
  if (newest === volume.machine) return section("upgrade", "Upgrade", null, h("p", null, `${at} No node that answers knows a later one.`));
  const old = nodes.filter(node => !(node.machine >= newest));
  const row = node => [node.name, node.region, known(node.machine) ? `knows only version ${node.machine}` : "does not say its version"];
  const verdict = old.length ? toned("late", `Version ${newest} waits for ${plural(old.length, "node")}.`)
    : toned("ok", `Ready: every node knows version ${newest}.`);
  return section("upgrade", "Upgrade", !old.length && button(view, { action: "upgrade" }), h("p", null, `${at} `, verdict),
    old.length > 0 && table(["Node", "Region", "Why"], old.map(row)));
}

/** A node's name. For an operator it opens the node's log. */
export const nodeName = (view, node) =>
  view.may_act && runs(node) ? link({ log: node.name }, node.name, place().log === node.name && "true") : node.name;

/** The log of the node that the address names, the newest line first, so that nobody has to scroll to it. */
export function nodeLog(view, latest) {
  const name = place().log;
  if (!name || !view.may_act) return null;
  const { value, error } = latest(`log?node=${encodeURIComponent(name)}`, 1.9);
  return section("log", `Log of ${name}`, link({ log: "" }, "Close"),
    error && note(`Unknown: ${error}`), !value && !error && note("Asking."),
    value && h("pre", { tabindex: 0 }, value.lines.toReversed().join("\n") || "It has logged nothing."),
    value && note(`The newest line is first.${value.earlier ? ` The node has logged ${plural(value.earlier, "line")} before these.` : ""}`));
}

// The page of all volumes, and the switch between them. Each link to a volume loads the page anew, so that no answer about one volume is shown
// for another.

import { button } from "./actions.js";
import { bytes, count, figure, h, note, seconds, section, text, toned } from "./dom.js";
import { table } from "./table.js";

/** The tones of the verdicts. */
const TONES = { down: "bad", broken: "bad", late: "late", unknown: "grey", paused: "late", ok: "ok" };
export const SIZE_COUNTS = "the data that one bucket stores, before compression: also that of the trash and of snapshots, and shared data once";

const address = (name, page) => `/?volume=${encodeURIComponent(name)}#page=${page}`;

export function volumesPage(view) {
  const row = it => [
    h("a", { href: address(it.name, "lag") }, it.name), [h("b", { class: TONES[it.verdict] }, it.verdict), it.why && text(`: ${it.why}`)],
    it.primary || toned("grey", "unknown"), text(it.regions.join(", ")), it.regions.length > 1 ? figure(it.lag_seconds, seconds) : "-",
    figure(it.used_bytes, bytes), figure(it.clients, count),
  ];
  const others = view.volumes.filter(it => it.name !== view.lag.volume);
  return { sections: [
    section("volumes", "Volumes", button(view, { action: "add_volume" }),
      table(["Volume", "State", "Primary", "Regions", "Lag", "Size", "Clients"], view.volumes.map(row), "A token shows only its own volume."),
      note(`The worst comes first. Lag is that of the slowest region. Size counts ${SIZE_COUNTS}.`)),
    view.may_act && others.length > 0 && section("destroy", "Destroy a volume", null,
      h("details", null, h("summary", null, "Show the buttons"),
        h("div", { class: "buttons" }, others.map(({ name }) => button(view, { action: "destroy_volume", name }, `Destroy ${name}`))),
        note(`The console works on behalf of ${view.lag.volume}. To destroy that volume, switch to another one first.`))),
  ] };
}

/** The name of the volume that is shown, which opens to links to the same page of each volume. */
export function volumeSwitch(view, page) {
  const item = ({ name, verdict }) => h("li", null,
    h("a", { href: address(name, page), "aria-current": name === view.lag.volume && "true" }, name), " ", toned(TONES[verdict], verdict));
  return h("details", { id: "switch" }, h("summary", null, h("span", { class: "unseen" }, "Volume: "), view.lag.volume), h("ul", null, view.volumes.map(item)));
}

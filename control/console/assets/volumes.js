// The list of the deployment's volumes. Each link loads the page anew, so that no answer about one volume is shown for another.

import { button } from "./actions.js";
import { bytes, figure, h, section, table, text, toned } from "./dom.js";

export function volumeList(view) {
  const row = ({ name, primary, regions, used_bytes: used, outage, level, concern }) => {
    const isShown = name === view.lag.volume;
    return [
      h("a", { href: `/?volume=${name}#page=volume`, "aria-current": isShown && "true" }, name), primary || toned("grey", "unknown"),
      regions.join(", "), figure(used, bytes),
      [outage ? toned("bad", text(outage)) : level === "ok" ? "serves" : toned(level === "late" ? "late" : "grey", text(`serves; ${concern}`)), " ", !isShown && button(view, { action: "destroy_volume", name }, `Destroy ${name}`)],
    ];
  };
  return section("volumes", "Volumes", button(view, { action: "add_volume" }),
    table(["Volume", "Primary", "Regions", "Used", "State"], view.volumes.map(row), "A token shows only its own volume."));
}

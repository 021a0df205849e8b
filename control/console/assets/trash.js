// The page of the volume's trash.

import { button } from "./actions.js";
import { bytes, h, known, listed, note, place, plural, searchForm, section, text, toned } from "./dom.js";
import { table } from "./table.js";

export function trashPage(view, latest) {
  const search = place().search ?? "";
  const form = searchForm("search", "Part of the path"), restore = button(view, { action: "restore_trash" }, "Restore a directory");
  // Each answer takes a pass over the whole trash, so the page does not poll.
  return { sections: [section("trash", "Trash", restore, form, listed(latest(`trash?search=${encodeURIComponent(search)}`, Infinity), list => entries(view, list, search)))] };
}

/** A restore takes the newest version of a path, so only that has a button. */
function entries(view, { entries, count, bytes: length, trash_days: days }, search) {
  const newest = new Map(entries.map(it => [it.exact_path, it]));
  const action = it => !known(it.path) ? "" : newest.get(it.exact_path) !== it ? toned("grey", "older version")
    : button(view, { action: "restore_trash", path: it.exact_path, in_trash: it.in_trash }, "Restore", it.path);
  const row = it => [text(it.path ?? `${it.in_trash} (its directory is gone)`), it.removed, String(it.uid), it.is_directory ? "directory" : bytes(it.bytes), action(it)];
  const kept = days ? `Removed files are kept for ${plural(days, "day")}.` : "The trash is switched off.";
  return [
    h("p", null, `${plural(count, "entry")}${search && " found"}, whose lengths add up to ${bytes(length)}. ${kept} Search again to refresh the list.`),
    table(["Path", "Removed", "Owner", "Length", "Action"], entries.toReversed().map(row), ""),
    count > entries.length && note(`These are the newest ${entries.length}. Search for others.`),
  ];
}

// The page of the volume's snapshots. One of them can be browsed, and its files and directories restored.

import { button } from "./actions.js";
import { bytes, count, link, listed, note, place, seconds, section, text, toned } from "./dom.js";
import { table } from "./table.js";
import { encoded, tree } from "./tree.js";

export function snapshotsPage(view, latest) {
  const answer = latest("snapshots", 4.9), { snapshots = [], schedules = [] } = answer.value ?? {};
  const open = snapshots.find(it => it.name === place().snapshot && it.state === "ready");
  const row = it => [
    text(it.state === "ready" ? link({ snapshot: it.name, path: encoded(it.location + it.path) }, it.name, it === open && "true") : it.name),
    text(it.path), it.taken, [it.state, it.lacks.length > 0 && toned("late", text(`; may lack ${it.lacks.join(", ")}`))], count(it.inodes), bytes(it.bytes),
    button(view, { action: "delete_snapshot", name: it.name }, "Delete", it.name),
  ];
  const schedule = it => [it.name, text(it.path), seconds(it.every_seconds), count(it.keep), it.failure ? toned("bad", text(it.failure)) : "none"];
  return { sections: [
    open && browse(view, open, latest),
    section("snapshots", "Snapshots", button(view, { action: "create_snapshot" }),
      listed(answer, () => table(["Name", "Directory", "Taken", "State", "Inodes", "Length", "Action"], snapshots.toReversed().map(row), "The volume has no snapshot.")),
      note("Length is the sum of the files' lengths. A snapshot shares its blocks with the volume, and counts in no quota.")),
    schedules.length > 0 && section("schedules", "Schedules", null, table(["Name", "Directory", "Every", "Keeps", "Failure"], schedules.map(schedule))),
  ] };
}

/** A snapshot has the tree from the volume's root, so the names in it are the path that a file had. */
function browse(view, { name, location }, latest) {
  const top = encoded(location), path = (place().path + "/").startsWith(top + "/") ? place().path : top;
  const tool = names => button(view, { action: "restore_snapshot", name, path: "/" + names.join("/") }, "Restore", "/" + names.join("/"));
  return tree(path, latest, { top, label: name, title: `In the snapshot ${name}`, tool: view.may_act && tool || undefined });
}

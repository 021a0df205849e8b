// A directory of the volume with the sizes of its entries, and links to walk the tree.

import { bar, bytes, count, figure, h, hex, known, link, note, place, plural, section, text } from "./dom.js";
import { table } from "./table.js";

/** A path travels as its names in hexadecimal digits, because names are bytes. */
export const encoded = path => path.split("/").filter(Boolean).map(hex).join("/");

/**
 * `top` is the encoded path at which the walk begins, and `label` names it. `tool` gets the names below the top of each entry, and of the
 * directory itself, and returns its button. Names that are not text get none.
 */
export function tree(path, latest, { top = "", label = "root", title = "Files", tool } = {}) {
  // The place in a long directory counts only while the address names that directory.
  const after = place().within === path ? place().after ?? "" : "";
  const { value, error } = latest(`tree?path=${encodeURIComponent(path)}&after=${encodeURIComponent(after)}`, 30);
  const parts = path.split("/").filter(Boolean), depth = top.split("/").filter(Boolean).length, to = names => ({ path: names.join("/") });
  const names = (value?.names ?? []).slice(depth), isText = value && encoded(value.names.join("/")) === parts.join("/");
  const above = [link(to(parts.slice(0, depth)), label), names.map((name, at) => link(to(parts.slice(0, depth + at + 1)), `/ ${name}`))];
  const entries = (value?.entries ?? []).toSorted((one, other) => other.bytes - one.bytes);
  const row = it => [
    text(known(it.directory) ? link(to([...parts, it.directory]), it.name + "/") : it.name),
    figure(it.bytes, bytes, it.at_least), bar(it.bytes, entries[0].bytes), figure(it.files, count, it.at_least),
    ...tool ? [isText && it.is_text && tool([...names, it.name])] : [],
  ];
  return section("tree", title, isText && tool?.(names), h("nav", { "aria-label": "Directories above" }, above), value && !error && totals(value, after, parts.length === 0),
    error ? note(`Unknown: ${error}`)
      : table(["Name", "Length", "Share", "Files", ...tool ? ["Action"] : []], entries.map(row), value ? "It is empty." : "Asking."),
    (value?.more || after !== "") && note("These are some of its names. ",
      after && link({ after: "" }, "The first names"), " ", value?.more && link({ within: path, after: value.last }, "Further names")));
}

/** The sum of the rows, and what `farshore summary` shows where the cluster has that counted. */
function totals({ entries, more, usage }, after, isRoot) {
  const sum = key => entries.reduce((all, it) => all + it[key], 0), atLeast = more || after || entries.some(it => it.at_least);
  return h("p", { id: "totals" }, `The exact lengths in this tree add up to ${atLeast ? "at least " : ""}${bytes(sum("bytes"))} in ${plural(sum("files"), "file")}.`,
    usage && ` A quota counts ${bytes(usage.bytes)} in ${plural(usage.inodes, "inode")}, because it rounds each file and directory up to 4 KiB${isRoot ? ", and includes the trash" : ""}.`);
}

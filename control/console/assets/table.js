// The table of all pages. A long one is searched and paged, and the address keeps the place in it.

import { count, h, link, note, place, searchForm } from "./dom.js";

const PAGE_ROWS = 100;

const words = content => [content].flat(Infinity).map(it => it?.textContent ?? (it || "")).join(" ");

function plain(headings, rows) {
  const cell = (content, at) => at ? h("td", { "data-label": words(headings[at]) }, content) : h("th", { scope: "row" }, content);
  const head = h("tr", null, headings.map(heading => h("th", { scope: "col" }, heading)));
  return h("table", { class: "list" }, h("thead", null, head), h("tbody", null, rows.map(cells => h("tr", { class: cells.tone }, cells.map(cell)))));
}

/** The first cell of a row is its heading. A row may have a `tone`. On a phone each cell shows its column's name. */
export function table(headings, rows, empty) {
  if (!rows.length) return note(empty);
  if (rows.length <= PAGE_ROWS) return plain(headings, rows);
  const name = words(headings[0]).toLowerCase(), [hasKey, fromKey] = ["has", "from"].map(key => `${place().page ?? ""}-${name}-${key}`);
  const wanted = (place()[hasKey] ?? "").toLowerCase(), found = wanted ? rows.filter(cells => words(cells).toLowerCase().includes(wanted)) : rows;
  const asked = Number(place()[fromKey]), from = asked > 0 && asked < found.length ? asked : 0, to = Math.min(from + PAGE_ROWS, found.length);
  return h("div", null,
    h("div", { class: "pager" },
      searchForm(hasKey, `Find in the ${name} list`, h("input", { type: "hidden", name: fromKey, value: 0 })),
      h("span", null, found.length ? `${count(from + 1)} to ${count(to)} of ${count(found.length)}` : "No row has that."),
      from > 0 && link({ [fromKey]: from - PAGE_ROWS }, "Previous"), to < found.length && link({ [fromKey]: to }, "Next")),
    found.length > 0 && plain(headings, found.slice(from, to)));
}

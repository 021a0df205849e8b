// Shows a runbook or a guide. It knows the few forms of Markdown that they use, and never parses text as HTML.

import { h, link, note, place, prose, section, text } from "./dom.js";
import { table } from "./table.js";

/** By path: `{ markdown }`, `{ error }`, or nothing yet. */
const loaded = new Map();

function load(name) {
  if (!loaded.has(name)) {
    loaded.set(name, {});
    fetch(`/assets/${name}`)
      .then(answer => answer.ok ? answer.text() : Promise.reject(new Error(`HTTP ${answer.status}`)))
      .then(markdown => loaded.set(name, { markdown }), error => loaded.set(name, { error: error.message }));
  }
  return loaded.get(name);
}

/** Only links between runbooks lead anywhere. */
function inline(words) {
  return words.replaceAll("**", "").split(/(\[[^\]]+\]\([^)]+\))/).map(part => {
    const [, label, to] = part.match(/^\[(.+)\]\((.+)\)$/s) ?? [];
    return !label ? prose(part) : /^[a-z-]+\.md$/.test(to) ? link({ name: `runbooks/${to}` }, label) : prose(label);
  });
}

function paragraph(words) {
  if (words.startsWith("#")) return h("h3", null, words.replace(/^#+ /, ""));
  if (!words.startsWith("|")) return words.split(/\n(?=- |\d+\. )/).map(item => h("p", null, inline(item.replace(/^- /, "• "))));
  const [headings, , ...rows] = words.split("\n").map(row => row.split("|").slice(1, -1).map(cell => text(inline(cell.trim()))));
  return table(headings, rows);
}

function blocks(markdown) {
  const paragraphs = part => part.replace(/^(#+ .*)$/gm, "$1\n").split(/\n\s*\n/).map(it => it.trim()).filter(Boolean).map(paragraph);
  const commands = part => h("pre", { tabindex: 0 }, part.replace(/^ {1,3}(?! )/gm, "").trimEnd());
  return markdown.replace(/<!--.*?-->/gs, "").split(/^ *```.*\n?/m).map((part, at) => at % 2 ? commands(part) : paragraphs(part));
}

export function runbookPage() {
  const name = /^(runbooks|docs\/\w+)\/[\w-]+\.md$/.test(place().name) ? place().name : "docs/operating/MONITORING.md", { markdown, error } = load(name);
  const [, title, body] = markdown?.match(/^# (.*?)\n(.*)/s) ?? [];
  return { sections: section("runbook", title ?? name, null,
    body ? [note(`${name}. Replace the names in its examples, such as demo and us-east, by your own.`), blocks(body)]
      : note(error ? `It cannot be loaded: ${error}. Reload the page to try again.` : "Asking.")) };
}

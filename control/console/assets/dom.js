// Builds elements, brings the page up to date without replacing them, and formats figures. Text is never parsed as markup, because
// clients choose file names, host names and options.

export const known = x => x !== null && x !== undefined;

/** An element. Attributes and children that are null, undefined or false are left out; arrays are flattened. */
export function h(tag, attributes, ...children) {
  const element = document.createElement(tag);
  const given = value => known(value) && value !== false;
  for (const [name, value] of Object.entries(attributes ?? {})) if (given(value)) element.setAttribute(name, value);
  element.append(...children.flat(Infinity).filter(given));
  return element;
}

/** Makes the children of `old` like those of `fresh`. Elements that stay keep their focus, selection, scroll position and whether they are open. */
export function morph(old, fresh) {
  for (const { name } of [...old.attributes]) if (!fresh.hasAttribute(name) && name !== "open") old.removeAttribute(name);
  for (const { name, value } of fresh.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  if (old.hasAttribute("data-keep")) return;
  const wanted = [...fresh.childNodes];
  wanted.forEach((child, at) => {
    const present = old.childNodes[at];
    if (!present) old.append(child);
    else if (present.nodeName !== child.nodeName || present.id !== child.id) present.replaceWith(child);
    else if (present.nodeType === Node.ELEMENT_NODE) morph(present, child);
    else if (present.data !== child.data) present.data = child.data;
  });
  while (old.childNodes.length > wanted.length) old.lastChild.remove();
}

export const toned = (tone, ...children) => h("span", { class: tone }, children);
/** Text that may be long, and so may wrap in a table. */
export const text = (...children) => toned("text", children);
/** A sentence of the program or of a runbook, in which backticks enclose code. */
export const prose = words => words.split("`").map((part, at) => at % 2 ? h("code", null, part) : part);
export const note = (...children) => h("p", { class: "grey" }, children);

/** A figure in a format, or a grey "unknown": never 0 (law 28). */
export const figure = (value, format = count, atLeast = false) =>
  known(value) ? (atLeast ? "≥ " : "") + format(value) : toned("grey", "unknown");

export const count = x => x.toLocaleString("en", { maximumFractionDigits: x < 10 ? 2 : 0 });
export const plural = (x, noun) => `${count(x)} ${x === 1 ? noun : noun.replace(/(?<![aeou])y$/, "ie") + "s"}`;
export const percent = x => `${(100 * x).toFixed(x > 0 && x < 0.1 ? 1 : 0)} %`;
export const rate = x => bytes(x) + "/s";

export function bytes(x) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  const unit = Math.min(Math.floor(Math.log2(Math.max(x, 1)) / 10), units.length - 1);
  return `${(x / 1024 ** unit).toFixed(unit ? 1 : 0)} ${units[unit]}`;
}

export function seconds(x) {
  if (x < 120) return `${x.toFixed(x < 10 ? 1 : 0)} s`;
  if (x < 7200) return `${Math.round(x / 60)} min`;
  return x < 172800 ? `${(x / 3600).toFixed(1)} h` : `${(x / 86400).toFixed(1)} d`;
}

/** Microseconds since 1970 in UTC, as in the logs; with the day unless that is today. */
export function moment(us) {
  const [day, time] = new Date(us / 1000).toISOString().split(/[T.]/);
  return `${new Date().toISOString().startsWith(day) ? "" : day + " "}${time}Z`;
}

/** A box with a heading. It takes the focus, so that the keyboard can scroll it. */
export function section(id, title, tools, ...children) {
  const head = h("div", { class: "title" }, h("h2", { id: `${id}-title` }, title), h("div", { class: "tools" }, tools));
  return h("section", { id, "aria-labelledby": `${id}-title`, tabindex: 0 }, head, children);
}

/** What `draw` makes of an answer of the console, with what that says it lacks, or why there is none. */
export function listed({ value, error }, draw) {
  if (error) return note("Unknown: ", prose(error));
  return value ? [(value.notes ?? []).map(it => h("p", { class: "late" }, prose(it))), draw(value)] : note("Asking.");
}

/** A form that puts its field into the address. It is drawn once for each search, so that no redraw takes what is being typed. */
export function searchForm(name, label, ...more) {
  const value = place()[name] ?? "";
  return h("form", { id: `${name}-${encodeURIComponent(value)}`, role: "search", "aria-label": label, "data-keep": "" },
    h("label", null, `${label} `, h("input", { type: "search", name, value, autocomplete: "off", spellcheck: "false" })), " ",
    h("button", null, "Search"), more);
}

/** Names are bytes, so they travel in hexadecimal digits. */
export const hex = name => [...new TextEncoder().encode(name)].map(byte => byte.toString(16).padStart(2, "0")).join("");

export const facts = pairs => h("dl", null, pairs.filter(Boolean).map(([name, value]) => [h("dt", null, name), h("dd", null, value)]));

/** A bar that repeats a figure beside it, so a screen reader leaves it out. */
export const bar = (value, max) => h("progress", { value: value ?? 0, max: Math.max(max, 1), "aria-hidden": "true" });

/** What the address says: the page, the region, the span of the graphs, the directory. */
export const place = () => Object.fromEntries(new URLSearchParams(location.hash.slice(1)));

export function link(changes, label, current) {
  return h("a", { href: "#" + new URLSearchParams({ ...place(), ...changes }), "aria-current": current }, label);
}

/** Asks the console. `body` makes it a POST. */
export async function ask(path, body) {
  const headers = { "x-farshore-key": localStorage.getItem("key") ?? "", "content-type": "application/json" };
  const request = { method: body ? "POST" : "GET", body: body && JSON.stringify(body), headers, cache: "no-store" };
  const volume = new URLSearchParams(location.search).get("volume");
  const chosen = volume ? `${path.includes("?") ? "&" : "?"}volume=${encodeURIComponent(volume)}` : "";
  const answer = await fetch("/api/v1/" + path + chosen, { ...request, signal: AbortSignal.timeout(15000) });
  if (!answer.ok) throw new Error((await answer.text()).trim() || `HTTP ${answer.status}`);
  return answer.json();
}

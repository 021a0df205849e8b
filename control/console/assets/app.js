// Asks the console for what the present page needs, and draws the page each second.

import { begin, button } from "./actions.js";
import { banner, factsOf } from "./banner.js";
import { drawCharts } from "./charts.js";
import { ask, h, known, link, moment, morph, place, seconds, toned } from "./dom.js";
import { lagPage } from "./lag.js";
import { bucketsPage, clustersPage, volumePage } from "./pages.js";
import { quotasPage } from "./quotas.js";
import { auditPage, backupsPage, invitationsPage, lossesPage } from "./records.js";
import { runbookPage } from "./runbook.js";
import { snapshotsPage } from "./snapshots.js";
import { tokensPage } from "./tokens.js";
import { trashPage } from "./trash.js";
import { volumesPage, volumeSwitch } from "./volumes.js";
import { zonesPage } from "./zones.js";

const TABS = {
  lag: lagPage, volume: volumePage, quotas: quotasPage, snapshots: snapshotsPage, trash: trashPage, tokens: tokensPage, clusters: clustersPage,
  zones: zonesPage, buckets: bucketsPage, backups: backupsPage, losses: lossesPage, audit: auditPage, invitations: invitationsPage,
};
const PAGES = { ...TABS, volumes: volumesPage, runbook: runbookPage };
/** The page is grey when the console has not answered, or has not polled, for so many seconds. */
const FRESH_SECONDS = 5;

/** The last answer to each question, by its path. */
const answers = new Map();

/** Returns the last answer as `{ value, error, age }`. Asks again in the background if that is `every` seconds old, and then draws. */
function latest(path, every) {
  if (!answers.has(path)) answers.set(path, { askedAt: -Infinity });
  const entry = answers.get(path), now = performance.now() / 1000;
  entry.usedAt = now;
  if (!entry.asking && now - entry.askedAt >= every) {
    Object.assign(entry, { asking: true, askedAt: now });
    ask(path)
      .then(value => ({ value, error: null, answeredAt: performance.now() / 1000 }), error => ({ error: error.message }))
      .then(result => { Object.assign(entry, result, { asking: false }); draw(); });
  }
  return { value: entry.value, error: entry.error, age: now - entry.answeredAt };
}

/** Lets the next drawing ask anew, also for what is not polled. */
function askAgain() {
  answers.forEach(entry => { entry.askedAt = -Infinity; });
}

/** Why the figures are not of now; null if they are. */
function staleness({ value, error, age }) {
  if (error || age > FRESH_SECONDS) return `the console does not answer (${error ?? "for " + seconds(age)})`;
  if (!known(value.polled_seconds_ago)) return "the console has finished no poll yet";
  return value.polled_seconds_ago > FRESH_SECONDS ? `the console has finished no poll for ${seconds(value.polled_seconds_ago)}` : null;
}

function header(view, page, stale) {
  const { lag } = view;
  const why = stale ?? (lag.stale ? "the primary is not heard" : null);
  const tab = (name, label = name[0].toUpperCase() + name.slice(1)) => link({ page: name, path: "" }, label, name === page && "page");
  const primary = lag.primary ? `epoch ${lag.epoch}, primary ${lag.primary}, leader ${lag.leader ?? "unknown"}` : "no primary is known";
  return h("header", { id: "header" },
    h("h1", null, "Farshore"),
    h("nav", { "aria-label": "Pages" }, tab("volumes", "All volumes"), volumeSwitch(view, page in TABS ? page : "lag"), Object.keys(TABS).map(name => tab(name))),
    h("span", { id: "epoch" }, primary),
    toned("grey", view.may_act ? "operator" : "view only"),
    h("button", { id: "sign-out", type: "button" }, "Sign out"),
    h("span", { id: "state", class: why ? "bad" : "grey" }, why ? `STALE: ${why}` : `live, ${moment(view.now_us)}`),
    view.running.length > 0 && h("ul", { id: "running", "aria-label": "Running actions" }, view.running.map(({ id, command }) =>
      h("li", null, "Running: ", h("code", null, command), " ", button(view, { action: "cancel", id }, "Cancel", command)))));
}

/** Tells a screen reader, and the tab's title, the worst fact. Only a change is spoken. */
function announce(view, summary) {
  document.title = `${summary} · ${view.lag.volume} · Farshore`;
  const spoken = document.getElementById("announcement");
  if (spoken.textContent !== summary) spoken.textContent = summary;
}

function draw() {
  const overview = latest("overview", 0.9), main = document.getElementById("main");
  // The figures of a volume that was destroyed do not stay.
  if (!overview.value || overview.error?.endsWith("no such volume")) {
    return morph(main, h("main", { id: "main" }, h("p", null, overview.error ?? "Asking the console."), location.search && h("a", { href: "/" }, "All volumes")));
  }
  const page = Object.hasOwn(PAGES, place().page) ? place().page : location.search || location.hash ? "lag" : "volumes";
  const view = overview.value, stale = staleness(overview), facts = factsOf(view, stale);
  morph(document.getElementById("header"), header(view, page, stale));
  const { sections, charts } = PAGES[page](view, latest);
  morph(main, h("main", { id: "main", class: page + (stale ? " stale" : "") }, banner(view, facts), sections));
  if (charts) drawCharts(charts);
  announce(view, facts[0].headline);
  for (const [path, entry] of answers) if (performance.now() / 1000 - entry.usedAt > 60) answers.delete(path);
}

/** An operator's link brings the key in the address. It must not stay there, where it would be copied and bookmarked. */
function arrive() {
  if ("key" in place()) {
    localStorage.setItem("key", place().key);
    history.replaceState(null, "", "/");
  }
  askAgain();
  draw();
}

/** The browser forgets its key also if the console does not answer. */
async function signOut() {
  const headers = { "x-farshore-key": localStorage.getItem("key") ?? "" };
  localStorage.removeItem("key");
  await fetch("/sign-out", { method: "POST", headers }).finally(() => location.reload());
}

document.addEventListener("click", event => {
  if (event.target.id === "sign-out") signOut();
  const pressed = event.target.closest("button[data-action]");
  if (pressed) begin(JSON.parse(pressed.dataset.action), pressed.dataset.subject, askAgain);
  if (!event.target.closest("#switch summary")) document.getElementById("switch")?.removeAttribute("open");
});
document.addEventListener("submit", event => {
  if (event.target.role !== "search") return;
  event.preventDefault();
  askAgain();
  location.hash = new URLSearchParams({ ...place(), ...Object.fromEntries(new FormData(event.target)) });
});
addEventListener("hashchange", arrive);
setInterval(draw, 1000);
arrive();

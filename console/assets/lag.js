// The lag page. It answers five questions, in this order: safe to promote? what is lost? is it growing? who is stuck? what changed?

import { button } from "./actions.js";
import { chartBoxes } from "./charts.js";
import { bar, bytes, count, facts, figure, h, known, link, moment, note, percent, place, plural, rate, seconds, section, table, text, toned }
  from "./dom.js";

/** The spans of the graphs, in seconds. */
const SPANS = { "5 min": 300, "1 h": 3600, "1 d": 86400, "7 d": 604800 };
/** Verdicts that pass by themselves. All others that are not ok need somebody. */
const PASSING = ["LATE", "INIT", "PAUSED", "FROZEN"];
const PROMOTIONS = { lossless: ["ok", "yes"], lossy: ["late", "with loss"], impossible: ["grey", "no"], unknown: ["grey", "unknown"] };
/** The most workers and events in a list. */
const ROWS_MAX = 100;

function toneOf({ verdict, level }) {
  if (level === "unknown") return "grey";
  return verdict === "ok" ? "ok" : PASSING.includes(verdict) ? "late" : "bad";
}

/** All that is known of each region, the worst first. */
export function regionsOf({ lag, replication, rates, nodes }) {
  const regions = lag.regions.map((line, at) => ({
    name: line.region, line, verdict: lag.verdicts[at], isPrimary: line.region === lag.primary, rates: rates[line.region] ?? [],
    isHeard: !lag.verdicts[at].concerns.some(it => it.concern === "unheard"),
    replication: replication.find(it => it.region === line.region), nodes: nodes.filter(node => node.region === line.region),
  }));
  const rank = region => ["bad", "grey", "late", "ok"].indexOf(toneOf(region.verdict));
  return regions.sort((one, other) => rank(one) - rank(other) || one.isPrimary - other.isPrimary);
}

export function lagPage(view, latest) {
  const regions = regionsOf(view);
  // While the primary is lost, the question is what the others have.
  const region = regions.find(it => it.name === place().region) ?? regions.find(it => it.isHeard) ?? regions[0];
  const span = Object.values(SPANS).find(it => it === Number(place().span)) ?? 300;
  const named = encodeURIComponent(region.name);
  const history = latest(`history?region=${named}&seconds=${span}`, Math.min(span / 320, 30));
  const events = latest(`events?seconds=${Math.max(span, 3600)}`, 1.9), details = latest(`region?region=${named}`, 1.9);
  const marks = (events.value ?? []).filter(event => [region.name, view.lag.primary, ""].includes(event.region));
  return {
    sections: [promote(view, regions, region), lost(view, region), growing(region, span, history), stuck(view, region, details), changed(events)],
    charts: { history: history.value, marks, objective: region.verdict.rpo_data_seconds },
  };
}

function promote(view, regions, selected) {
  const row = ({ name, line, verdict, isPrimary, isHeard }) => {
    const [tone, word] = PROMOTIONS[verdict.promotion];
    return Object.assign([
      link({ region: name }, name, name === selected.name && "true"), line.role, h("b", { class: toneOf(verdict) }, verdict.verdict),
      isPrimary ? "-" : toned(tone, word),
      isPrimary || line.role === "data" ? "-" : figure(line.metadata_seconds_behind, seconds, line.at_least),
      figure(line.data_seconds_behind, seconds, line.at_least), figure(line.bytes_behind, bytes), figure(line.age_seconds, seconds),
      text(verdict.concerns[0]?.text ?? ""),
    ], { tone: !isHeard && "stale" });
  };
  const named = promotion => regions.filter(region => region.verdict.promotion === promotion).map(region => region.name);
  const some = names => names.slice(0, 3).join(", ") + (names.length > 3 ? ` and ${names.length - 3} more` : "");
  const [tone, answer] = named("lossless").length ? ["ok", `Yes: ${some(named("lossless"))} would lose nothing.`]
    : named("lossy").length ? ["late", `With loss: ${some(named("lossy"))} ${view.lag.stale ? "may lack" : "would lack"} the last changes.`]
    : named("unknown").length ? ["grey", "Unknown: no mirror that could be promoted is heard."]
    : ["bad", "No: there is no mirror that may be promoted."];
  const headings = ["Region", "Role", "State", "Promote", "Metadata lag", "Data lag", "Owed", "Age", "Why"];
  return section("promote", "Safe to promote?", null, h("p", { class: `answer ${tone}` }, answer), table(headings, regions.map(row)));
}

function lost(view, { name, line, verdict, isPrimary, isHeard, replication }) {
  const pointers = [
    !isPrimary && line.role !== "data" && ["metadata applied", line.mirror_applied], ["data synced", line.data_synced],
    ["recoverable", line.recoverable],
  ].filter(Boolean).map(([title, index]) => [title, index, known(index) && known(line.committed) ? Math.max(line.committed - index, 0) : null]);
  const farthest = Math.max(...pointers.map(([, , distance]) => distance ?? 0));
  const rung = ([title, index, distance]) =>
    [title, figure(distance, x => plural(x, "entry"), line.at_least), bar(distance, farthest), figure(index)];
  const classes = Object.entries(replication?.ledger?.classes ?? {}).filter(([, amount]) => amount.blocks > 0);
  const owed = classes.map(([kind, amount]) => `${kind}: ${plural(amount.blocks, "block")}, ${bytes(amount.bytes)}`).join("; ");
  const verbs = { mirror: ["switchover", "failover"], fenced: ["failback"] }[line.role] ?? [];
  return section("lost", `What would ${name} lose?`, verbs.map(action => button(view, { action, region: name })),
    h("div", { class: !isHeard && "stale" },
      h("p", null, verdict.outlook[0].toUpperCase() + verdict.outlook.slice(1) + "."),
      table(["Pointer", "Behind the primary", "Distance", "Index"], pointers.map(rung)),
      facts([
        ["Owed", owed || figure(line.blocks_behind, x => plural(x, "block"))],
        line.damaged_blocks > 0 && ["Damaged", toned("bad", plural(line.damaged_blocks, "block"))],
        line.written_off_blocks > 0 && ["Written off", toned("bad", plural(line.written_off_blocks, "block"))],
      ])));
}

function trend({ line, verdict, rates: [owing, copying], replication }) {
  // What it is owed, a mirror learns from the changelog.
  if (line.at_least) return ["grey", "Unknown: it does not hear the primary, or is not heard."];
  if (verdict.concerns.some(it => ["tailer", "metadata_late"].includes(it.concern))) return ["late", "Its metadata is late, so it does not know all that it is owed."];
  if (!known(line.bytes_behind) || !known(owing) || !known(copying)) return ["grey", "Unknown."];
  const rates = `In ${rate(owing)}, out ${rate(copying)}.`, left = replication?.figures?.copy_seconds_left;
  if (line.blocks_behind === 0) return ["ok", `No: nothing is owed. ${rates}`];
  const owed = `${bytes(line.bytes_behind)} owed`;
  if (owing > copying) return ["late", `Yes: ${owed}, and ${rate(owing - copying)} more. ${rates}`];
  if (copying === 0) return ["late", `It stands still: ${owed}. ${rates}`];
  return ["ok", `No, it drains: ${owed}${known(left) ? `, copied in ${seconds(left)}` : ""}. ${rates}`];
}

function growing(region, span, history) {
  const [tone, answer] = trend(region), catching = region.line.catch_up;
  const spans = Object.entries(SPANS).map(([label, it]) => link({ span: it }, label, it === span && "true"));
  return section("growing", `Is the lag of ${region.name} growing?`, h("nav", { "aria-label": "Span of the graphs" }, spans),
    h("p", { class: `answer ${tone}` }, answer,
      catching && [" The metadata catches up", known(catching.snapshot_progress) && ` from a snapshot (${percent(catching.snapshot_progress)})`,
        "; time left: ", figure(catching.seconds_left, seconds), "."],
      history.error && toned("bad", ` No history: ${history.error}`)),
    chartBoxes());
}

/** Each part with the seconds for which it has had work and done none. */
export function partList(parts, limit) {
  const item = ([name, age]) => h("li", { class: age >= limit ? "bad" : "ok" }, `${name} ${age >= limit ? "STOPPED " : ""}${seconds(age)}`);
  return h("ul", { class: "parts" }, Object.entries(parts).map(item));
}

function stuck(view, { name, line, verdict, nodes, replication, isHeard }, details) {
  const ledger = replication?.ledger, parts = { ...line.stopped };
  for (const [part, age] of [...nodes.map(node => node.parts), ledger?.parts ?? {}].flatMap(Object.entries)) {
    parts[part] = Math.max(parts[part] ?? 0, age);
  }
  const problems = [
    ...verdict.concerns.map(it => [it.level === "unknown" ? "grey" : toneOf(verdict) === "bad" ? "bad" : "late", `${name}: ${it.text}`]),
    ...nodes.filter(node => node.role === "down" || node.trouble).map(node => ["bad", `${node.name}: ${node.trouble ?? "is down"}`]),
    ...nodes.filter(node => node.parts.disk >= view.stopped_seconds).map(node => ["bad", `${node.name}: its disk has STOPPED`]),
  ];
  const terms = it => `by ${it.by} until ${moment(it.until_us)}${it.reason && `: “${it.reason}”`}`;
  const sync = replication?.full_sync, act = action => button(view, { action, region: name });
  const state = facts([
    ["Copying", line.pause ? toned("late", `paused ${terms(line.pause)}`) : figure(replication?.ledger && replication.state, String)],
    ledger?.limit && ["Limit", toned("late", `${rate(ledger.limit.bytes_per_second)} ${terms(ledger.limit)}`)],
    sync && ["Full sync", sync.running ? ["runs: ", figure(sync.progress, percent)]
      : known(sync.last_finished_us) ? `${moment(sync.last_finished_us)}: ${sync.repaired} repaired, ${sync.unrepairable} unrepairable` : "none yet"],
    ledger?.deletion_held_bytes > 0 && ["Deletions", `${bytes(ledger.deletion_held_bytes)} wait for ${ledger.deletion_held_by ?? name}`],
  ]);
  const lists = details.error ? note(`Workers and failing blocks are unknown: ${details.error}`)
    : details.value && [failingList(view, name, details.value.failing), workerList(details.value.replication)];
  return section("stuck", `Who is stuck in ${name}?`, [act(line.pause ? "resume" : "pause"), act("limit"), act("retry")],
    h("div", { class: "columns" + (isHeard ? "" : " stale") },
      h("div", null,
        problems.length ? h("ul", null, problems.map(([tone, what]) => h("li", { class: tone }, what))) : h("p", { class: "answer ok" }, "Nobody."),
        h("h3", null, "Parts, and how long each has done nothing"), partList(parts, view.stopped_seconds), state),
      h("div", null, lists)));
}

function failingList(view, region, { blocks, more }) {
  const row = block => [
    block.block.split("/").pop(), text(block.path ?? toned("grey", `inode ${block.inode ?? "gone"}`)), block.reason ?? block.class,
    [count(block.tries), " ", known(block.path) && button(view, { action: "write_off", region, file: block.path })],
  ];
  return h("div", null, blocks.length > 0 && [
    h("h3", null, "Failing blocks"), table(["Block", "File", "Reason", "Tries"], blocks.map(row)),
    more && note("There are more: farshore replication status --failing"),
  ]);
}

function workerList({ workers = [], ledger, error }) {
  const row = worker => [`${worker.host}:${worker.pid}`, worker.region, worker.state, `${worker.leases} of ${worker.slots}`,
    bytes(worker.done_bytes), figure(worker.seen_seconds_ago, seconds)];
  const states = Object.entries(ledger?.workers ?? {}).map(([state, number]) => `${count(number)} ${state}`).join(", ");
  const busiest = workers.toSorted((one, other) => other.leases - one.leases).slice(0, ROWS_MAX);
  return h("div", null, h("h3", null, `Workers${states && ": " + states}`),
    table(["Worker", "In", "State", "Leases", "Copied", "Seen"], busiest.map(row), error ?? "None: mount the volume, or run farshore worker."));
}

function changed({ value = [], error }) {
  const row = event => [moment(event.time_us), event.region || "-", toned({ late: "late", unknown: "grey" }[event.level], text(event.text))];
  return section("changed", "What changed?", null,
    error ? note(`Unknown: ${error}`) : table(["Time", "Region", "Event"], value.slice(0, ROWS_MAX).map(row), "Nothing."),
    value.length > ROWS_MAX && note("There are more: farshore events"));
}

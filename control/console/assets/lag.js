// The lag page. Below the picture of the regions it answers five questions: safe to promote? what is lost? is it falling behind? who is
// stuck? what changed?

import { button } from "./actions.js";
import { chartBoxes } from "./charts.js";
import { bar, bytes, count, facts, figure, h, known, link, moment, note, percent, place, plural, prose, rate, seconds, section, text, toned } from "./dom.js";
import { table } from "./table.js";
import { journalsSection, keptNote } from "./journals.js";
import { quotasSection } from "./quotas.js";
import { picture } from "./picture.js";
import { has, regionsOf, some, toneOfConcern } from "./regions.js";
import { backlogTrend, lagTrend, ratesTrend } from "./trends.js";

/** The spans of the graphs, in seconds. */
const SPANS = { "5 min": 300, "1 h": 3600, "1 d": 86400, "7 d": 604800 };
const PROMOTIONS = { lossless: ["ok", "yes"], lossy: ["late", "with loss"], impossible: ["grey", "no"], unknown: ["grey", "unknown"] };
/** The most events that the console sends. */
const EVENTS_MAX = 1000;

export function lagPage(view, latest) {
  const regions = regionsOf(view);
  // The primary has no lag of its own to speak of, and while it is lost the question is what the others have.
  const region = regions.find(it => it.name === place().region) ?? regions.find(it => it.isHeard && !it.isPrimary)
    ?? regions.find(it => it.isHeard) ?? regions[0];
  const span = Object.values(SPANS).find(it => it === Number(place().span)) ?? 300;
  const named = encodeURIComponent(region.name);
  const history = latest(`history?region=${named}&seconds=${span}`, Math.min(span / 320, 30));
  const events = latest(`events?seconds=${Math.max(span, 3600)}`, 1.9), details = latest(`region?region=${named}`, 1.9);
  const marks = (events.value ?? []).filter(event => [region.name, view.lag.primary, ""].includes(event.region));
  return {
    sections: [
      picture(view, regions, region), promote(view, regions, region), lost(view, region), growing(region, span, history),
      stuck(view, region, details), changed(events), journalsSection(view.lag), quotasSection(view.lag),
    ],
    charts: { history: history.value, marks, objective: region.verdict.rpo_data_seconds },
  };
}

function promotionAnswer(view, regions) {
  const those = promotion => regions.filter(region => region.verdict.promotion === promotion);
  const unwatched = those("unknown").find(region => region.isHeard && region.verdict.doubt);
  const doubted = !view.lag.stale && those("lossy").find(({ line, verdict }) => verdict.doubt && known(line.recoverable) && line.recoverable === line.committed);
  return those("lossless").length ? ["ok", `Yes: ${some(those("lossless"))} would lose nothing.`]
    : doubted ? ["late", `With loss: ${doubted.name} has everything by its ledger, but ${doubted.verdict.doubt}.`]
    : those("lossy").length ? ["late", `With loss: ${some(those("lossy"))} ${view.lag.stale ? "may lack" : "would lack"} the last changes.`]
    : unwatched ? ["grey", `Probably: ${unwatched.name} has everything by its ledger, but ${unwatched.verdict.doubt}.`]
    : those("unknown").length ? ["grey", "Unknown: no mirror that could be promoted is heard."]
    : ["bad", "No: there is no mirror that may be promoted."];
}

/** A volume without a mirror has nothing to promote, so the question is about its data. */
function copyAnswer(targets) {
  if (!targets.length) return ["grey", "No: the volume has one region."];
  const sure = targets.filter(it => it.isHeard && !it.line.at_least && !it.verdict.doubt && known(it.line.recoverable));
  const whole = sure.filter(it => it.line.blocks_behind === 0), [best] = sure.toSorted((one, other) => one.line.bytes_behind - other.line.bytes_behind);
  if (whole.length) return ["ok", `Yes: every block is in ${some(whole)}.`];
  if (best) return [has(best, "data_late", "paused") ? "late" : "", `All but ${bytes(best.line.bytes_behind)} is in ${best.name}.`];
  const [first] = targets;
  return has(first, "history") ? ["late", `Not yet: ${first.name} is getting its first copy.`]
    : ["grey", `Unknown for ${first.name}: ${first.verdict.doubt ?? "there are no recent figures"}.`];
}

function promote(view, regions, selected) {
  const hasMirror = regions.filter(region => !region.isData).length > 1;
  const row = ({ name, line, verdict, tone, isPrimary, isData, isHeard }) => Object.assign([
    link({ region: name }, name, name === selected.name && "true"), h("b", { class: tone }, verdict.verdict),
    isPrimary || isData ? "-" : toned(...PROMOTIONS[verdict.promotion]),
    isPrimary || isData ? "-" : figure(line.metadata_seconds_behind, seconds, line.at_least),
    figure(line.data_seconds_behind, seconds, line.at_least), figure(line.bytes_behind, bytes),
    [verdict.rpo_metadata_seconds, verdict.rpo_data_seconds].map(it => known(it) ? seconds(it) : "-").join(" / "), figure(line.age_seconds, it => `${seconds(it)} ago`),
  ], { tone: !isHeard && "stale" });
  const [tone, answer] = hasMirror ? promotionAnswer(view, regions) : copyAnswer(regions.filter(region => region.isData));
  const headings = ["Region", "State", "Promote", "Metadata lag", "Data lag", "Owed", "Objectives", "Heard"];
  return section("promote", hasMirror ? "Safe to promote?" : "Is the data in another region?", null,
    h("p", { class: `answer ${tone}` }, answer), keptNote(view.lag),
    !hasMirror && note(prose("No mirror has the metadata, so no region can take over. `farshore mirror add` makes one.")),
    table(headings, regions.map(row)));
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
  return section("lost", isPrimary || line.role === "data" ? `What does ${name} lack?` : `What would ${name} lose?`, verbs.map(action => button(view, { action, region: name })),
    h("div", { class: !isHeard && "stale" },
      h("p", null, verdict.outlook[0].toUpperCase() + verdict.outlook.slice(1) + "."),
      table(["Watermark", "Behind the primary", "Distance", "Index"], pointers.map(rung)),
      facts([
        ["Owed", owed || figure(line.blocks_behind, x => plural(x, "block"))],
        line.damaged_blocks > 0 && ["Damaged", toned("bad", plural(line.damaged_blocks, "block"))],
        line.written_off_blocks > 0 && ["Written off", toned("bad", plural(line.written_off_blocks, "block"))],
      ])));
}

function growing({ name, line, verdict, replication, isHeard }, span, { value: history, error }) {
  const objectives = { data: verdict.rpo_data_seconds, metadata: verdict.rpo_metadata_seconds }, catching = line.catch_up;
  const answers = { lag: lagTrend(history, objectives), owed: backlogTrend(history, replication?.figures?.copy_seconds_left), rates: ratesTrend(history) };
  // A mirror learns from the changelog what it is owed.
  if (line.at_least || !isHeard || has({ verdict }, "tailer", "metadata_late")) {
    answers.owed = answers.rates = ["grey", isHeard ? "Unknown: it lacks the primary's last changes." : "Unknown: it is not heard."];
  }
  const spans = Object.entries(SPANS).map(([label, it]) => link({ span: it }, label, it === span && "true"));
  return section("growing", `Is ${name} falling behind?`, h("nav", { "aria-label": "Span of the graphs" }, spans),
    h("div", null,
      catching && h("p", null, "The metadata catches up", known(catching.snapshot_progress) && ` from a snapshot (${percent(catching.snapshot_progress)})`,
        "; time left: ", figure(catching.seconds_left, seconds), "."),
      error && h("p", { class: "bad" }, `No history: ${error}`)),
    chartBoxes(answers));
}

/** Each part with the seconds for which it has had work and done none. */
export function partList(parts, limit) {
  const item = ([name, age]) => h("li", { class: age >= limit && "bad" }, `${name} ${age >= limit ? "STOPPED " : ""}${seconds(age)}`);
  return h("ul", { class: "parts" }, Object.entries(parts).map(item));
}

function stuck(view, { name, line, verdict, nodes, replication, isHeard }, details) {
  const ledger = replication?.ledger, parts = { ...line.stopped };
  for (const [part, age] of [...nodes.map(node => node.parts), ledger?.parts ?? {}].flatMap(Object.entries)) {
    parts[part] = Math.max(parts[part] ?? 0, age);
  }
  const problems = [
    ...verdict.concerns.map(it => [toneOfConcern(it), `${name}: ${it.text}`]),
    ...nodes.filter(node => node.role === "down" || node.trouble).map(node => ["bad", `${node.name}: ${node.trouble ?? `is down${node.error ? ": " + node.error : ""}`}`]),
    ...nodes.filter(node => node.parts.disk >= view.stopped_seconds).map(node => ["bad", `${node.name}: its disk has STOPPED`]),
  ];
  const terms = it => `by ${it.by} until ${moment(it.until_us)}${it.reason && `: “${it.reason}”`}`;
  const sync = replication?.full_sync, scrub = replication?.scrub, act = action => button(view, { action, region: name });
  const state = facts([
    ["Copying", line.pause ? toned("late", `paused ${terms(line.pause)}`) : figure(replication?.ledger && replication.state, String)],
    ledger?.limit && ["Limit", toned("late", `${rate(ledger.limit.bytes_per_second)} ${terms(ledger.limit)}`)],
    sync && ["Full sync", sync.running ? ["runs: ", figure(sync.progress, percent)]
      : known(sync.last_finished_us) ? `${moment(sync.last_finished_us)}: ${sync.repaired} repaired, ${sync.unrepairable} unrepairable` : "none yet"],
    scrub && ["Scrub", [known(scrub.verified_us) ? `verified ${moment(scrub.verified_us)}` : "never verified",
      scrub.running && ["; runs: ", figure(scrub.progress, percent)], scrub.problem && toned("late", `; ${scrub.problem}`)].flat()],
    ledger?.deletion_held_bytes > 0 && ["Deletions", `${bytes(ledger.deletion_held_bytes)} wait for ${ledger.deletion_held_by ?? name}`],
  ]);
  const lists = details.error ? note(`Workers and failing blocks are unknown: ${details.error}`)
    : details.value && [failingList(view, name, details.value.failing), workerList(details.value.replication)];
  return section("stuck", `Who is stuck in ${name}?`, [act(line.pause ? "resume" : "pause"), act("limit"), act("retry")],
    h("div", { class: "columns" + (isHeard ? "" : " stale") },
      h("div", null,
        problems.length ? h("ul", null, problems.map(([tone, what]) => h("li", { class: tone }, prose(what)))) : h("p", { class: "answer ok" }, "Nobody."),
        h("h3", null, "Components, and how long each has done nothing"), partList(parts, view.stopped_seconds), state),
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
  const busiest = workers.toSorted((one, other) => other.leases - one.leases);
  return h("div", null, h("h3", null, `Workers${states && ": " + states}`),
    table(["Worker", "In", "State", "Leases", "Copied", "Seen"], busiest.map(row), error ?? "None: mount the volume, or run farshore worker."));
}

function changed({ value = [], error }) {
  const row = event => [moment(event.time_us), event.region || "-", toned({ late: "late", unknown: "grey" }[event.level], text(event.text))];
  return section("changed", "What changed?", null,
    error ? note(`Unknown: ${error}`) : table(["Time", "Region", "Event"], value.map(row), "Nothing."),
    value.length >= EVENTS_MAX && note("There are more: farshore events"));
}

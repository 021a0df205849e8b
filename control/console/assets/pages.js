// The pages about the volume, the clusters and the buckets.

import { button } from "./actions.js";
import { bytes, count, facts, figure, h, known, moment, note, percent, place, plural, rate, seconds, section, text, toned } from "./dom.js";
import { table } from "./table.js";
import { groupsSection } from "./groups.js";
import { partList } from "./lag.js";
import { nodeLog, nodeName, runs, upgrade } from "./nodes.js";
import { tree } from "./tree.js";
import { SIZE_COUNTS } from "./volumes.js";

export function volumePage(view, latest) {
  const { volume, staged } = view;
  const summary = !volume ? note("Unknown: no cluster describes the volume.") : facts([
    ["Size", [`${bytes(volume.used_bytes)} in ${plural(volume.used_inodes, "inode")}`, toned("grey", `: ${SIZE_COUNTS}`)]],
    ...Object.entries(view.traffic).map(([region, it]) => [`Requests in ${region}`, `${count(it.changes)} changes and ${count(it.queries)} queries a second; ${rate(it.written_bytes)} written`]),
    ["Read from buckets", figure(Object.keys(view.traffic).length ? readRate(view.buckets) : null, rate)],
    ["Block size", bytes(volume.block_size)],
    ["Compression", volume.compression ?? "none"], ["Encryption", volume.encrypted ? "AES-256-GCM" : "none"],
    ["Mirrors", volume.mirrors.join(", ") || "none"], ["UUID", volume.uuid], ["State machine", `version ${volume.machine}`],
  ]);
  const waiting = staged.map(it => [it.host, text(it.mount), plural(it.files, "file"), bytes(it.bytes), it.since, text(it.conflicts.join(", "))]);
  return { sections: [
    section("volume", "Volume", null, summary), tree(place().path ?? "", latest), clients(latest("sessions", 4.9)),
    staged.length > 0 && section("staged", "Data that clients could not commit", null,
      table(["Host", "Mount", "Files", "Bytes", "Since", "Conflicts"], waiting)),
    groupsSection(view.cache_groups),
  ] };
}

const readRate = buckets => buckets.flatMap(it => it.operations).filter(it => it.operation === "get").reduce((sum, it) => sum + it.bytes, 0);

/** A mount has a session for its files, and one with each cluster for copies. Together they are one client. */
function processes(sessions) {
  const groups = Object.values(Object.groupBy(sessions, it => it.pid ? JSON.stringify([it.host, it.pid, it.mount]) : it.id));
  return groups.map(group => ({
    ...group.find(it => it.kind !== "worker") ?? group[0],
    kind: [...new Set(group.map(it => it.kind))].sort().reverse().join(", "), trouble: group.find(it => it.trouble)?.trouble,
  }));
}

/** The clients that the clusters have named, and whether every cluster has answered. */
export const knownClients = ({ value = [], error }) =>
  ({ all: processes(value.flatMap(cluster => cluster.sessions ?? [])), isWhole: value.length > 0 && !error && value.every(cluster => !cluster.error) });

function clients({ value = [], error }) {
  const { all, isWhole } = knownClients({ value, error }), isWell = it => Number(known(it.activity) && !it.trouble);
  all.sort((one, other) => isWell(one) - isWell(other) || one.host.localeCompare(other.host, "en", { numeric: true }));
  const row = it => [
    `${it.host}:${it.pid}`, it.region, it.kind, text(it.mount), it.version || toned("grey", "unknown"), text(it.options),
    it.activity ? figure(it.seen_seconds_ago, seconds) : toned("late", "away"), toned("bad", text(it.trouble ?? "")),
  ];
  const versions = Object.entries(Object.groupBy(all, it => it.version || "unknown")).map(([version, some]) => `${count(some.length)} of ${version}`);
  return section("clients", "Clients", null,
    h("div", null, [{ region: "console", error }, ...value].filter(it => it.error).map(it => note(`${it.sessions ? "Incomplete" : "Unknown"} in ${it.region}: ${it.error}`))),
    (isWhole || all.length > 0) && h("p", null, `${isWhole ? "" : "At least "}${plural(all.length, "client")}${all.length ? ": " + versions.join(", ") : "."}`),
    table(["Client", "Region", "Kind", "Mount", "Version", "Options", "Seen", "Trouble"], all.map(row), ""));
}

export function clustersPage(view, latest) {
  const row = ({ name, role, address, applied, version, usage, parts, trouble, error, clock_offset_seconds: offset, certificate_expires: expires }) => [
    nodeName(view, { name, role }), toned(role === "down" ? "bad" : null, role), address, figure(version, String), figure(applied), figure(usage?.cpu, percent),
    figure(usage?.memory_bytes, bytes), figure(usage?.disk_free_bytes, free => `${bytes(free)} of ${bytes(usage.disk_bytes)}`),
    figure(usage?.log_bytes, log => `${bytes(log)} of ${bytes(usage.log_limit_bytes)}`), figure(offset, it => `${it.toFixed(3)} s`),
    figure(expires, it => moment(it * 1e6).slice(0, 10)), [partList(parts, view.stopped_seconds), toned("bad", text(trouble ?? error ?? ""))],
  ];
  const headings = ["Node", "Role", "Address", "Version", "Applied", "CPU", "Memory", "Disk free", "Log", "Clock", "Certificate until", "Components"];
  const running = view.nodes.filter(runs), up = running.filter(node => node.role !== "down").length;
  const clusters = Object.entries(Object.groupBy(view.nodes, node => node.region));
  return { sections: [
    section("clusters", "Clusters", button(view, { action: "restart" }), h("p", null, `${up} of ${plural(running.length, "node")} answer.`)),
    nodeLog(view, latest),
    clusters.map(([region, nodes], at) => section(`cluster-${at}`, region, null, table(headings, nodes.map(row)))),
    upgrade(view),
  ] };
}

/** The upper end of the class of durations that holds a quantile. Class N ends at 2^N ms. */
function quantile({ durations, requests }, part) {
  let below = 0;
  const at = durations.findIndex(it => (below += it) >= part * requests * 0.999999);
  return at < 0 ? "-" : `< ${at < 10 ? `${2 ** at} ms` : seconds(2 ** at / 1000)}`;
}

export function bucketsPage(view) {
  const share = (part, it, tone) => toned(part > 0 ? tone : null, percent(it.requests ? part / it.requests : 0));
  const row = it => [
    it.operation, it.from, `${count(it.requests)}/s`, share(it.failed, it, "bad"), share(it.throttled, it, "late"), quantile(it, 0.5),
    quantile(it, 0.99), rate(it.bytes),
  ];
  const headings = ["Operation", "Clients in", "Requests", "Errors", "Throttled", "Median", "99 %", "Bytes"];
  const bucket = ({ region, url, health, verified_us, operations }, at) => {
    const failures = health.seen.flatMap(({ from, failed = {} }) => Object.entries(failed).map(([why, times]) => `${why} (${times}, from ${from})`));
    return section(`bucket-${at}`, region, null,
      h("p", null, h("b", { class: { ok: "ok", unknown: "grey" }[health.state] ?? "bad" }, health.state), ` ${url}; last answer: `,
        figure(health.answered_seconds_ago, ago => `${seconds(ago)} ago`), failures.length > 0 && toned("bad", `; ${failures.join(", ")}`)),
      h("p", null, "Last read completely by a scrub: ", figure(verified_us, moment)),
      table(headings, operations.map(row), "No client has reported a request lately."));
  };
  return { sections: view.buckets.map(bucket) };
}

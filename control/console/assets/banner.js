// The banner at the top of every page: the worst fact, its cause, and the runbook or the button for it.

import { button } from "./actions.js";
import { bytes, h, link, moment, plural, prose } from "./dom.js";
import { nearlyFull } from "./quotas.js";
import { has, regionsOf, some, toneOfConcern } from "./regions.js";

const STUCK = "runbooks/replication-stuck.md";
/**
 * By concern: the headline after the region's name, its runbook, and an action. `repeats` says that the concern's text begins with the
 * words of the headline. A concern that is not listed gets its verdict as headline, and the runbook that its text names.
 */
const ADVICE = {
  two_primaries: { says: "acts as a second primary" },
  fenced: { says: "was replaced as the primary", action: "failback" },
  frozen: { says: "takes no writes during a switchover" },
  closed: { says: "does not serve", runbook: "runbooks/region-lost.md" },
  copied: { says: "shares its bucket with a copy of its cluster", repeats: true },
  diverged: { says: "has diverged from the primary", runbook: "docs/operating/MONITORING.md" },
  no_leader: { says: "has no leader, and serves nobody", repeats: true },
  untrusted: { says: "runs with certificates that are refused" },
  unheard: { says: "does not answer", runbook: "runbooks/node-lost.md" },
  damaged: { says: "has lost blocks", runbook: "runbooks/heal.md" },
  bucket_down: { says: "has a bucket that is down", runbook: "runbooks/bucket-lost.md", repeats: true },
  bucket_failing: { says: "has a bucket that fails requests", runbook: "runbooks/bucket-lost.md", repeats: true },
  writes_fail: { says: "has clients that cannot write", runbook: "runbooks/bucket-lost.md" },
  reads_fail: { says: "has clients that cannot read some files", runbook: "runbooks/block-failing.md" },
  copies_fail: { says: "does not get some blocks", runbook: "runbooks/block-failing.md", action: "retry" },
  client_lost: { says: "has lost a client that keeps changes back" },
  metadata_late: { says: "is late", runbook: "runbooks/lag-growing.md" },
  data_late: { says: "is late", runbook: "runbooks/lag-growing.md" },
  history: { says: "is getting its first copy", runbook: "runbooks/lag-growing.md" },
  unmeasured: { says: "has an unknown lag", runbook: STUCK },
  bucket_unknown: { says: "has a bucket that no client watches", runbook: STUCK },
  paused: { says: "gets no copies during a pause", runbook: STUCK, action: "resume" },
};
/** The kinds of facts, the worst first. An outage is a primary that serves nobody, and silence is another region that does not answer. */
const ORDER = ["split", "outage", "broken", "silence", "node", "late", "unknown", "paused"];
const OUTAGES = ["frozen", "closed", "no_leader", "untrusted", "unheard"];
const SIGNS = { ok: "✓", late: "!", bad: "✕", grey: "?" };

const sentence = words => words[0].toUpperCase() + words.slice(1) + ".";

function kindOf(region, it) {
  if (it.concern === "two_primaries") return "split";
  if (region.isPrimary && OUTAGES.includes(it.concern)) return "outage";
  return { unheard: "silence", paused: "paused" }[it.concern] ?? { bad: "broken", late: "late", grey: "unknown" }[toneOfConcern(it)];
}

/** What a concern means for the volume, where its own text does not say. */
function consequence(region, { concern }, regions) {
  const lacking = regions.filter(other => other !== region && other.line.bytes_behind > 0), limit = region.replication?.ledger?.limit;
  if (concern === "bucket_down" && region.isPrimary) {
    const most = Math.max(0, ...lacking.map(other => other.line.bytes_behind));
    return "Writes there wait." + (most ? ` Up to ${bytes(most)} has not been copied to ${some(lacking)}, and may be in no other bucket.` : "");
  }
  if (concern !== "data_late") return "";
  return `It lacks ${bytes(region.line.bytes_behind)}.` + (limit ? ` Copying is limited to ${bytes(limit.bytes_per_second)}/s by ${limit.by}.` : "");
}

function actionsFor(region, { concern }, regions) {
  if (concern === "unheard" && region.isPrimary && region.line.outage?.kind === "unreachable") {
    const heirs = regions.filter(other => ["lossless", "lossy"].includes(other.verdict.promotion));
    return heirs.slice(0, 3).map(({ name }) => [{ action: "failover", region: name }, `Fail over to ${name}`]);
  }
  const action = concern === "data_late" && region.replication?.ledger?.limit ? "limit" : ADVICE[concern]?.action;
  const label = { limit: "Change the limit of", retry: "Retry copies to", resume: "Resume copies to", failback: "Fail back to" }[action];
  return action ? [[{ action, region: region.name }, `${label} ${region.name}`]] : [];
}

/** The leader of a primary that does not serve may name the runbook in a notice. */
const runbookOfNotice = ({ name }, notices) => notices.find(it => it.startsWith(`${name} does not serve`))?.match(/runbooks\/\S+\.md/)?.[0];

function factOfConcern(region, it, regions, notices) {
  const inZone = it.text.match(/^has no leader in zone \d+/);
  const advice = { ...ADVICE[it.concern], ...inZone && { says: inZone[0] } }, kind = kindOf(region, it);
  const [, text, named] = it.text.match(/^(.*?)(?:(?:: |; if it is lost, )see (\S+\.md))?$/s);
  // A text that begins with a verb has the region as its subject.
  const cause = inZone ? sentence(text.slice(text.indexOf("in zone")))
    : advice.repeats ? sentence(text.slice(text.indexOf(": ") + 2))
    : /^(was|has|is|takes|does|runs|refuses) /.test(text) ? `It ${text}.` : sentence(text);
  return {
    kind, tone: ["outage", "silence"].includes(kind) && it.concern !== "frozen" ? "bad" : toneOfConcern(it),
    headline: `${region.isPrimary ? "The primary " : ""}${region.name} ${advice.says ?? (named === STUCK ? "has a component that has stopped" : "needs attention")}`,
    cause: `${cause} ${consequence(region, it, regions)}`, actions: actionsFor(region, it, regions),
    runbook: named ?? (it.concern === "closed" ? runbookOfNotice(region, notices) : null) ?? advice.runbook,
  };
}

/** The console's open connections outlive a certificate, so an expired one is a fact of its own. */
function factsOfNodes(view, regions) {
  const nodes = regions.filter(region => region.isHeard).flatMap(region => region.nodes);
  const expired = nodes.filter(node => node.certificate_expires * 1e6 < view.now_us && node.certificate_expires);
  const ill = nodes.filter(node => node.role === "down" || node.trouble);
  return [
    expired.length > 0 && {
      kind: "outage", tone: "bad", headline: `The certificate of ${some(expired)} has expired`, runbook: "runbooks/certificate-expired.md",
      cause: `It expired at ${moment(expired[0].certificate_expires * 1e6)}. Open connections go on, and every new one is refused.`,
    },
    ...ill.map(node => ({
      kind: "node", tone: "late", headline: `The node ${node.name} in ${node.region} ${node.role === "down" ? "does not answer" : "has no vote"}`,
      cause: `${sentence(node.trouble ?? node.error ?? "it gives no answer")} Its cluster goes on while a majority runs.`,
      runbook: /no space left/i.test(node.trouble ?? "") ? "runbooks/disk-full.md" : "runbooks/node-lost.md",
    })),
  ].filter(Boolean);
}

/** A token's view has no other volumes. A node that the shown volume lacks too has its own fact. */
function factsOfOtherVolumes(view) {
  const shown = view.volumes.find(it => it.name === view.lag.volume);
  const withNodes = volume => {
    const node = volume.down.find(name => !shown?.down.includes(name));
    return node && volume.level !== "late" ? { ...volume, level: "late", concern: `The node ${node} does not answer` } : volume;
  };
  return view.volumes.map(withNodes).filter(it => it.name !== view.lag.volume && it.level !== "ok").map(({ name, level, concern, outage }) => {
    const [kind, tone, says] = outage ? ["outage", "bad", "does not serve"] : level === "late" ? ["late", "late", "needs attention"] : ["unknown", "grey", "is not known to be well"];
    return { kind, tone, headline: `The volume ${name} ${says}`, cause: `${outage || concern || "It has no recent figures"}.`, volume: name };
  });
}

function allIsWell(view, regions) {
  const others = regions.filter(region => !region.isPrimary), serves = `${view.lag.primary} serves the volume.`;
  const cause = others.length ? `${serves} ${some(others)} ${others.length > 1 ? "are within their" : "is within its"} objectives.` : `${serves} It has no other region.`;
  const short = nearlyFull(view.lag);
  if (short) return { tone: "late", headline: `The volume serves, and ${plural(short, "quota")} ${short > 1 ? "are" : "is"} nearly full`, cause };
  return view.notices.length ? { tone: "late", headline: "The volume serves, and there is something to note", cause } : { tone: "ok", headline: "All is well", cause };
}

/** All facts that are not well, the worst first. `stale` says why the console's figures are not of now. */
export function factsOf(view, stale) {
  if (stale) return [{ tone: "grey", headline: "These figures are not of now", cause: `${sentence(stale)} \`farshore status\` asks the clusters itself.` }];
  const regions = regionsOf(view).toSorted((one, other) => other.isPrimary - one.isPrimary);
  // A graver concern says why a region is not heard. A region with only a bucket is heard through the primary, which keeps its ledger.
  const lacksLeader = regions.some(region => region.isPrimary && has(region, "no_leader"));
  const isExplained = region => has(region, "no_leader", "untrusted") || (lacksLeader && region.line.role === "data");
  const concerns = region => region.verdict.concerns.filter(it => it.concern !== "unheard" || !isExplained(region));
  const facts = [...regions.flatMap(region => concerns(region).map(it => factOfConcern(region, it, regions, view.notices))), ...factsOfNodes(view, regions), ...factsOfOtherVolumes(view)];
  return facts.length ? facts.sort((one, other) => ORDER.indexOf(one.kind) - ORDER.indexOf(other.kind)) : [allIsWell(view, regions)];
}

export function banner(view, facts) {
  const [{ tone, headline, cause, runbook, volume, actions = [] }] = facts;
  const others = [...new Set(facts.map(fact => fact.headline))].slice(1), more = others.length - 2;
  return h("section", { id: "banner", class: `is-${tone}`, "aria-labelledby": "headline" },
    h("span", { class: "sign", "aria-hidden": "true" }, SIGNS[tone]),
    h("div", null,
      h("h2", { id: "headline" }, headline), h("p", { id: "cause" }, prose(cause)),
      others.length > 0 && h("p", { class: "also" }, `Also: ${others.slice(0, 2).join(". ")}.${more > 0 ? ` And ${plural(more, "more fact")}.` : ""}`),
      view.notices.length > 0 && h("ul", { id: "notices" }, view.notices.map(notice => h("li", null, prose(notice))))),
    h("div", { class: "tools" },
      volume && h("a", { href: `/?volume=${volume}` }, `Show ${volume}`),
      runbook && link({ page: "runbook", name: runbook }, `${runbook.startsWith("docs/") ? "Guide" : "Runbook"}: ${runbook.match(/\/(.*)\.md/)[1].toLowerCase()}`),
      view.notices.some(notice => notice.startsWith("a loss manifest is open")) && link({ page: "losses" }, "See what was lost"),
      actions.map(([request, label]) => button(view, request, label))));
}

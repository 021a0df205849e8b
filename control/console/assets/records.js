// The pages of what has happened: backups, losses, the audit log and invitations.

import { button } from "./actions.js";
import { count, h, link, listed, moment, note, place, plural, prose, searchForm, section, text, toned } from "./dom.js";
import { table } from "./table.js";

/** The spans of the audit log, in seconds. */
const SPANS = { "10 min": 600, "1 h": 3600, "1 d": 86400, "7 d": 604800 };

const page = (...parts) => ({ sections: [section(...parts)] });
const forOperators = (id, title) => page(id, title, null, note("Only operators see this page: farshore console --link --operator"));

export function backupsPage(view, latest) {
  const list = ({ is_kept: isKept, regions, windows }) => {
    if (!isKept) return note(prose("The volume has no backup. The key `backup` under it in the topology makes one."));
    const lacking = regions.filter(region => !windows.some(it => it.region === region));
    const rows = [...windows.map(it => [it.region, moment(it.from_us), moment(it.until_us)]), ...lacking.map(region => [region, toned("late", "no moment is known"), ""])];
    return [table(["Bucket", "From", "Until"], rows), note(prose("`farshore restore` brings back any moment of a row, from that bucket alone."))];
  };
  return page("backups", "Backups", null, listed(latest("backups", 60), list));
}

/** An answer asks every cluster for all that it has lost, so the page asks again only in a new epoch. */
export function lossesPage(view, latest) {
  if (!view.may_act) return forOperators("losses", "Losses");
  const answer = latest(`losses?epoch=${view.lag.epoch}`, Infinity);
  const row = it => [it.time, it.host, it.status, it.operation, text(it.path ?? toned("grey", `inode ${it.inode ?? "unknown"}`), it.to && ` to ${it.to}`)];
  const list = ({ is_open: isOpen, summary, operations, text: listing }) => !isOpen ? note("No loss manifest is open.") : [
    h("p", { class: `answer ${summary.complete ? "" : "late"}` }, summary.complete ? `A failover has lost ${plural(summary.operations, "operation")}.`
      : `At least ${plural(summary.operations, "operation")} ${summary.operations === 1 ? "is" : "are"} lost. The manifest is not complete until the former primary answers.`),
    table(["Time", "Host", "Status", "Operation", "Path"], operations.map(row), ""),
    summary.operations > operations.length && note(`These are the first ${count(operations.length)}. An export has all.`),
    h("details", null, h("summary", null, "All that farshore manifest show says"), h("pre", { tabindex: 0 }, listing)),
  ];
  const tools = answer.value?.is_open && ["export_losses", "dismiss_losses"].map(action => button(view, { action }));
  return page("losses", "Losses", tools, listed(answer, list));
}

export function auditPage(view, latest) {
  if (!view.may_act) return forOperators("audit", "Audit log");
  const span = Object.values(SPANS).find(it => it === Number(place().since)) ?? 600;
  const row = it => [
    it.time, text(it.token ? `token ${it.token}` : it.holder, ` at ${it.host ?? it.address}`), it.action,
    text([it.path, it.to && `to ${it.to}`, it.detail].filter(Boolean).join(" ")), it.error ? toned("bad", text(it.error)) : "done",
  ];
  const list = ({ is_kept: isKept, records, count: all }) => !isKept ? note(prose("The volume has no audit log. The key `audit` under it in the topology makes one.")) : [
    table(["Time", "Caller", "Action", "Subject", "Outcome"], records.map(row), "Nothing was recorded in this time."),
    all > records.length && note(`These are the newest ${count(records.length)} of ${count(all)}. Name a directory, or use farshore audit.`),
  ];
  const spans = Object.entries(SPANS).map(([label, it]) => link({ since: it }, label, it === span && "true"));
  // An answer reads the logs of all nodes, so the page does not poll.
  const answer = latest(`audit?seconds=${span}&path=${encodeURIComponent(place().below ?? "")}`, Infinity);
  return page("audit", "Audit log", h("nav", { "aria-label": "How far back" }, spans), searchForm("below", "At or below the path"), listed(answer, list));
}

export function invitationsPage(view, latest) {
  if (!view.may_act) return forOperators("invitations", "Invitations");
  const answer = latest("invitations", 9.9);
  const row = it => [
    it.node, it.region, it.state, it.expires, it.used ? `${it.used} from ${it.used_from}` : "",
    it.state === "open" && button(view, { action: "revoke_invitation", id: it.id }, "Revoke", it.node),
  ];
  const list = ({ is_kept: isKept, invitations }) => !isKept ? note(prose("Only a deployment of `farshore format --listen` invites hosts."))
    : table(["Node", "Region", "State", "Expires", "Used", "Action"], invitations.toReversed().map(row), "No host that answers has made an invitation.");
  return page("invitations", "Invitations", answer.value?.is_kept && button(view, { action: "invite" }), listed(answer, list));
}

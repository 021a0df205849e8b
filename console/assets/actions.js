// What an operator can do. Each action is confirmed in a dialog, which then shows the command and what it prints.

import { ask, h } from "./dom.js";

const reason = { name: "reason", label: "Reason, for the others", value: "" };
const length = { name: "length", label: "For how long, such as 30m or 2h", value: "1h" };

/** By action: its label, what it does, the fields of its form, and whether a dry run comes first. */
const ACTIONS = {
  pause: { label: "Pause", about: "No block is copied into this bucket until the time is over.", fields: [length, reason] },
  resume: { label: "Resume", about: "Copying into this bucket goes on." },
  limit: {
    label: "Limit", about: "All workers together copy no more than this into the bucket.",
    fields: [{ name: "bandwidth", label: "Bandwidth, such as 100MiB/s, or none", value: "" }, length, reason],
  },
  retry: { label: "Retry", about: "Blocks whose copy has failed are tried again now." },
  write_off: {
    label: "Write off", fields: [reason],
    about: "The failing blocks of this file count as lost for this region, so that they no longer hold the recoverable index back.",
  },
  restart: { label: "Restart in turn", about: "The nodes restart one after the other. Each waits until the one before has caught up." },
  switchover: { label: "Switchover", about: "This region becomes the primary. Nothing is lost.", dryRun: true },
  failback: { label: "Failback", about: "This region gives up what only it has, catches up, and becomes the primary again.", dryRun: true },
  failover: {
    label: "Failover", about: "This region becomes the primary without the old one. What it lacks is lost. This cannot be undone.", dryRun: true,
    fields: [
      { name: "at", label: "Continue the history at", choices: ["metadata", "data"] },
      { name: "dead", label: "Type the name of the old primary, to confirm that it is dead", value: "" },
    ],
  },
};

/** Nothing for those who may only look. */
export const button = (view, request) =>
  view.may_act && h("button", { type: "button", "data-action": JSON.stringify(request) }, ACTIONS[request.action].label);

function field({ name, label, value, choices }) {
  const options = choices && [h("option", { value: "" }, "choose"), choices.map(choice => h("option", null, choice))];
  return h("label", null, label, h(choices ? "select" : "input", { name, value, required: "", autocomplete: "off" }, options));
}

/** Runs a command, and shows its output as it comes. Returns whether it has succeeded. */
async function run(request, output, outcome) {
  const say = (tone, words) => Object.assign(outcome, { className: tone, textContent: words });
  say("grey", "It runs.");
  let id;
  try {
    ({ id } = await ask("actions", request));
    for (;;) {
      const job = await ask(`actions/${id}`);
      Object.assign(output, { hidden: false, textContent: `$ ${job.command}\n${job.output}` });
      if (job.exit === 0) return Boolean(say("ok", request.action === "dry_run" ? "This was a dry run: nothing has changed." : "Done."));
      if (job.exit !== null) return !say("bad", `It has failed with exit code ${job.exit}.`);
      await new Promise(resolve => setTimeout(resolve, 300));
    }
  } catch (error) {
    return !say("bad", id ? `It may still run, but the console does not say: ${error.message}` : `It was not confirmed: ${error.message}`);
  }
}

export async function begin(request) {
  const { label, about, fields = [], dryRun } = ACTIONS[request.action], dialog = document.getElementById("dialog");
  const output = h("pre", { hidden: "", tabindex: 0 }), outcome = h("p", { id: "outcome", role: "status" });
  const confirm = h("button", { id: "confirm", disabled: dryRun && "" }, label), close = h("button", { id: "close", type: "button" }, "Close");
  const title = h("h2", { id: "dialog-title" }, [label, request.file, request.region].filter(Boolean).join(" · "));
  const form = h("form", null, title, h("p", null, about), output, outcome, fields.map(field), h("div", { class: "tools" }, close, confirm));
  close.onclick = () => dialog.close();
  form.onsubmit = async event => {
    event.preventDefault();
    close.focus();
    confirm.disabled = true;
    confirm.disabled = await run({ ...request, ...Object.fromEntries(new FormData(form)) }, output, outcome) || Boolean(dryRun);
  };
  dialog.replaceChildren(form);
  dialog.showModal();
  if (dryRun) confirm.disabled = !await run({ action: "dry_run", verb: request.action, region: request.region }, output, outcome);
}

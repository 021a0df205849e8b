// What an operator can do. Each action is confirmed in a dialog, which then shows the command and what it prints.

import { ask, h, hex, prose } from "./dom.js";

const reason = { name: "reason", label: "Reason, for the others", value: "" };
const length = { name: "length", label: "For how long, such as 30m or 2h", value: "1h" };

/** By action: its label, what it does, the fields of its form, and whether a dry run or a plan of these values comes first, and what file it gives. */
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
  add_target: {
    label: "Add a target region", plan: true,
    about: "A target region has only a bucket, which gets a copy of all data. The change is written to the topology, and nobody remounts.",
    fields: [
      { name: "region", label: "Name of the region", example: "gcp-us" },
      { name: "bucket", label: "Its bucket", example: "s3://name, gs://name, az://account/name, an address as in JuiceFS, or /path" },
      {
        name: "credentials", label: "Where its credentials are, on this machine and on those of the clients. Never type the credentials themselves",
        example: "file=/etc/farshore/keys or chain=aws", optional: true,
      },
      { name: "rpo_data", label: "How far its data may be behind", example: "15m", optional: true },
      { name: "listen", label: "Address of its server, for an embedded:// bucket", example: "127.0.0.1:7451", optional: true },
    ],
  },
  add_volume: {
    label: "Create a volume", about: "The volume is written to the topology, and starts on the nodes of its regions. The other volumes go on.",
    fields: [
      { name: "name", label: "Its name", example: "projects" }, { name: "primary", label: "The region of its primary" },
      { name: "mirror", label: "A region that mirrors it", optional: true },
    ],
  },
  destroy_volume: {
    label: "Destroy", about: "All files and backups of this volume are deleted in all regions. This cannot be undone.",
    fields: [{ name: "confirm", label: "Type the name of the volume", value: "" }],
  },
  remove_target: {
    label: "Remove", plan: true, about: "This region gets no more copies. It goes when all its blocks are elsewhere, and its objects stay.",
  },
  create_token: {
    label: "Create a token", plan: true, saves: "token", about: "A client with the token's file mounts the volume with these rights.",
    fields: [
      { name: "name", label: "What it is for", example: "backup-server" },
      { name: "access", label: "Mode: append makes new files and adds to them, but removes and overwrites nothing", choices: ["read-only", "append", "read-write"] },
      { name: "subdir", label: "The directory that its clients see as the root", value: "/" },
      { name: "from", label: "Addresses from which it may be used", example: "10.1.0.0/16, 192.168.1.7", optional: true },
      { name: "expires", label: "How long it is valid", example: "30d", optional: true },
      {
        name: "keys", label: "Where other credentials for the buckets are. A read-only token needs some that cannot write",
        example: "REGION=/etc/farshore/reader.keys, REGION=chain", optional: true,
      },
    ],
  },
  revoke_token: { label: "Revoke", plan: true, about: "The token stops working in all regions. This cannot be undone." },
  set_quota: {
    label: "Set a quota", plan: true, about: "A limit that you leave empty stays as it is, and 0 lifts it.",
    fields: [
      { name: "kind", label: "What it limits", choices: ["directory", "user", "group"] },
      { name: "of", label: "The directory, with / for the whole volume, or the user or the group", example: "/projects/ada" },
      { name: "capacity", label: "Most space", example: "100GiB", optional: true }, { name: "inodes", label: "Most inodes", optional: true },
    ],
  },
  delete_quota: { label: "Delete", plan: true, about: "The limits are lifted." },
  create_snapshot: {
    label: "Take a snapshot", plan: true, about: "The snapshot shows the directory as it is now, and copies no data.",
    fields: [{ name: "name", label: "Its name", example: "before-cleanup", optional: true }, { name: "path", label: "The directory", value: "/" }],
  },
  delete_snapshot: { label: "Delete", plan: true, about: "Files that only this snapshot has are lost. This cannot be undone." },
  restore_snapshot: {
    label: "Restore", plan: true, about: "This makes a writable copy, with its owners, modes and times. Nothing is removed.",
    fields: [
      { name: "to", label: "Another path for the copy", optional: true },
      { name: "replace", label: "Move aside what is there now", isSwitch: true },
    ],
  },
  restore_trash: {
    label: "Restore", plan: true, about: "The file or the tree goes back to its place, with the directories above it.",
    fields: [{ name: "path", label: "The directory whose removed files come back", example: "/projects/ada", encode: hex }],
  },
  restart: { label: "Restart in turn", about: "The nodes restart one after the other. Each waits until the one before has caught up." },
  upgrade: { label: "Upgrade", plan: true, about: "The volume gets the newest version that the console knows. This cannot be undone." },
  switchover: { label: "Switchover", about: "This region becomes the primary. Nothing is lost.", dryRun: true },
  failback: {
    label: "Failback", dryRun: true,
    about: "This region undoes what only it has, catches up, and becomes the primary again. Those files stay in the loss manifest, from which farshore manifest export saves them.",
  },
  export_losses: {
    label: "Export", about: "Saves the manifest, and the contents of the lost files, on the console's machine.",
    fields: [{ name: "directory", label: "The directory", example: "/var/lib/farshore/lost" }],
  },
  dismiss_losses: {
    label: "Dismiss", about: "Forgets the losses, and lets their blocks be deleted. This cannot be undone.",
    fields: [{ name: "without_export", label: "Also give up files that were not exported on this machine", isSwitch: true }],
  },
  invite: {
    label: "Invite a host", saves: "invitation", about: "Whoever uses the invitation first becomes a node, which may do everything. For a new region, use farshore node invite.",
    fields: [{ name: "name", label: "The name of its node", example: "main-4" }, { name: "region", label: "Its region" }],
  },
  revoke_invitation: { label: "Revoke", about: "Nobody can join with this invitation any more." },
  cancel: {
    label: "Cancel", route: ({ id }) => `actions/${id}/cancel`,
    about: "Breaks the action off. The clusters finish the step that they have begun, so it may be half done until you repeat it.",
  },
  failover: {
    label: "Failover", about: "This region becomes the primary without the old one. What it lacks is lost. This cannot be undone.", dryRun: true,
    fields: [
      { name: "at", label: "Continue at: data is a state that existed, and metadata keeps files whose blocks are absent", choices: ["data", "metadata"], value: "data" },
      { name: "dead", label: "Type the name of the old primary, to confirm that it is dead", value: "" },
    ],
  },
};

/** Nothing for those who may only look. `subject` tells the buttons of a table apart, for screen readers and in the dialog. */
export const button = (view, request, label = ACTIONS[request.action].label, subject) => view.may_act &&
  h("button", { type: "button", "data-action": JSON.stringify(request), "data-subject": subject }, label, subject && h("span", { class: "unseen" }, ` ${subject}`));

/** A choice with a `value` has it first among its `choices`. */
function field({ name, label, value, choices, example, optional, isSwitch }) {
  if (isSwitch) return h("label", { class: "switch" }, h("input", { type: "checkbox", name }), label);
  const options = choices && [!value && h("option", { value: "" }, "choose"), choices.map(choice => h("option", null, choice))];
  const attributes = { name, value, placeholder: example, required: !optional && "", autocomplete: "off", spellcheck: "false" };
  return h("label", null, label + (optional ? " (optional)" : ""), h(choices ? "select" : "input", attributes, options));
}

/** A link that saves a new token or invitation. The console has forgotten the file, so it lives only as long as the dialog. */
function download(file, name, kind) {
  const href = URL.createObjectURL(new Blob([file], { type: "application/octet-stream" }));
  document.getElementById("dialog").addEventListener("close", () => URL.revokeObjectURL(href), { once: true });
  const link = h("a", { id: "download", href, download: `${name.replace(/[^\w.-]+/g, "-")}.${kind}` }, `Save the ${kind}'s file`);
  return h("p", null, link, " now, because it is not shown again. Keep it secret.");
}

/** Runs a command, and shows its output as it comes. Returns whether it has succeeded. */
async function run(request, output, outcome) {
  const { route, saves } = ACTIONS[request.action] ?? {};
  const say = (tone, words) => {
    outcome.className = tone;
    outcome.replaceChildren(...prose(words));
    return tone === "ok";
  };
  say("grey", "It runs.");
  let id;
  try {
    ({ id } = await ask(route?.(request) ?? "actions", request));
    for (;;) {
      const job = await ask(`actions/${id}`);
      Object.assign(output, { hidden: false, textContent: `$ ${job.command}\n${job.output}` });
      if (job.file) outcome.after(download(job.file, request.name, saves));
      if (job.exit === 0) return say("ok", request.action === "dry_run" || request.dry_run ? "This was a dry run: nothing has changed." : "Done.");
      if (job.exit < 0) return say(route ? "ok" : "bad", "It was broken off.");
      if (job.exit !== null) return say("bad", `It has failed with exit code ${job.exit}.`);
      await new Promise(resolve => setTimeout(resolve, 300));
    }
  } catch (error) {
    return say("bad", id ? `It may still run, but the console does not say: ${error.message}` : `It was not confirmed: ${error.message}`);
  }
}

/** A field is not asked for if the request has its value. `onEnd` is called when an action may have changed something. */
export async function begin(request, subject, onEnd) {
  const { label, about, fields: all = [], dryRun, plan } = ACTIONS[request.action], dialog = document.getElementById("dialog");
  const fields = all.filter(it => !(it.name in request));
  const output = h("pre", { hidden: "", tabindex: 0 }), outcome = h("p", { id: "outcome", role: "status", tabindex: -1 });
  const confirm = h("button", { id: "confirm", disabled: (dryRun || plan) && "" }, label), close = h("button", { id: "close", type: "button" }, "Close");
  const preview = plan && fields.length > 0 && h("button", { id: "preview" }, "Show the plan");
  const title = h("h2", { id: "dialog-title" }, [...new Set([label, request.name, request.file, request.region, subject])].filter(Boolean).join(" · "));
  const body = preview ? [fields.map(field), output, outcome] : [output, outcome, fields.map(field)];
  const form = h("form", null, title, h("p", null, about), body, h("div", { class: "tools" }, close, preview, confirm));
  const valueOf = ({ name, isSwitch, encode = it => it }) => [name, encode(form.querySelector(`[name="${name}"]`)[isSwitch ? "checked" : "value"])];
  const values = () => ({ ...request, ...Object.fromEntries(fields.map(valueOf)) });
  const showPlan = async () => { confirm.disabled = !await run({ ...values(), dry_run: true }, output, outcome); };
  close.onclick = () => dialog.close();
  // A plan allows only the values that it was made for.
  if (plan) form.oninput = () => { confirm.disabled = true; };
  form.onsubmit = async event => {
    event.preventDefault();
    // Not a button, so that a second Enter neither repeats the action nor closes the dialog with its file.
    outcome.focus();
    confirm.disabled = true;
    if (preview && event.submitter === preview) return showPlan();
    confirm.disabled = await run(values(), output, outcome);
    onEnd();
  };
  dialog.replaceChildren(form);
  dialog.showModal();
  if (plan && !preview) await showPlan();
  if (dryRun) confirm.disabled = !await run({ action: "dry_run", verb: request.action, region: request.region }, output, outcome);
}

// The page of the volume's tokens.

import { button } from "./actions.js";
import { listed, note, section, text, toned } from "./dom.js";
import { knownClients } from "./pages.js";
import { some } from "./regions.js";
import { table } from "./table.js";

export function tokensPage(view, latest) {
  if (!view.may_act) return { sections: [section("tokens", "Tokens", null, note("Only operators see tokens: farshore console --link --operator"))] };
  const { all: everyone, isWhole } = knownClients(latest("sessions", 4.9)), users = Object.groupBy(everyone, it => it.token);
  const clients = ({ id }) => {
    const all = (users[id] ?? []).map(it => ({ name: `${it.host}:${it.mount || it.pid}` }));
    return all.length ? text(isWhole ? "" : "at least ", some(all)) : toned("grey", isWhole ? "none" : "unknown");
  };
  const row = it => [
    text(it.name), it.id, it.operator ? "operator" : it.access, text(it.subdir), text(it.from.join(", ") || "any"),
    it.expired ? toned("bad", `${it.expires}, expired`) : it.expires ?? "never", clients(it),
    button(view, { action: "revoke_token", id: it.id }, "Revoke", it.name),
  ];
  return { sections: [section("tokens", "Tokens", button(view, { action: "create_token" }),
    note("A token's file has all that a client needs. It can be saved only when the token is made."),
    listed(latest("tokens", 4.9), ({ tokens }) =>
      table(["Name", "Id", "Mode", "Directory", "Addresses", "Expires", "Clients", "Action"], tokens.map(row), "The volume has no token.")))] };
}

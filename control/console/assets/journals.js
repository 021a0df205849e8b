// What clients with write-back keep back. No watermark covers it, because no cluster has it yet.

import { bytes, count, known, link, note, plural, seconds, section, text, toned } from "./dom.js";
import { table } from "./table.js";

/** The most journals in the table. Those of lost clients come first, and then the oldest. */
const ROWS_MAX = 50;
const TONES = { stalled: "late", away: "bad", ended: "bad", unknown: "grey" };

/** The journals that may have changes. */
const keeping = lag => lag.journals.filter(it => it.state !== "active" || it.changes > 0);

/** A reservation for answers about what a region has. */
export function keptNote(lag) {
  const changes = lag.journals.reduce((sum, it) => sum + it.changes, 0);
  return changes > 0 && note(`This does not count ${plural(changes, "change")} that clients keep back.`);
}

/** Nothing while no client has a journal. */
export function journalsSection(lag) {
  const all = keeping(lag), more = Math.max(all.length - ROWS_MAX, 0) + lag.more_journals;
  const row = it => [
    it.host, text(it.mount), toned(TONES[it.state], it.state), count(it.changes), bytes(it.bytes),
    known(it.oldest_seconds) ? seconds(it.oldest_seconds) : "-", text(it.cache_dir), it.id.slice(0, 8),
  ];
  const headings = ["Host", "Mount", "State", "Changes", "Bytes", "Oldest", "Cache directory", "Journal"];
  return lag.journals.length > 0 && section("journals", "What do clients keep back?",
    link({ page: "runbook", name: "runbooks/client-lost.md" }, "If a client is lost"),
    table(headings, all.slice(0, ROWS_MAX).map(row), "Nothing: all clients have committed their changes."),
    more > 0 && note(`And ${plural(more, "more journal")}.`));
}

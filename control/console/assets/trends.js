// The headline of each graph. Each is computed from the points that its graph draws, so the two cannot disagree.

import { bytes, known, rate, seconds } from "./dom.js";

/** A trend compares the last point with the one so many points before. */
const POINTS = 5;
/** A lag below this many seconds is none, and so is a change by less. */
const LAG_MIN = 1;
const UNKNOWN = ["grey", "Unknown: there are no recent figures."];

/** The last figure of a column, its change, and the seconds in which it changed; null without two recent figures. */
function trend(history, name) {
  const points = (history?.columns[name] ?? []).slice(-POINTS - 1), first = points.findIndex(known), last = points.findLastIndex(known);
  return first === last ? null : { now: points[last], change: points[last] - points[first], within: seconds((last - first) * history.step) };
}

/** `objectives` has the seconds for `data` and `metadata`. A lag that grows is never green. */
export function lagTrend(history, objectives) {
  const both = ["data", "metadata"].map(what => ({ what, ...trend(history, `${what}_seconds`) })).filter(it => known(it.now));
  if (!both.length) return UNKNOWN;
  const isLate = both.some(it => it.now > (objectives[it.what] ?? Infinity)), growing = both.find(it => it.change >= LAG_MIN);
  if (growing) return [isLate ? "late" : "", `Yes: ${growing.what} is ${seconds(growing.now)} behind, ${seconds(growing.change)} more than ${growing.within} ago.`];
  const { what, now, change } = both.toSorted((one, other) => other.now - one.now)[0], tone = isLate ? "late" : "ok";
  if (now < LAG_MIN) return [tone, "No: it is below a second."];
  return [tone, `No: ${what} is ${seconds(now)} behind, and ${change <= -LAG_MIN ? "catching up" : "steady"}.`];
}

/** `secondsLeft` is the cluster's estimate of the time until all is copied. */
export function backlogTrend(history, secondsLeft) {
  const owed = trend(history, "owed_bytes");
  if (!owed) return UNKNOWN;
  if (owed.now === 0) return ["ok", "Nothing is owed."];
  if (owed.change > 0) return ["late", `No: ${bytes(owed.now)} owed, ${bytes(owed.change)} more than ${owed.within} ago.`];
  if (owed.change === 0) return ["late", `No: it stands at ${bytes(owed.now)}.`];
  return ["", `Yes: ${bytes(owed.now)} owed${known(secondsLeft) ? `, copied in ${seconds(secondsLeft)}` : ""}.`];
}

export function ratesTrend(history) {
  const [written, copied] = ["in", "out"].map(way => trend(history, `${way}_bytes_per_second`)?.now);
  if (!known(written) || !known(copied)) return UNKNOWN;
  if (written === 0 && copied === 0) return ["", "Nothing is written or copied."];
  return [written > copied ? "late" : "", `${written > copied ? "No" : "Yes"}: ${rate(written)} written, ${rate(copied)} copied.`];
}

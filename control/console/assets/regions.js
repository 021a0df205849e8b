// Joins what the console knows of each region, for the banner, the picture and the lag page.

/** Concerns that pass by themselves. All others that are not ok need somebody. */
const PASSING = ["metadata_late", "data_late", "history", "paused", "frozen"];

/** The colour of a concern: `bad`, `grey` or `late`. */
export const toneOfConcern = ({ concern, level }) => level === "unknown" ? "grey" : PASSING.includes(concern) ? "late" : "bad";

export const has = (region, ...names) => region.verdict.concerns.some(it => names.includes(it.concern));

/** All that is known of each region, the worst first. */
export function regionsOf({ lag, replication, rates, nodes, buckets }) {
  const regions = lag.regions.map((line, at) => {
    const name = line.region, verdict = lag.verdicts[at], own = it => it.region === name;
    return {
      name, line, verdict, isPrimary: name === lag.primary, isData: line.role === "data", rates: rates[name] ?? [],
      tone: verdict.concerns.length ? toneOfConcern(verdict.concerns[0]) : "ok", isHeard: !has({ verdict }, "unheard"),
      replication: replication.find(own), nodes: nodes.filter(own), bucket: buckets.find(own),
    };
  });
  const rank = region => ["bad", "grey", "late", "ok"].indexOf(region.tone);
  return regions.sort((one, other) => rank(one) - rank(other) || one.isPrimary - other.isPrimary || one.isData - other.isData);
}

/** The first three names, and how many more there are. */
export function some(regions) {
  const names = regions.slice(0, 3).map(region => region.name);
  return new Intl.ListFormat("en-GB").format(regions.length > 3 ? [...names, `${regions.length - 3} more`] : names);
}

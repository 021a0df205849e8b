// The page of the volume's zones: what each has and does, and the trees that move between them.

import { bytes, count, figure, known, listed, note, section, text, toned } from "./dom.js";
import { table } from "./table.js";

export function zonesPage(view, latest) {
  const answer = latest("zones", 4.9), { zones = [], moves = [], primary, balancing } = answer.value ?? {};
  const leader = it => it.clusters.find(cluster => cluster.region === primary)?.leader ?? toned("bad", "none");
  const zone = it => [
    String(it.zone), leader(it), figure(it.used_inodes, count), figure(it.used_bytes, bytes), figure(it.requests_per_second, count),
    ...[it.placed.length + it.more_placed, it.pinned.length + it.more_pinned].map(all => figure(it.used_inodes === null ? null : all)),
  ];
  const move = it => [
    text(it.path), String(it.zone), it.relieves === null ? "an operator" : `the balancer, for zone ${it.relieves}`,
    [it.state, it.delay && toned("late", text(`; ${it.delay}`))], count(it.inodes),
  ];
  return { sections: [
    section("zones", "Zones", null,
      listed(answer, () => table(["Zone", "Leader", "Inodes", "Size", "Requests a second", "Placed directories", "Pins"], zones.map(zone))),
      note("Each zone is a Raft group with some of the volume's directories. The bytes of a moved file count in the zone in which they were written.")),
    zones.length > 1 && !answer.error && section("moves", "Moves", null,
      table(["Directory", "To zone", "Asked for by", "State", "Inodes moved"], moves.map(move), zones.every(it => known(it.used_inodes)) ? "No tree is moving." : "Unknown: not every zone answers."),
      balancing !== null && note(balancing ? "The balancer moves trees out of a zone that has more than 1.5 times the mean load or size." : "The balancer is off.")),
  ] };
}

// The graphs of the lag page, drawn by uPlot. A gap is a time of which the console knows nothing.

import { bytes, h, known, moment, rate, seconds, toned } from "./dom.js";

const CHARTS = {
  lag: { title: "Lag", question: "Is the lag growing?", format: seconds, least: 1, series: { data_seconds: ["data", "link"], metadata_seconds: ["metadata", "second"] } },
  owed: { title: "Owed bytes", question: "Is the backlog shrinking?", format: bytes, least: 1024, series: { owed_bytes: ["owed", "link"] } },
  rates: {
    title: "Written and copied", question: "Do copies keep up with writes?", format: rate, least: 1024,
    series: { in_bytes_per_second: ["written", "second"], out_bytes_per_second: ["copied", "link"] },
  },
};
/** In pixels: the height of a graph without its legend, and how near the pointer must come to a mark. */
const HEIGHT = 150, NEAR = 6;
const POINTS_MIN = 20;
/** The graph reaches up to the objective once the lag is this part of it. Before that, the objective would flatten the lag. */
const NEAR_OBJECTIVE = 0.25;

const plots = {};
let shown = { marks: [] };

/** `answers` has a tone and a headline for each graph. */
export const chartBoxes = answers => h("div", { class: "columns" }, Object.entries(CHARTS).map(([name, { question }]) =>
  h("figure", null, h("figcaption", null, toned("grey", question), h("b", { id: `answer-${name}`, class: answers[name][0] }, answers[name][1])),
    h("div", { id: `chart-${name}`, class: "plot", "data-keep": "" }))));

/** A canvas needs a colour itself, not the name of a variable. */
function colour(name) {
  const probe = document.getElementById("announcement");
  probe.style.color = `var(--${name})`;
  return getComputedStyle(probe).color;
}

/** Draws a dotted line for each event, and the objective in the graph of the lag. */
function annotate(plot, name) {
  const { ctx, bbox } = plot, tones = { ok: colour("mark"), unknown: colour("mark"), late: colour("bad") };
  const line = (tone, from, to) => {
    ctx.strokeStyle = tone;
    ctx.beginPath();
    ctx.moveTo(...from);
    ctx.lineTo(...to);
    ctx.stroke();
  };
  ctx.save();
  ctx.lineWidth = devicePixelRatio;
  ctx.setLineDash([3 * devicePixelRatio, 3 * devicePixelRatio]);
  const marks = shown.marks.map(event => [event, plot.valToPos(event.time_us / 1e6, "x", true)]).filter(([, x]) => x >= bbox.left);
  for (const [event, x] of marks) line(tones[event.level], [x, bbox.top], [x, bbox.top + bbox.height]);
  if (name === "lag" && known(shown.objective) && shown.objective <= plot.scales.y.max) {
    const y = plot.valToPos(shown.objective, "y", true);
    line(colour("late"), [bbox.left, y], [bbox.left + bbox.width, y]);
    Object.assign(ctx, { fillStyle: colour("late"), textAlign: "left", textBaseline: "bottom" });
    ctx.fillText(`objective ${seconds(shown.objective)}`, bbox.left + 4, y - 2);
  }
  ctx.restore();
  plot.root.dataset.marks = marks.length;
}

/** Lets the browser show the events under the pointer. */
function explain(plot) {
  const near = shown.marks.filter(event => Math.abs(plot.valToPos(event.time_us / 1e6, "x") - plot.cursor.left) <= NEAR);
  plot.over.title = near.map(event => `${moment(event.time_us)} ${event.region} ${event.text}`).join("\n");
}

function create(name, box) {
  const { format, least, series } = CHARTS[name];
  const axis = { stroke: () => colour("grey"), grid: { stroke: () => colour("line"), width: 1 }, ticks: { show: false } };
  const tick = (plot, time) => {
    const [, day, minute, second] = new Date(time * 1000).toISOString().match(/-(.*)T(.{5})(.{3})/), span = plot.scales.x.max - plot.scales.x.min;
    return span > 100000 ? `${day} ${minute}` : span > 600 ? minute : minute + second;
  };
  // Without a pointer the legend has the last figure.
  const value = (plot, x, at, index) => [known(index) ? x : plot.data[at].slice(-3).findLast(known)].map(it => known(it) ? format(it) : "unknown")[0];
  const line = ([label, tone]) => ({ label, value, stroke: () => colour(tone), width: 2, points: { show: false } });
  const powers = format === seconds ? undefined : Array.from({ length: 50 }, (_, power) => 2 ** power);
  return new uPlot({
    width: box.clientWidth, height: HEIGHT,
    tzDate: time => uPlot.tzDate(new Date(time * 1000), "Etc/UTC"),
    cursor: { sync: { key: "lag" }, drag: { x: false }, y: false },
    scales: { y: { range: (_, __, max) => [0, 1.15 * Math.max(max ?? 0, least, name === "lag" && max >= NEAR_OBJECTIVE * shown.objective ? shown.objective ?? 0 : 0)] } },
    series: [{ label: "UTC", value: (_, time) => known(time) ? moment(time * 1e6) : "now" }, ...Object.values(series).map(line)],
    axes: [
      { ...axis, size: 24, space: 90, values: (plot, times) => times.map(time => tick(plot, time)) },
      { ...axis, size: 84, incrs: powers, values: (_, figures) => figures.map(format) },
    ],
    hooks: { draw: [plot => annotate(plot, name)], setCursor: [explain] },
  }, [[], ...Object.keys(series).map(() => [])], box);
}

/** `history` is the console's answer, `marks` are events, and `objective` is in seconds. */
export function drawCharts(charts) {
  const { history } = charts, isNew = history !== shown.history;
  shown = charts;
  // A young console's few points get the whole width.
  const owed = history?.columns.owed_bytes ?? [], first = Math.max(0, Math.min(owed.findIndex(known), owed.length - POINTS_MIN));
  for (const [name, { title, format, series }] of Object.entries(CHARTS)) {
    const box = document.getElementById(`chart-${name}`), isMissing = !box.firstChild;
    if (isMissing) {
      plots[name]?.destroy();
      plots[name] = create(name, box);
    }
    const plot = plots[name];
    if (plot.width !== box.clientWidth) plot.setSize({ width: box.clientWidth, height: HEIGHT });
    if (!isNew && !isMissing) continue;
    const columns = Object.keys(series).map(key => history?.columns[key].slice(first) ?? []);
    plot.setData([columns[0].map((_, at) => history.from + (first + at) * history.step), ...columns]);
    const peak = column => column.some(known) ? format(column.reduce((most, it) => Math.max(most, it ?? 0), 0)) : "unknown";
    const peaks = Object.values(series).map(([label], at) => `${label} at most ${peak(columns[at])}`);
    plot.ctx.canvas.setAttribute("role", "img");
    plot.ctx.canvas.setAttribute("aria-label", `${title}: ${peaks.join(", ")}`);
  }
}

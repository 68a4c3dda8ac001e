// The live charts of requests and latency.

import { read } from "../api.js";
import { element, update } from "../dom.js";
import * as format from "../format.js";
import { card } from "../widgets.js";

const HOUR_MS = 3600000;
const HEIGHT = 190;
/** A longer time between two points is drawn as a gap: the member did not run. */
const GAP_MS = 7000;
const [TEAL, VIOLET, RED] = ["#14a393", "#8577e6", "#e5604d"];
/** @type {import("uplot").Scale} */
const LINEAR = { range: (_, __, most) => [0, Math.max(most * 1.1, 4)] };
/** One slow request would flatten an hour of latencies on a linear scale. @type {import("uplot").Scale} */
const LOGARITHMIC = {
  distr: 3,
  range: (_, least, most) => uPlot.rangeLog(Math.min(least || 1, 0.001), Math.max(most, 0.01), 10, true),
};

/** @param {AbortSignal} signal */
export function charts(signal) {
  /** @type {Point[]} */
  let points = [];
  const requests = chart(signal, LINEAR, format.rate, [
    { label: "reads", stroke: TEAL, fill: `${TEAL}18` },
    { label: "writes", stroke: VIOLET, fill: `${VIOLET}18` },
    { label: "failed", stroke: RED },
  ]);
  const latency = chart(signal, LOGARITHMIC, format.duration, [
    { label: "read p50", stroke: `${TEAL}80` },
    { label: "p99", stroke: TEAL },
    { label: "write p50", stroke: `${VIOLET}80` },
    { label: "p99", stroke: VIOLET },
  ]);
  const newest = () => points.at(-1)?.[0] ?? 0;

  const notes = [element("span"), element("span")];
  let member = "";

  /** Each member has its own points, so another member's begin a new chart. @returns {Promise<void>} */
  async function refresh() {
    const after = newest();
    const { answer: added, origin } = await read("history", { after }, signal);
    if (origin.member !== member) {
      [member, points] = [origin.member, []];
      if (after) return refresh();
    }
    const first = added[0]?.[0];
    if (first !== undefined) {
      points = points.filter(([time]) => time < first && time > first - HOUR_MS);
      if (points.length && first - newest() > GAP_MS) points.push([first - 1, []]);
      points.push(...added);
    }
    for (const note of notes) update(note, `${member}, last hour`);
    requests.draw(points, 0);
    latency.draw(points, 3);
  }
  const cards = [card("Requests a second", notes[0], requests.root), card("Latency", notes[1], latency.root)];
  return { root: element("div", "pair", cards), refresh };
}

/**
 * @param {AbortSignal} signal @param {import("uplot").Scale} y
 * @param {(value: number) => string} text @param {import("uplot").Series[]} lines
 */
function chart(signal, y, text, lines) {
  const root = element("div", "chart");
  const axis = { stroke: () => getComputedStyle(root).color, font: "11px Inter, system-ui", ticks: { show: false } };
  /**
   * The legend has the values at the pointer, or else the newest.
   * @param {(value: number) => string} show @returns {import("uplot").Series.Value}
   */
  const legend = (show) => (self, _, line, at) => {
    const value = self.data[line]?.at(at ?? -1);
    return typeof value === "number" ? show(value) : "–";
  };
  /** @type {import("uplot").Options} */
  const options = {
    width: 300,
    height: HEIGHT,
    ms: 1,
    cursor: { y: false, drag: { x: false }, sync: { key: "cluster" } },
    scales: {
      x: {
        range: (_, first, last) => (last ? [Math.min(first, last - 60000), last] : [Date.now() - 60000, Date.now()]),
      },
      y,
    },
    axes: [
      {
        ...axis,
        size: 28,
        space: 80,
        grid: { show: false },
        values: (_, ticks) => ticks.map((tick) => format.time(tick).slice(-8)),
      },
      {
        ...axis,
        size: 58,
        grid: { stroke: "#8883", width: 1 },
        filter: (_, ticks) => ticks,
        ...(y.distr && { splits: decades }),
        values: (_, ticks) => ticks.map(text),
      },
    ],
    series: [
      { label: " ", value: legend(format.time) },
      ...lines.map((line) => ({
        ...line,
        width: 1.5,
        value: legend(text),
        points: { show: false, size: 4, filter: lonePoints },
      })),
    ],
  };
  const plot = new uPlot(options, [[], ...lines.map(() => [])], root);
  const sizes = new ResizeObserver(() => plot.setSize({ width: root.clientWidth, height: HEIGHT }));
  sizes.observe(root);
  signal.addEventListener("abort", () => {
    sizes.disconnect();
    plot.destroy();
  });

  /** @param {Point[]} points @param {number} first The place of the first line among a point's values. */
  function draw(points, first) {
    plot.setData([
      points.map(([time]) => time),
      ...lines.map((_, at) => points.map(([, values]) => values[first + at] ?? null)),
    ]);
  }
  return { root, draw };
}

/** A value without neighbours has no line, so it gets a dot. @param {import("uplot")} plot @param {number} line */
function lonePoints(plot, line) {
  const has = [...(plot.data[line] ?? [])].map((value) => value !== null);
  return has.flatMap((own, at) => (own && !has[at - 1] && !has[at + 1] ? at : []));
}

/** @param {import("uplot")} _ @param {number} __ @param {number} least @param {number} most */
function decades(_, __, least, most) {
  return [1e-5, 1e-4, 0.001, 0.01, 0.1, 1, 10, 100].filter((tick) => tick >= least && tick <= most);
}

// Draws a line chart in SVG. The legend shows the latest values, or the values under the pointer.

import { element, fill, find } from "./dom.mjs";
import { compact, duration, latency, moment } from "./format.mjs";

/** @typedef {{timesMs: number[], intervalMs: number}} Timeline */
/** @typedef {{name: string, style: string, values: (number | null)[]}} Series */
/** @typedef {(value: number) => string} Format */
/** @typedef {{format: Format, ticks: number[], y: (value: number) => number}} Scale `y` is in percent from the top. */

const SPAN_MIN_MS = 60_000;
/** A line breaks where samples are more than this many intervals apart. */
const GAP_INTERVALS = 3;

/**
 * The pointer's position in each chart that it is over, in percent of the width.
 * @type {Map<string, number>}
 */
const pointers = new Map();

/**
 * A linear scale from 0 to a round number.
 * @param {number[]} values
 * @returns {Scale}
 */
export function rateScale(values) {
  const highest = Math.max(2, ...values);
  const step = 10 ** Math.floor(Math.log10(highest));
  const top = Math.ceil(highest / step) * step;
  return { format: compact, ticks: [top, top / 2, 0], y: (value) => 100 - (100 * value) / top };
}

/**
 * A logarithmic scale for microseconds. On a linear scale, one slow request would flatten all lines for an hour.
 * @param {number[]} values
 * @returns {Scale}
 */
export function latencyScale(values) {
  /** @param {number} us */
  const exponent = (us) => Math.log10(Math.max(1, us));
  const top = Math.ceil(exponent(Math.max(1000, ...values)));
  const bottom = Math.floor(exponent(Math.min(100, ...values)));
  const ticks = Array.from({ length: top - bottom + 1 }, (_, at) => 10 ** (top - at));
  return { format: latency, ticks, y: (us) => (100 * (top - exponent(us))) / (top - bottom) };
}

/**
 * @param {Series} series
 * @param {Timeline} timeline
 * @param {number[]} xs
 * @param {Scale} scale
 */
function line({ style, values }, { timesMs, intervalMs }, xs, scale) {
  const steps = values.map((value, at) => {
    if (value === null) return "";
    const point = `${xs[at].toFixed(2)} ${scale.y(value).toFixed(1)}`;
    const isConnected = at > 0 && values[at - 1] !== null && timesMs[at] - timesMs[at - 1] <= GAP_INTERVALS * intervalMs;
    // A segment of length 0 makes a single sample visible.
    return isConnected ? `L${point}` : `M${point}h0`;
  });
  return element("path", { class: style, d: steps.join("") });
}

/**
 * @param {Series[]} series
 * @param {number} at
 * @param {Format} format
 */
function legend(series, at, format) {
  const items = series.map(({ name, style, values }) => {
    const value = values.at(at) ?? null;
    return element("span", { class: style }, element("small", {}, name), element("b", {}, value === null ? "–" : format(value)));
  });
  return element("figcaption", {}, ...items);
}

/**
 * @param {"x" | "y"} name
 * @param {string[]} labels
 */
function axis(name, labels) {
  return element("div", { class: `axis ${name}`, "aria-hidden": "true" }, ...labels.map((label) => element("span", {}, label)));
}

/**
 * @param {string} selector
 * @param {() => void} redraw
 */
function followPointer(selector, redraw) {
  const figure = find(selector);
  figure.onpointermove = figure.onpointerleave = ({ target, clientX }) => {
    const plot = target instanceof Element && target.closest("svg")?.getBoundingClientRect();
    if (plot) {
      pointers.set(selector, (100 * (clientX - plot.left)) / plot.width);
    } else {
      pointers.delete(selector);
    }
    redraw();
  };
}

/**
 * @param {string} selector
 * @param {Timeline} timeline
 * @param {(values: number[]) => Scale} scaleFor
 * @param {Series[]} series
 */
export function drawChart(selector, timeline, scaleFor, series) {
  const { timesMs } = timeline;
  const endMs = timesMs.at(-1) ?? 0;
  const spanMs = Math.max(SPAN_MIN_MS, endMs - (timesMs.at(0) ?? 0));
  const xs = timesMs.map((ms) => 100 - (100 * (endMs - ms)) / spanMs);
  const scale = scaleFor(series.flatMap(({ values }) => values.filter((value) => value !== null)));
  const pointed = xs.findIndex((x) => x >= (pointers.get(selector) ?? Infinity));
  const grid = scale.ticks.map((tick) => `M0 ${scale.y(tick)}h100`);
  if (pointed >= 0) grid.push(`M${xs[pointed]} 0v100`);
  const plot = element(
    "svg",
    { viewBox: "0 0 100 100", preserveAspectRatio: "none", "aria-hidden": "true" },
    element("path", { class: "grid", d: grid.join("") }),
    ...series.map((one) => line(one, timeline, xs, scale)).reverse(),
  );
  const times = [`${duration(spanMs)} ago`, pointed < 0 ? "" : moment(timesMs[pointed]), "now"];
  fill(selector, legend(series, pointed, scale.format), axis("y", scale.ticks.map(scale.format)), plot, axis("x", times));
  followPointer(selector, () => drawChart(selector, timeline, scaleFor, series));
}

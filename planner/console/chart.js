// Line charts over time. All times are shown in UTC, as SQL shows them by default.

import { h, svg } from "./dom.js";

/** @typedef {[ms: number, value: number]} Point A value that is not finite interrupts the line. */
/** @typedef {{ name: string, points: Point[] }} Series Its points are in the order of their times. */
/**
 * @typedef {object} ChartOptions
 * @property {string} label
 * @property {number} height
 * @property {(value: number) => string} format
 * @property {boolean} [startsAtZero]
 * @property {boolean} [canHideLines] Whether a click on the legend hides a line.
 */

export const SERIES_MAX = 8;
const MARGIN = { left: 58, right: 18, top: 10, bottom: 24 };
const [MINUTE, HOUR, DAY] = [60_000, 3_600_000, 86_400_000];
const TIME_STEPS = [
  ...[1, 5, 10, 15, 30].map((seconds) => seconds * 1000),
  ...[1, 2, 5, 10, 15, 30].map((minutes) => minutes * MINUTE),
  ...[1, 3, 6, 12].map((hours) => hours * HOUR),
  ...[1, 2, 7, 14].map((days) => days * DAY),
];

/** @param {number} ms */
export const stamp = (ms) => new Date(ms).toISOString().slice(0, 19).replace("T", " ");

/**
 * The multiples of `step` between two numbers.
 * @param {number} low
 * @param {number} high
 * @param {number} step
 */
function multiples(low, high, step) {
  const first = Math.ceil(low / step);
  return Array.from({ length: Math.min(50, Math.floor(high / step) - first + 1) }, (_, at) => (first + at) * step);
}

/**
 * Round numbers that enclose a range.
 * @param {number} low
 * @param {number} high
 */
export function valueTicks(low, high) {
  const rough = (high - low || Math.abs(high) || 4) / 4;
  const power = 10 ** Math.floor(Math.log10(rough));
  const step = power * ([1, 2, 5].find((factor) => factor * power >= rough) ?? 10);
  const first = Math.floor(low / step);
  return multiples((first - 0.5) * step, (Math.max(Math.ceil(high / step), first + 1) + 0.5) * step, step);
}

/**
 * At most about `count` round times within a range, with their labels.
 * @param {number} start
 * @param {number} end
 * @param {number} count
 * @returns {[number, string][]}
 */
export function timeTicks(start, end, count) {
  const rough = (end - start) / count;
  const step = TIME_STEPS.find((known) => known >= rough);
  if (step) {
    /** @param {number} ms */
    const label = (ms) => (ms % DAY === 0 ? stamp(ms).slice(0, 10) : stamp(ms).slice(11, step < MINUTE ? 19 : 16));
    return multiples(start, end, step).map((ms) => [ms, label(ms)]);
  }
  const months = [1, 2, 3, 6].find((known) => known * 31 * DAY >= rough) ?? 12 * Math.ceil(rough / (365 * DAY));
  /** @param {number} ms */
  const month = (ms) => (new Date(ms).getUTCFullYear() - 1970) * 12 + new Date(ms).getUTCMonth();
  const times = multiples(month(start), month(end), months).map((since) => Date.UTC(1970, since));
  return times.filter((ms) => ms >= start).map((ms) => [ms, stamp(ms).slice(0, 7)]);
}

/**
 * An element that is drawn for its width, and again when that changes.
 * @param {(width: number) => Node} draw
 */
export function fitted(draw) {
  const element = h("div", "fitted");
  let drawnWidth = 0;
  const observer = new ResizeObserver(() => {
    if (element.clientWidth === 0 || element.clientWidth === drawnWidth) return;
    drawnWidth = element.clientWidth;
    element.replaceChildren(draw(drawnWidth));
  });
  observer.observe(element);
  return element;
}

/**
 * @param {Series[]} series
 * @param {ChartOptions} options
 */
export function lineChart(series, options) {
  const lines = series.map((one, at) => ({ ...one, className: `series-${at}`, isShown: true, value: h("b", "") }));
  const period = extent(series.flatMap(({ points }) => points.map(([ms]) => ms)));
  const clock = h("time", "");
  /** @param {number} ms */
  const showValues = (ms) => {
    for (const { points, value } of lines) {
      const point = points.find(([when]) => when >= ms) ?? points.at(-1);
      value.textContent = options.format(point?.[1] ?? NaN);
    }
    clock.textContent = `${stamp(ms)} UTC`;
  };
  showValues(period[1]);

  const frame = h("div", "");
  const draw = () => {
    const shown = lines.filter((line) => line.isShown);
    const plot = fitted((width) => drawPlot(shown, period, width, options, showValues));
    plot.style.height = `${options.height}px`;
    frame.replaceChildren(plot);
  };
  draw();

  const entries = lines.map((line) => {
    const content = [h("i", ""), line.name, line.value];
    if (!options.canHideLines) return h("span", line.className, ...content);
    const properties = { className: line.className, title: "Hide or show this line", ariaPressed: "true" };
    const button = h("button", properties, ...content);
    button.addEventListener("click", () => {
      line.isShown = !line.isShown;
      button.ariaPressed = String(line.isShown);
      draw();
    });
    return button;
  });
  return h("div", "chart", h("div", "legend", ...entries, clock), frame);
}

/**
 * @param {(Series & { className: string })[]} lines
 * @param {number[]} period The first and the last time.
 * @param {number} width
 * @param {ChartOptions} options
 * @param {(ms: number) => void} showValues
 */
function drawPlot(lines, [start, end], width, { label, height, format, startsAtZero = false }, showValues) {
  const points = lines.flatMap((line) => line.points);
  const [low, high] = extent(points.map(([, value]) => value));
  const ticks = valueTicks(startsAtZero ? 0 : low, high);
  const [bottom, top] = extent(ticks);
  const [right, floor] = [width - MARGIN.right, height - MARGIN.bottom];
  /** @param {number} ms */
  const x = (ms) => MARGIN.left + ((ms - start) / (end - start || 1)) * (right - MARGIN.left);
  /** @param {number} value */
  const y = (value) => floor - ((value - bottom) / (top - bottom || 1)) * (floor - MARGIN.top);

  const cursor = svg("line", { class: "cursor", y1: MARGIN.top, y2: floor, x1: -1, x2: -1 });
  const image = svg("svg", { width, height, role: "img", "aria-label": label }, cursor);
  for (const tick of ticks) {
    image.append(svg("line", { class: "grid", x1: MARGIN.left, x2: right, y1: y(tick), y2: y(tick) }));
    image.append(svg("text", { x: MARGIN.left - 8, y: y(tick) + 4, "text-anchor": "end" }, format(tick)));
  }
  for (const [ms, text] of timeTicks(start, end, width / 100).filter(([when]) => x(when) < width - 30)) {
    image.append(svg("text", { x: x(ms), y: height - 6, "text-anchor": "middle" }, text));
  }

  image.append(...lines.map((line) => svg("path", { class: `line ${line.className}`, d: path(line.points, x, y) })));
  for (const line of lines) {
    for (const [ms, value] of line.points.filter(isAlone)) {
      image.append(svg("circle", { class: `dot ${line.className}`, cx: x(ms), cy: y(value), r: 3 }));
    }
  }

  image.addEventListener("pointermove", (event) => {
    if (points.length === 0) return;
    const share = (event.clientX - image.getBoundingClientRect().left - MARGIN.left) / (right - MARGIN.left);
    const aim = start + share * (end - start);
    const [nearest] = points.reduce((best, next) => (Math.abs(next[0] - aim) < Math.abs(best[0] - aim) ? next : best));
    for (const name of ["x1", "x2"]) cursor.setAttribute(name, String(x(nearest)));
    showValues(nearest);
  });
  image.addEventListener("pointerleave", () => showValues(end));
  return image;
}

/**
 * The least and the greatest finite number; zeros if there is none.
 * @param {number[]} numbers
 */
export function extent(numbers) {
  const sorted = Float64Array.from(numbers.filter(Number.isFinite)).toSorted();
  return [sorted[0] ?? 0, sorted.at(-1) ?? 0];
}

/**
 * Whether no line reaches a point.
 * @param {Point} point
 * @param {number} at
 * @param {Point[]} points
 */
const isAlone = ([, value], at, points) =>
  Number.isFinite(value) && !Number.isFinite(points[at - 1]?.[1]) && !Number.isFinite(points[at + 1]?.[1]);

/**
 * @param {Point[]} points
 * @param {(ms: number) => number} x
 * @param {(value: number) => number} y
 */
function path(points, x, y) {
  const steps = points.map(([ms, value], at) => {
    if (!Number.isFinite(value)) return "";
    const place = `${x(ms).toFixed(1)} ${y(value).toFixed(1)}`;
    return Number.isFinite(points[at - 1]?.[1]) ? `L${place}` : `M${place}`;
  });
  return steps.join("");
}

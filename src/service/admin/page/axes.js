// The axes of a chart: their ranges, and ticks at round values.

/**
 * @typedef {object} Axis
 * @property {number[]} ticks
 * @property {Format} label formats a tick
 * @property {(value: number) => number} share the position of a value, from 0 at the start of the axis to 1 at its end
 */

/** The possible distances between ticks on the time axis, in seconds. */
const TIME_STEPS = [1, 2, 5, 10, 15, 30, 60, 120, 180, 300, 600];
/** The largest number of intervals between the ticks of a value axis. */
const INTERVALS_MAX = 5;

/** @param {number} share */
const clamp = (share) => Math.min(1, Math.max(0, share));

/** @type {(format: Format) => Format} Omits the zeros after the decimal point, which a round value does not need. */
const trimmed = (format) => (value) => (value ? format(value).replace(/\d+\.\d+/, (number) => `${Number(number)}`) : '0');

/**
 * Returns an axis from 0 to a round value of at least `most`.
 * @param {number} most
 * @param {Format} format
 * @returns {Axis}
 */
function linearAxis(most, format) {
  const unit = format === size ? 1024 ** Math.floor(Math.log2(Math.max(most, 1)) / 10) : 1;
  const least = Math.max(most / INTERVALS_MAX, 1) / unit;
  const power = 10 ** Math.floor(Math.log10(least));
  const step = unit * power * ([1, 2, 5].find((factor) => factor * power >= least) ?? 10);
  const intervals = Math.max(1, Math.ceil(most / step));
  const ticks = Array.from({ length: intervals + 1 }, (_, at) => at * step);
  return { ticks, label: trimmed(format), share: (value) => clamp(value / step / intervals) };
}

/**
 * Returns a logarithmic axis between powers of ten. Values below 1 are drawn as 1.
 * @param {number} least
 * @param {number} most
 * @param {Format} format
 * @returns {Axis}
 */
function logAxis(least, most, format) {
  const log = (/** @type {number} */ value) => Math.log10(Math.max(value, 1));
  const first = Math.floor(log(least));
  const decades = Math.max(1, Math.ceil(log(most)) - first);
  const ticks = Array.from({ length: decades + 1 }, (_, at) => 10 ** (first + at));
  return { ticks, label: trimmed(format), share: (value) => clamp((log(value) - first) / decades) };
}

/**
 * Returns a time axis with at most `ticksMax` ticks at round clock times.
 * @param {number} from
 * @param {number} to
 * @param {number} ticksMax
 * @returns {Axis}
 */
function timeAxis(from, to, ticksMax) {
  const length = Math.max(to - from, 1);
  const step = 1000 * (TIME_STEPS.find((seconds) => seconds * 1000 * ticksMax >= length) ?? 900);
  const first = Math.ceil(from / step) * step;
  const ticks = Array.from({ length: Math.floor((to - first) / step) + 1 }, (_, at) => first + at * step);
  return { ticks, label: (ms) => clock(ms).slice(0, step < 60_000 ? 8 : 5), share: (ms) => clamp((ms - from) / length) };
}

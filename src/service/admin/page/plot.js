// One chart: lines or stacked areas with axes, a legend, and the values at a selected time.
//
// The SVG is drawn in pixels and redrawn when its size changes, so that text keeps its size. A value covers the interval that ends
// at its row's time. Lines are interrupted where values are unknown.

/**
 * @typedef {object} Series
 * @property {string} name
 * @property {string} color a CSS class that sets `--series`
 * @property {(row: number) => number | null} value
 */

/**
 * @typedef {object} View what a chart displays
 * @property {Series[]} series
 * @property {Format} format
 * @property {'linear' | 'log' | 'stack'} scale
 * @property {string} caption the unit, and how the values are measured
 * @property {string} [empty] the message if there are no values
 */

/**
 * @typedef {object} Period the rows that all charts display
 * @property {{ row: number, from: number, to: number }[]} samples
 * @property {{ from: number, to: number }[]} outages periods without a leader
 * @property {{ at: number, text: string }[]} elections
 */

/** @typedef {[x: number, y: number]} Point */

const SVG = 'http://www.w3.org/2000/svg';
/** The room around the drawing area, in pixels. */
const MARGIN = { top: 20, right: 8, bottom: 22, left: 56 };
/** The room for one label of the time axis or of an election, in pixels. */
const LABEL_WIDTH = 90;
/** A stack's axis ends at this multiple of the 95th percentile at most, so that one spike does not flatten the rest. */
const PEAK_FACTOR_MAX = 2;
/** A linear axis reaches at least this value, so that a change from 0 to 1 does not look like a spike. */
const AXIS_END_MIN = 10;
/** Lines are shifted apart by this many pixels in all, so that equal values do not hide each other. */
const LINE_SPREAD = 4;

/**
 * @param {string} tag
 * @param {Record<string, string | number>} attributes
 * @param {string} [text]
 */
function shape(tag, attributes, text = '') {
  const element = document.createElementNS(SVG, tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, `${value}`);
  element.textContent = text;
  return element;
}

/** @param {Point[]} points */
const trace = (points) => `M${points.map(([x, y]) => `${x.toFixed(1)} ${y.toFixed(1)}`).join('L')}`;

/**
 * Returns the height at which a series is drawn. In a stack, it includes the series below.
 * @param {View} view
 * @param {number} index
 * @param {number} row
 */
function level({ series, scale }, index, row) {
  const value = series[index]?.value(row) ?? null;
  if (value === null || scale !== 'stack') return value;
  return series.slice(0, index).reduce((sum, below) => sum + (below.value(row) ?? 0), value);
}

/**
 * Returns the value axis of a view and a note if it cuts off peaks, or null if the view has no values.
 * @param {View} view
 * @param {Period} period
 */
function valueAxis(view, { samples }) {
  const drawn = [...view.series.keys()].slice(view.scale === 'stack' ? -1 : 0);
  const values = drawn.flatMap((index) => samples.flatMap(({ row }) => level(view, index, row) ?? [])).sort((a, b) => a - b);
  const [least, most] = [values[0], values.at(-1)];
  if (least === undefined || most === undefined) return null;
  if (view.scale === 'log') return { axis: logAxis(least, most, view.format), note: '' };
  const limit = view.scale === 'stack' ? PEAK_FACTOR_MAX * (values[Math.floor(values.length * 0.95)] ?? most) : most;
  const axis = linearAxis(Math.max(Math.min(most, limit), AXIS_END_MIN), view.format);
  return { axis, note: most > (axis.ticks.at(-1) ?? 0) ? ` Peaks up to ${view.format(most)} are cut off.` : '' };
}

class Plot {
  /** @type {View} */
  view = { series: [], format: count, scale: 'linear', caption: '' };
  /** @type {Period} */
  period = { samples: [], outages: [], elections: [] };
  x = (/** @type {number} */ ms) => ms;
  y = (/** @type {number} */ value) => value;

  caption = make('p', 'quiet');
  svg = shape('svg', { 'aria-hidden': 'true' });
  cursor = shape('g', { class: 'cursor' });
  message = make('p', 'message quiet');
  tip = make('div', 'tip');
  /** Takes the pointer and the focus. For a screen reader, it is a slider over the samples. */
  area = make('div', 'plot', this.svg, this.message, this.tip);
  legend = make('ul', 'legend');

  /**
   * @param {string} id
   * @param {string} title
   * @param {HTMLElement} heading
   */
  constructor(id, title, heading) {
    Object.assign(this.area, { tabIndex: 0, role: 'slider', ariaLabel: title, ariaValueMin: '0' });
    const figure = make('figure', '', make('figcaption', '', heading, this.caption), this.area, this.legend);
    figure.id = id;
    find('#plots', HTMLElement).append(figure);
  }

  /**
   * @param {View} view
   * @param {Period} period
   */
  draw(view, period) {
    Object.assign(this, { view, period });
    const [width, height] = [this.area.clientWidth - MARGIN.left - MARGIN.right, this.area.clientHeight - MARGIN.top - MARGIN.bottom];
    const time = timeAxis(period.samples[0]?.from ?? 0, period.samples.at(-1)?.to ?? 0, Math.max(1, width / LABEL_WIDTH));
    const values = valueAxis(view, period);
    const axis = values?.axis ?? { ...linearAxis(1, count), label: () => '' };
    this.x = (ms) => MARGIN.left + width * time.share(ms);
    this.y = (value) => MARGIN.top + height * (1 - axis.share(value));
    say(this.caption, view.caption + (values?.note ?? ''));
    say(this.message, values ? '' : view.empty ?? 'No data yet.');
    // Earlier series are drawn last, because each area of a stack reaches down to 0.
    const paths = view.series.map((_, index) => this.path(index)).reverse();
    this.svg.replaceChildren(...this.grid(time, axis), ...paths, ...this.marks(), this.cursor);
  }

  /**
   * @param {Axis} time
   * @param {Axis} axis
   */
  grid(time, axis) {
    const [right, bottom] = [this.x(Infinity), this.y(0)];
    const rows = axis.ticks.flatMap((tick, at) => [
      shape('path', { class: at ? 'grid' : 'axis', d: `M${MARGIN.left} ${this.y(tick)}H${right}` }),
      shape('text', { class: 'value', x: MARGIN.left - 6, y: this.y(tick) + 4 }, axis.label(tick)),
    ]);
    // A label at the right edge would be clipped.
    const columns = time.ticks.filter((tick) => tick && this.x(tick) < right - 20).flatMap((tick) => [
      shape('path', { class: 'axis', d: `M${this.x(tick)} ${bottom}v4` }),
      shape('text', { class: 'time', x: this.x(tick), y: bottom + 17 }, time.label(tick)),
    ]);
    return [...rows, ...columns];
  }

  /** @param {number} index */
  path(index) {
    /** @type {Point[][]} */
    const runs = [];
    let end = -Infinity;
    for (const { row, from, to } of this.period.samples) {
      const value = level(this.view, index, row);
      if (value === null) continue;
      // Consecutive rows may be a few ms apart, because their times are rounded.
      if (from - end > 100) runs.push([[this.x(from), this.y(value)]]);
      runs.at(-1)?.push([this.x(to), this.y(value)]);
      end = to;
    }
    const isStack = this.view.scale === 'stack';
    const d = runs.map((run) => trace(run) + (isStack ? `V${this.y(0)}H${run[0]?.[0]}Z` : '')).join('');
    const { series } = this.view;
    const shift = isStack ? 0 : LINE_SPREAD * ((index + 0.5) / series.length - 0.5);
    return shape('path', { class: `${isStack ? 'area' : 'line'} ${series[index]?.color}`, d, transform: `translate(0 ${shift})` });
  }

  marks() {
    const bottom = this.y(0);
    const bands = this.period.outages.map(({ from, to }) => `M${this.x(from)} ${MARGIN.top}H${this.x(to)}V${bottom}H${this.x(from)}Z`);
    const marks = [shape('path', { class: 'outage', d: bands.join('') })];
    let free = Infinity;
    // If labels would overlap, the latest election keeps its label.
    for (const { at, text } of [...this.period.elections].reverse()) {
      marks.push(shape('path', { class: 'election', d: `M${this.x(at)} ${MARGIN.top - 4}V${bottom}` }));
      const x = Math.min(this.x(at), this.x(Infinity) - LABEL_WIDTH / 2);
      if (x > free) continue;
      marks.push(shape('text', { class: 'time', x, y: MARGIN.top - 8 }, text));
      free = x - LABEL_WIDTH - 10;
    }
    return marks;
  }

  /**
   * Returns the index of the sample that is nearest to a pointer.
   * @param {PointerEvent} event
   */
  sampleAt({ clientX }) {
    const x = clientX - this.area.getBoundingClientRect().left;
    const distances = this.period.samples.map(({ to }) => Math.abs(this.x(to) - x));
    return distances.indexOf(Math.min(...distances));
  }

  /**
   * Displays the values of a sample. With the index -1, the legend has the latest values, and there is no cursor.
   * @param {number} index
   * @param {boolean} hasTip whether the user is pointing at this chart
   */
  point(index, hasTip) {
    const { view, period: { samples } } = this;
    const { row = -1, to = 0 } = samples.at(index) ?? {};
    const entries = view.series.map(({ name, color, value }) => ({ name, color, text: known(value(row), view.format) }));
    const total = { name: 'total', color: 'total', text: known(level(view, view.series.length - 1, row), view.format) };
    const items = (/** @type {typeof entries} */ all) => all.map(({ name, color, text }) => make('li', color, make('span', 'quiet', name), ' ', make('b', '', text)));
    const all = view.scale === 'stack' ? [...entries, total] : entries;
    this.legend.replaceChildren(...items(all));
    const time = index < 0 ? 'now' : clock(to);
    // A screen reader announces each change, so the latest values are left to the legend.
    const ariaValueText = index < 0 ? time : `${time}: ${all.map(({ name, text }) => `${name} ${text}`).join(', ')}`;
    Object.assign(this.area, { ariaValueText, ariaValueMax: `${samples.length}`, ariaValueNow: `${index < 0 ? samples.length : index}` });

    const x = this.x(to);
    const dots = view.series.flatMap(({ color }, at) => {
      const value = level(view, at, row);
      return value === null || view.scale === 'stack' ? [] : shape('circle', { class: color, cx: x, cy: this.y(value), r: 3.5 });
    });
    this.cursor.replaceChildren(...(index < 0 ? [] : [shape('path', { d: `M${x} ${MARGIN.top}V${this.y(0)}` }), ...dots]));
    this.tip.hidden = index < 0 || !hasTip;
    if (this.tip.hidden) return;
    this.tip.replaceChildren(make('b', '', time), make('ul', 'legend', ...items(view.scale === 'stack' ? [...entries.reverse(), total] : all)));
    const width = this.tip.offsetWidth;
    this.tip.style.left = `${Math.max(0, x + 12 + width < this.area.clientWidth ? x + 12 : x - 12 - width)}px`;
  }
}

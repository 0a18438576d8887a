// Stacked charts that share one time axis, so that simultaneous events line up.
//
// A chart's viewBox is as wide as the displayed time range in ms, and has the height 1. Lines are interrupted where rows are
// missing. A dashed line marks a leader change, and a red band marks a period without a leader. Latencies use a logarithmic
// scale, because a single spike would otherwise flatten all other values.

/**
 * @typedef {object} Strip
 * @property {string} name
 * @property {Format} format
 * @property {[label: string, figure: string][]} lines one or two
 * @property {string} [scale] charts with the same scale name share their vertical scale
 * @property {boolean} [begins] whether this chart starts a new group
 * @property {boolean} [isLeaders] only the leader has this metric, so the chart is hidden on other members
 */

/** @type {(name: string, figure: string, scale?: string) => Strip} */
const latency = (name, figure, scale) => ({
  name,
  format: duration,
  lines: [['p50', `${figure}_p50`], ['p99', `${figure}_p99`]],
  ...(scale === undefined ? {} : { scale }),
});

/** @type {Strip[]} */
const STRIPS = [
  { name: 'Requests/s', format: count, lines: [['read', 'reads'], ['write', 'writes']] },
  latency('Read latency', 'read'),
  latency('Write latency', 'write'),
  { ...latency('decode', 'decode', 'stages'), begins: true },
  latency('prepare', 'prepare', 'stages'),
  latency('local sync', 'sync', 'stages'),
  latency('quorum wait', 'quorum', 'stages'),
  latency('apply', 'apply', 'stages'),
  latency('flush', 'flush', 'stages'),
  { name: 'Outstanding', format: count, lines: [['', 'outstanding']], begins: true },
  { name: 'Replication lag', format: (ms) => duration(ms * 1000), lines: [['max', 'lag_ms']], isLeaders: true },
  { name: 'Connections', format: count, lines: [['', 'connections']] },
  { name: 'All sessions', format: count, lines: [['', 'sessions']] },
  { name: 'Bytes/s', format: size, lines: [['in', 'received_bytes'], ['out', 'sent_bytes']] },
];

const MINUTE_MS = 60_000;
/** Lower end of the latency scale, in µs. */
const LATENCY_MIN_US = 10;
/** Relative height of the maximum value. At 1, half of the line's stroke would be clipped. */
const TOP = 0.94;
const SVG = 'http://www.w3.org/2000/svg';
const CLASSES = ['first', 'second'];

/**
 * @typedef {object} Drawn
 * @property {Strip} strip
 * @property {HTMLElement} row
 * @property {HTMLElement[]} values
 * @property {HTMLElement} top
 * @property {SVGElement} svg
 * @property {Map<string, SVGElement>} paths
 */

/**
 * @param {Strip} strip
 * @returns {Drawn}
 */
function drawStrip(strip) {
  const svg = document.createElementNS(SVG, 'svg');
  svg.setAttribute('preserveAspectRatio', 'none');
  svg.setAttribute('role', 'img');
  const paths = new Map(['ground', 'unserved', 'change', ...CLASSES, 'cursor'].map((name) => {
    const path = document.createElementNS(SVG, 'path');
    path.setAttribute('class', name);
    svg.append(path);
    return [name, path];
  }));
  const top = make('span', 'top');
  const values = strip.lines.map(() => make('span'));
  const cells = strip.lines.map(([label], at) => {
    // A chart with a single line uses the stronger color.
    const cell = make('td', strip.lines.length > 1 ? CLASSES[at] : 'second', make('span', 'label', label), ' ');
    cell.append(values[at] ?? '');
    return cell;
  });
  if (cells.length === 1) cells.push(make('td'));
  const head = make('th', '', strip.name);
  head.scope = 'row';
  const row = make('tr', strip.begins ? 'group' : '', head, ...cells, make('td', 'chart', svg, top));
  find('#charts tbody', HTMLElement).append(row);
  return { strip, row, values, top, svg, paths };
}

/**
 * Returns the y coordinate of a value, measured from the top. `most` is the maximum of the scale.
 * @param {Strip} strip
 * @param {number} value
 * @param {number} most
 */
function height({ format }, value, most) {
  const share = format === duration
    ? Math.log(Math.max(value, LATENCY_MIN_US) / LATENCY_MIN_US) / Math.log(Math.max(most, 2 * LATENCY_MIN_US) / LATENCY_MIN_US)
    : value / (most || 1);
  return (1 - TOP * share).toFixed(3);
}

class Charts {
  drawn = STRIPS.map(drawStrip);
  /** @type {number | null} The selected time, or null to follow the current time. */
  cursor = null;
  slider = find('#charts input', HTMLInputElement);
  recording = new Recording();
  now = 0;
  length = find('#window', HTMLSelectElement);

  constructor() {
    this.length.addEventListener('change', () => this.show(this.recording, this.now));
    this.slider.addEventListener('input', () => this.point(Number(this.slider.value)));
    const body = find('#charts tbody', HTMLElement);
    body.addEventListener('pointermove', (event) => {
      const chart = event.target instanceof Element && event.target.closest('.chart');
      if (!chart) return;
      const { left, width } = chart.getBoundingClientRect();
      this.point(Math.round(((event.clientX - left) / width - 1) * this.lengthMs / 1000));
    });
    body.addEventListener('pointerleave', () => this.point(0));
  }

  get lengthMs() {
    return Number(this.length.value) * MINUTE_MS;
  }

  /** @param {number} seconds offset from the current time, negative for the past; 0 follows the current time */
  point(seconds) {
    this.cursor = seconds < 0 ? this.now + seconds * 1000 : null;
    this.showValues();
  }

  /**
   * @param {Recording} recording
   * @param {number} now
   */
  show(recording, now) {
    this.recording = recording;
    this.now = now;
    const { lengthMs } = this;
    if (this.cursor !== null && this.cursor < now - lengthMs) this.cursor = null;
    this.slider.min = `${-lengthMs / 1000}`;
    const marks = this.marks();
    const scales = this.scales();
    for (const { strip, top, svg, paths } of this.drawn) {
      const most = scales.get(strip.scale ?? strip.name) ?? 0;
      svg.setAttribute('viewBox', `0 0 ${lengthMs} 1`);
      say(top, most ? strip.format(most) : '');
      strip.lines.forEach(([, figure], at) => {
        const name = strip.lines.length > 1 ? CLASSES[at] : 'second';
        paths.get(name ?? '')?.setAttribute('d', this.line(strip, figure, most));
      });
      const millisecond = strip.format === duration && most > 1000 ? `M0 ${height(strip, 1000, most)}H${lengthMs}` : '';
      paths.get('ground')?.setAttribute('d', `M0 1H${lengthMs}${millisecond}`);
      paths.get('change')?.setAttribute('d', marks.changes);
      paths.get('unserved')?.setAttribute('d', marks.unserved);
    }
    this.showAxis();
    this.showValues();
  }

  /**
   * Returns the x coordinate of a row.
   * @param {number} row
   */
  x(row) {
    return Math.round((this.recording.at(row, 'at_ms') ?? 0) - this.now + this.lengthMs);
  }

  /**
   * Returns whether a row follows the previous row without a gap in time.
   * @param {number} row
   */
  follows(row) {
    const began = (this.recording.at(row, 'at_ms') ?? 0) - (this.recording.at(row, 'took_ms') ?? 0);
    return row > 0 && began - (this.recording.at(row - 1, 'at_ms') ?? 0) < 1000;
  }

  /** Returns the maximum value of each scale in the displayed time range. */
  scales() {
    /** @type {Map<string, number>} */
    const scales = new Map();
    for (const strip of STRIPS) {
      const name = strip.scale ?? strip.name;
      for (const [, figure] of strip.lines) {
        const values = this.recording.rows.map((_, row) => (this.x(row) < 0 ? 0 : this.recording.at(row, figure) ?? 0));
        scales.set(name, Math.max(scales.get(name) ?? 0, ...values));
      }
    }
    return scales;
  }

  /**
   * @param {Strip} strip
   * @param {string} figure
   * @param {number} most
   */
  line(strip, figure, most) {
    let path = '';
    let isDown = false;
    this.recording.rows.forEach((_, row) => {
      const value = this.recording.at(row, figure);
      isDown &&= this.follows(row);
      if (value !== null) path += `${isDown ? 'L' : 'M'}${this.x(row)} ${height(strip, value, most)}`;
      isDown = value !== null;
    });
    return path;
  }

  marks() {
    let [changes, unserved] = ['', ''];
    this.recording.rows.forEach((_, row) => {
      const x = this.x(row);
      const ms = this.recording.at(row, 'unserved_ms') ?? 0;
      // `unserved_ms` is reported only after an outage ends. Until then, use each row's `serves` flag.
      const open = this.recording.at(row, 'serves') === 0 ? this.recording.at(row, 'took_ms') ?? 0 : 0;
      const field = Math.max(ms, open);
      if (field) unserved += `M${x - field} 0H${x}V1H${x - field}Z`;
      const epoch = this.recording.at(row, 'epoch');
      if (row > 0 && epoch !== null && epoch !== this.recording.at(row - 1, 'epoch')) changes += `M${x} 0V1`;
    });
    return { changes, unserved };
  }

  showAxis() {
    const { lengthMs, now } = this;
    const step = lengthMs / 5;
    // Put labels at round clock times, and skip any that the chart's edge would clip.
    const first = Math.ceil((now - lengthMs * 0.97) / step) * step;
    const marks = [0, 1, 2, 3, 4].map((at) => first + at * step).filter((ms) => ms < now - lengthMs * 0.03).map((ms) => {
      const mark = make('span', '', clock(ms).slice(0, step < MINUTE_MS ? 8 : 5));
      mark.style.left = `${100 * (1 - (now - ms) / lengthMs)}%`;
      return mark;
    });
    find('#axis', HTMLElement).replaceChildren(...marks);
  }

  /** Displays the values at the selected time. */
  showValues() {
    const { recording, cursor, now } = this;
    const row = recording.find(cursor);
    say(find('#shown', HTMLElement), cursor === null ? 'now' : clock(cursor));
    this.slider.value = `${cursor === null ? 0 : Math.round((cursor - now) / 1000)}`;
    this.slider.setAttribute('aria-valuetext', cursor === null ? 'now' : clock(cursor));
    const path = cursor === null ? '' : `M${cursor - now + this.lengthMs} 0V1`;
    for (const { strip, values, svg, paths, top, row: element } of this.drawn) {
      element.hidden = strip.isLeaders === true && strip.lines.every(([, figure]) => (
        recording.rows.every((_, row) => recording.at(row, figure) === null)));
      const texts = strip.lines.map(([, figure]) => known(recording.at(row, figure), strip.format));
      texts.forEach((text, at) => {
        const value = values[at];
        if (value) say(value, text);
      });
      paths.get('cursor')?.setAttribute('d', path);
      const said = strip.lines.map(([label], at) => `${label} ${texts[at]}`.trim()).join(', ');
      svg.setAttribute('aria-label', `${strip.name}: ${said}; maximum ${top.textContent || NONE} in the last ${this.length.value} min`);
    }
  }
}

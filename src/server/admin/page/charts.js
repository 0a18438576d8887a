// Charts below one another over the same minutes, so that what happens together is seen together.
//
// A chart is as wide as the time that is shown, in ms, and as high as 1. Lines between rows that do not follow each other are
// left out. Marks: a dashed line where the leader changes, a red field while there was none. Latencies are drawn by their
// logarithm: one slow moment would else make a flat line of all others.

/**
 * @typedef {object} Strip
 * @property {string} name
 * @property {Format} format
 * @property {[label: string, figure: string][]} lines one or two
 * @property {string} [scale] strips of the same one have the same height for the same value
 * @property {boolean} [begins] a group
 * @property {boolean} [isLeaders] others do not know it, and do not show it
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
  latency('Read', 'read'),
  latency('Write', 'write'),
  { ...latency('decode', 'decode', 'stages'), begins: true },
  latency('prepare', 'prepare', 'stages'),
  latency('sync, own disk', 'sync', 'stages'),
  latency('quorum, others', 'quorum', 'stages'),
  latency('apply', 'apply', 'stages'),
  latency('flush', 'flush', 'stages'),
  { name: 'In process', format: count, lines: [['', 'outstanding']], begins: true },
  { name: 'Lag of others', format: (ms) => duration(ms * 1000), lines: [['most', 'lag_ms']], isLeaders: true },
  { name: 'Connections', format: count, lines: [['', 'connections']] },
  { name: 'All sessions', format: count, lines: [['', 'sessions']] },
  { name: 'Bytes/s', format: size, lines: [['in', 'received_bytes'], ['out', 'sent_bytes']] },
];

const MINUTE_MS = 60_000;
/** Where latencies begin, us. */
const LATENCY_MIN_US = 10;
/** Height of the greatest value: at the upper edge half of its line would be cut off. */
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
    // A line alone has the stronger colour.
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
 * Where a value is from above.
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
  /** @type {number | null} The moment that is shown; none is now. */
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

  /** @param {number} seconds before now, as a negative number; 0 is now, and goes with it */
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
   * Where a row is from the left.
   * @param {number} row
   */
  x(row) {
    return Math.round((this.recording.at(row, 'at_ms') ?? 0) - this.now + this.lengthMs);
  }

  /** @param {number} row */
  follows(row) {
    const began = (this.recording.at(row, 'at_ms') ?? 0) - (this.recording.at(row, 'took_ms') ?? 0);
    return row > 0 && began - (this.recording.at(row - 1, 'at_ms') ?? 0) < 1000;
  }

  /** The greatest value of each scale. */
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
      // It is counted when it is over; until then each row says that there is none.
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
    // Whole steps of the clock, but for the one that the edge would cut off.
    const first = Math.ceil((now - lengthMs * 0.97) / step) * step;
    const marks = [0, 1, 2, 3, 4].map((at) => first + at * step).filter((ms) => ms < now - lengthMs * 0.03).map((ms) => {
      const mark = make('span', '', clock(ms).slice(0, step < MINUTE_MS ? 8 : 5));
      mark.style.left = `${100 * (1 - (now - ms) / lengthMs)}%`;
      return mark;
    });
    find('#axis', HTMLElement).replaceChildren(...marks);
  }

  /** The values of the moment that is shown. */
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
      svg.setAttribute('aria-label', `${strip.name}: ${said}; at most ${top.textContent || NONE} in ${this.length.value} min`);
    }
  }
}

// DOM helpers and value formatting. External data is only ever inserted as text, never as markup.

/** Placeholder for an unknown value. */
const NONE = '–';

/**
 * Returns the element that matches `selector`. Throws if it is missing or has another type.
 * @template {Element} T
 * @param {string} selector
 * @param {{ new (): T }} type
 * @returns {T}
 */
function find(selector, type) {
  const found = document.querySelector(selector);
  if (!(found instanceof type)) throw new Error(`no element of the expected type matches ${selector}`);
  return found;
}

/**
 * @template {keyof HTMLElementTagNameMap} K
 * @param {K} tag
 * @param {string} [className]
 * @param {...(Node | string)} children
 * @returns {HTMLElementTagNameMap[K]}
 */
function make(tag, className = '', ...children) {
  const element = document.createElement(tag);
  if (className) element.className = className;
  element.append(...children);
  return element;
}

/**
 * Sets a node's text only if it has changed, to preserve the user's selection.
 * @param {Node} node
 * @param {string} text
 */
function say(node, text) {
  if (node.textContent !== text) node.textContent = text;
}

/** @typedef {{ text: string, className?: string, isHead?: boolean }} Cell */

/**
 * Updates a table body to contain `rows`, reusing the existing elements.
 * @param {HTMLElement} body
 * @param {Cell[][]} rows
 */
function fill(body, rows) {
  while (body.children.length > rows.length) body.lastElementChild?.remove();
  rows.forEach((cells, at) => {
    const row = body.children[at] ?? body.appendChild(make('tr'));
    if (row.children.length !== cells.length) {
      row.replaceChildren(...cells.map(({ isHead }) => {
        const cell = make(isHead ? 'th' : 'td');
        if (isHead) cell.setAttribute('scope', 'row');
        return cell;
      }));
    }
    cells.forEach(({ text, className = '' }, column) => {
      const cell = /** @type {HTMLElement} */ (row.children[column]);
      if (cell.className !== className) cell.className = className;
      say(cell, text);
    });
  });
}

/** @typedef {(value: number) => string} Format */

/** @type {Format} Formats an integer with thousands separators: 12 034. */
const count = (value) => Math.round(value).toString().replace(/\B(?=(\d{3})+$)/g, '\u202f');

/**
 * Formats a number with its noun: "1 child", "2 children".
 * @param {number} value
 * @param {string} one
 */
const counted = (value, one, many = `${one}s`) => `${count(value)} ${value === 1 ? one : many}`;

/**
 * Formats a number with three significant digits, using at most two decimal places.
 * @param {number} value
 */
const short = (value) => (value >= 99.95 ? count(value) : value.toFixed(value >= 9.995 ? 1 : 2));

/** @type {Format} Formats microseconds as µs, ms or s. */
const duration = (us) => {
  if (us < 1) return '< 1 µs';
  return us < 999.5 ? `${Math.round(us)} µs` : us < 1e6 ? `${short(us / 1000)} ms` : `${short(us / 1e6)} s`;
};

/** @type {Format} Formats a duration that was measured in whole milliseconds. */
const millis = (ms) => (ms < 1 ? '< 1 ms' : ms < 1000 ? `${ms} ms` : duration(ms * 1000));

/** @type {Format} */
const size = (bytes) => {
  const power = Math.min(4, Math.max(0, Math.floor(Math.log2(Math.max(bytes, 1)) / 10)));
  return `${power ? short(bytes / 1024 ** power) : Math.round(bytes)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][power]}`;
};

/** @type {Format} Formats a duration in ms using its two largest units. */
const span = (ms) => {
  const seconds = Math.floor(ms / 1000);
  const parts = [[Math.floor(seconds / 86400), 'd'], [Math.floor(seconds / 3600) % 24, 'h'], [Math.floor(seconds / 60) % 60, 'min'], [seconds % 60, 's']];
  const first = parts.findIndex(([number]) => number);
  return first < 0 ? '0 s' : parts.slice(first, first + 2).map((part) => part.join(' ')).join(' ');
};

const CLOCK = new Intl.DateTimeFormat('en-GB', { hour: '2-digit', minute: '2-digit', second: '2-digit' });

/** @type {Format} Formats a timestamp as the local time of day. */
const clock = (ms) => CLOCK.format(ms);

const DATE = new Intl.DateTimeFormat('sv-SE', { dateStyle: 'short', timeStyle: 'medium' });

/** @type {Format} Formats a date and time. Built-in nodes have the timestamp 0, which is displayed as unknown. */
const date = (ms) => (ms ? DATE.format(ms) : NONE);

/** @type {Format} Formats a timestamp as the time of day, with the date unless it is today. */
const moment = (ms) => (new Date(ms).toDateString() === new Date().toDateString() ? clock(ms) : date(ms));

/**
 * @param {number | null | undefined} value
 * @param {Format} format
 */
const known = (value, format) => (value === null || value === undefined ? NONE : format(value));

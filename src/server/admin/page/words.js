// Texts, numbers and elements. Whatever comes from outside becomes the text of a node, and nothing else.

/** What stands for a value that is not known. */
const NONE = '–';

/**
 * The element of this id or selector, which the page has.
 * @template {Element} T
 * @param {string} selector
 * @param {{ new (): T }} type
 * @returns {T}
 */
function find(selector, type) {
  const found = document.querySelector(selector);
  if (!(found instanceof type)) throw new Error(`the page has no ${selector}`);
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
 * Changes a text only when it is another one: a reader may have selected it.
 * @param {Node} node
 * @param {string} text
 */
function say(node, text) {
  if (node.textContent !== text) node.textContent = text;
}

/** @typedef {{ text: string, className?: string, isHead?: boolean }} Cell */

/**
 * Makes the rows of a table's body these.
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

/** @type {Format} 12 034 */
const count = (value) => Math.round(value).toString().replace(/\B(?=(\d{3})+$)/g, '\u202f');

/**
 * Three digits, and not more places than they need.
 * @param {number} value
 */
const short = (value) => (value >= 99.95 ? count(value) : value.toFixed(value >= 9.995 ? 1 : 2));

/** @type {Format} Microseconds in the unit in which they are read best. */
const duration = (us) => (us < 1000 ? `${Math.round(us)} µs` : us < 1e6 ? `${short(us / 1000)} ms` : `${short(us / 1e6)} s`);

/** @type {Format} */
const size = (bytes) => {
  const power = Math.min(4, Math.max(0, Math.floor(Math.log2(Math.max(bytes, 1)) / 10)));
  return `${power ? short(bytes / 1024 ** power) : Math.round(bytes)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][power]}`;
};

/** @type {Format} How long something lasts, in its two greatest units: ms. */
const span = (ms) => {
  const seconds = Math.floor(ms / 1000);
  const parts = [[Math.floor(seconds / 86400), 'd'], [Math.floor(seconds / 3600) % 24, 'h'], [Math.floor(seconds / 60) % 60, 'min'], [seconds % 60, 's']];
  const first = parts.findIndex(([number]) => number);
  return first < 0 ? '0 s' : parts.slice(first, first + 2).map((part) => part.join(' ')).join(' ');
};

const CLOCK = new Intl.DateTimeFormat('en-GB', { hour: '2-digit', minute: '2-digit', second: '2-digit' });

/** @type {Format} The time of day, here. */
const clock = (ms) => CLOCK.format(ms);

const DATE = new Intl.DateTimeFormat('sv-SE', { dateStyle: 'short', timeStyle: 'medium' });

/** @type {Format} Day and time; the nodes that every tree begins with are of none. */
const date = (ms) => (ms ? DATE.format(ms) : NONE);

/**
 * @param {number | null | undefined} value
 * @param {Format} format
 */
const known = (value, format) => (value === null || value === undefined ? NONE : format(value));

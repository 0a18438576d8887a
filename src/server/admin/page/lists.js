// Lists that are asked for when they are looked at, or when there is news.

/** Why the server rejected our credentials, once it has. Each further request would make the browser ask for a password. */
let rejection = '';

/**
 * @template T
 * @param {string} name
 * @param {object} [question]
 * @returns {Promise<T>}
 */
async function ask(name, question) {
  if (rejection) throw new Error(rejection);
  const post = { method: 'POST', headers: { 'content-type': 'application/json', 'ringkeeper-page': '1' }, body: JSON.stringify(question) };
  // fetch refuses a relative URL if the page's own URL contains a password.
  const answer = await fetch(`${location.origin}/page/${name}`, { signal: AbortSignal.timeout(PATIENCE_MS), ...(question ? post : {}) });
  if (answer.status === 401) rejection = 'The server no longer accepts your credentials. Reload the page to log in again.';
  if (!answer.ok) throw new Error(await answer.text());
  return answer.json();
}

/**
 * Calls `look` as soon as a section is to be seen, and every `pauseMs` as long as it is; once, without a pause.
 * @param {string} selector
 * @param {() => Promise<void>} look
 * @param {number} [pauseMs]
 */
function whileSeen(selector, look, pauseMs) {
  /** @type {number | undefined} */
  let timer;
  let isSeen = false;
  const again = async () => {
    try {
      await look();
      if (!pauseMs) return watcher.disconnect();
    } catch {
      // The headline says it when the server does not answer.
    }
    if (isSeen) timer = setTimeout(again, pauseMs ?? PAUSE_MS);
  };
  const watcher = new IntersectionObserver(([entry]) => {
    if (entry?.isIntersecting === isSeen) return;
    isSeen = !isSeen;
    clearTimeout(timer);
    if (isSeen) again();
  });
  watcher.observe(find(selector, HTMLElement));
}

/** @typedef {{ at_ms: number, is_error: boolean, text: string }} Warning */

let warningsSeen = 0;

/** @param {number} total since the server's start */
async function showWarnings(total) {
  if (total === warningsSeen) return;
  /** @type {Warning[]} */
  const warnings = await ask('warnings');
  warningsSeen = total;
  const rows = warnings.reverse().map(({ at_ms: at, is_error: isError, text }) => [
    { text: clock(at), className: 'quiet' },
    { text: isError ? 'error' : 'warning', className: isError ? 'error' : 'warn' },
    { text },
  ]);
  fill(find('#warnings tbody', HTMLElement), rows);
  find('#warnings .none', HTMLElement).hidden = rows.length > 0;
}

/** @typedef {{ requests: number, bytes: number }} Load */
/** @typedef {{ clients: (Load & { session: string, peer: string })[], paths: (Load & { path: string })[] }} Heaviest */

async function showHeaviest() {
  /** @type {Heaviest | null} */
  const heaviest = await ask('heaviest');
  /** @type {(load: Load) => Cell[]} */
  const figures = ({ requests, bytes }) => [{ text: count(requests), className: 'number' }, { text: size(bytes), className: 'number' }];
  const { clients = [], paths = [] } = heaviest ?? {};
  fill(find('#clients tbody', HTMLElement), clients.map((client) => [
    { text: client.peer, className: 'code' }, { text: client.session, className: 'code quiet' }, ...figures(client),
  ]));
  fill(find('#paths tbody', HTMLElement), paths.map((path) => [{ text: path.path, className: 'code' }, ...figures(path)]));
}

/**
 * @typedef {object} Connection
 * @property {string} peer
 * @property {number} received
 * @property {number} queued
 * @property {string} [session] and what follows, once it has one
 * @property {number} [established_ms]
 * @property {number} [timeout_ms]
 * @property {string} [last_op]
 * @property {number} [latency_max_ms]
 */

/** Asked anew whenever the list is opened: it may be long. */
async function showConnections() {
  /** @type {{ total: number, connections: Connection[] }} */
  const { total, connections } = await ask('connections');
  const text = total > connections.length ? `${count(connections.length)} of ${count(total)}: those with most in process, then with most requests.` : '';
  say(find('#connections p', HTMLElement), text);
  fill(find('#connections tbody', HTMLElement), connections.map((connection) => [
    { text: connection.peer, className: 'code' },
    { text: connection.session ?? NONE, className: 'code quiet' },
    { text: known(connection.established_ms, date), className: 'quiet' },
    { text: known(connection.timeout_ms, (ms) => duration(ms * 1000)), className: 'number' },
    { text: count(connection.received), className: 'number' },
    { text: count(connection.queued), className: 'number' },
    { text: connection.last_op ?? NONE },
    { text: known(connection.latency_max_ms, (ms) => duration(ms * 1000)), className: 'number' },
  ]));
}

/** @typedef {{ key: string, value: string, origin: string, is_default: boolean }} Setting */

async function showSettings() {
  /** @type {Setting[]} */
  const settings = await ask('settings');
  /** @type {(setting: Setting) => Cell[]} */
  const row = ({ key, value, origin }) => [
    { text: key, className: 'code', isHead: true }, { text: value, className: 'code' }, { text: origin, className: 'quiet' },
  ];
  const [chosen, defaults] = [settings.filter((setting) => !setting.is_default), settings.filter((setting) => setting.is_default)];
  fill(find('#chosen tbody', HTMLElement), chosen.map(row));
  fill(find('#defaults tbody', HTMLElement), defaults.map((setting) => row(setting).slice(0, 2)));
  say(find('#settings summary', HTMLElement), `${defaults.length} defaults`);
}

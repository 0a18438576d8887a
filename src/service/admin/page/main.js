// Entry point: polls the server once a second and updates the page.

/** Interval between status polls, in ms. */
const PAUSE_MS = 1000;
/** Refresh interval of the top clients and paths, the connections and the settings, in ms. */
const SLOW_PAUSE_MS = 5000;
/** Timeout of a poll, in ms. */
const PATIENCE_MS = 3000;

const recording = new Recording();
const charts = new Charts();
const tree = new Tree();

/**
 * Displays the server's identity, uptime, tree size and zxid in the page header.
 * @param {State} server
 * @param {number} [id]
 */
function identify(server, id) {
  const latest = (/** @type {string} */ figure) => recording.at(recording.rows.length - 1, figure);
  /** @type {(one: string, many: string) => string} The plural is also the name of the figure. */
  const amount = (one, many) => {
    const value = latest(many);
    return value === null ? `${NONE} ${many}` : counted(value, one, many);
  };
  const name = id === undefined ? location.host : `member ${id} at ${location.host}`;
  const totals = `${amount('node', 'nodes')} (${known(latest('data_bytes'), size)}), ${amount('watch', 'watches')}, ${amount('session', 'sessions')}`;
  say(find('#identity', HTMLElement), `Ringkeeper, ${name}, up ${span(server.uptime_ms)}. ${totals}, zxid ${server.zxid}`);
}

/** @typedef {'serving' | 'leaderless' | 'silent'} Health */

/**
 * @param {Told} told
 * @returns {Health}
 */
function healthOf({ server, silent_since_ms: silentSince }) {
  if (!server || silentSince !== null) return 'silent';
  return server.mode === 'standalone' || hasLeader(server) ? 'serving' : 'leaderless';
}

/**
 * Marks the whole page as stale while the server reports nothing new.
 * @param {Health} health
 */
function showHealth(health) {
  document.documentElement.classList.toggle('silent', health === 'silent');
  tree.onPoll(health);
}

/** @param {Told} told */
function show(told) {
  const { server, members } = told;
  recording.add(told);
  judge(headline(told), remarks(told, recording));
  if (server) identify(server, members?.find((member) => member.is_here)?.id);
  showMembers(told, recording);
  showUsage(told);
  charts.show(recording, members ?? []);
  find('#change', HTMLElement).hidden = !told.is_writable;
  showHealth(healthOf(told));
  // On failure, the next poll retries.
  showWarnings(told.warnings).catch(() => {});
}

/** @type {number | null} When the server stopped responding, or null while it responds. */
let silentSince = null;

async function look() {
  const began = performance.now();
  try {
    show(await ask(`now?since=${recording.last}`));
    silentSince = null;
  } catch (error) {
    // A restarted server may have as many warnings as before, but other ones.
    warningsSeen = -1;
    silentSince ??= Date.now();
    const silence = `This server has not responded since ${moment(silentSince)}${error instanceof ProxyError ? `. ${error.message}` : ''}`;
    const cause = error instanceof Refusal ? `This server refuses the page's requests: ${error.message}` : silence;
    const text = `${cause}. The data on this page is stale. Retrying automatically.`;
    judge({ level: 'bad', text: rejection || text }, []);
    showHealth('silent');
  }
  setTimeout(look, Math.max(0, PAUSE_MS - (performance.now() - began)));
}

look();
whileSeen('#heaviest', showHeaviest, SLOW_PAUSE_MS);
whileSeen('#settings', showSettings, SLOW_PAUSE_MS);
const refreshConnections = whileSeen('#connections', showConnections, SLOW_PAUSE_MS);
find('#connections details', HTMLDetailsElement).addEventListener('toggle', refreshConnections);
new Changes(tree);
tree.follow();
whileSeen('#tree', async () => {
  if (!tree.lastRequest) await tree.load();
}, SLOW_PAUSE_MS);
new Scroller().start();

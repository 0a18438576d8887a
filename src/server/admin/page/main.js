// Asks once a second, and shows what is told.

/** Between two questions, ms. */
const PAUSE_MS = 1000;
/** Between two looks at the heaviest, which are those of a minute, ms. */
const HEAVIEST_PAUSE_MS = 5000;
/** How long the server may take for an answer, ms. */
const PATIENCE_MS = 3000;

const recording = new Recording();
const charts = new Charts();

/**
 * Which server this is, and what it has.
 * @param {State} server
 * @param {number} [id]
 */
function identify(server, id) {
  const figure = (/** @type {string} */ name, /** @type {Format} */ format) => known(recording.at(recording.rows.length - 1, name), format);
  const name = id === undefined ? location.host : `server ${id} at ${location.host}`;
  const tree = `${figure('nodes', count)} nodes of ${figure('data_bytes', size)}, ${figure('watches', count)} watches`;
  say(find('#identity', HTMLElement), `Ringkeeper, ${name}, up ${span(server.uptime_ms)}. ${tree}, zxid ${server.zxid}`);
}

/** @param {Told} told */
function show(told) {
  const { server, members } = told;
  recording.add(told);
  judge(headline(told), remarks(recording));
  if (server) identify(server, members?.find((member) => member.is_here)?.id);
  showMembers(told, recording);
  charts.show(recording, told.clock_ms);
  find('#change', HTMLElement).hidden = !told.is_writable;
  // If it fails, the next look tries again.
  showWarnings(told.warnings).catch(() => {});
}

/** @type {number | null} Since when nobody answers. */
let silentSince = null;

async function look() {
  const began = performance.now();
  try {
    show(await ask(`now?since=${recording.last}`));
    silentSince = null;
  } catch {
    silentSince ??= Date.now();
    const text = `This server does not answer since ${clock(silentSince)}. What you see is older; the page goes on by itself.`;
    judge({ level: 'bad', text: rejection || text }, []);
  }
  setTimeout(look, Math.max(0, PAUSE_MS - (performance.now() - began)));
}

look();
whileSeen('#heaviest', showHeaviest, HEAVIEST_PAUSE_MS);
whileSeen('#settings', showSettings);
const connections = find('#connections details', HTMLDetailsElement);
connections.addEventListener('toggle', () => {
  // The headline says it when the server does not answer.
  if (connections.open) showConnections().catch(() => {});
});
const tree = new Tree();
new Changes(tree);
whileSeen('#tree', () => tree.show(''));

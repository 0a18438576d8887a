// Displays a znode's children as a lock or a service, if they have such a layout. The rules are those of `lock.rs`, `election.rs`
// and `instance.rs` in `src/library/recipe`.

/** @typedef {{ name: string, stat: Figures | null, data: Data | null }} Preview */
/** @typedef {{ summary: string, heads: string[], rows: string[][] }} Recipe */

/** The names that the locks and elections of Curator, kazoo and Ringkeeper create. */
const LOCK_NAME = /((^|-)(lock|latch)-|__(READ|WRIT|lock|rlock)__)\d{10}$/;
/** The names that compete for a lock. */
const CONTENDER_NAME = /(-|__)\d{10}$/;
const READER_NAME = /(__READ__|-shared-lock-|__rlock__(__lock__)?)\d{10}$/;
const CANDIDATE_NAME = /latch-\d{10}$/;

/**
 * @param {Preview[]} previews in the order of their sequence numbers
 * @param {boolean} isPartial whether there are more children
 * @returns {Recipe | null}
 */
function lockOf(previews, isPartial) {
  if (!previews.some(({ name, stat }) => stat?.owner && LOCK_NAME.test(name))) return null;
  const znodes = previews.filter(({ name }) => CONTENDER_NAME.test(name));
  if (znodes.some(({ stat }) => !stat)) return { summary: 'Lock: the ACL does not allow this user to read all contenders.', heads: [], rows: [] };
  // A Ringkeeper contender creates several znodes in one transaction.
  const queue = znodes.filter(({ stat }, at) => stat?.czxid !== znodes[at - 1]?.stat?.czxid);
  const writer = queue.findIndex(({ name }) => !READER_NAME.test(name));
  const holders = writer < 0 ? queue.length : Math.max(1, writer);
  const [kind, first, other] = znodes.some(({ name }) => CANDIDATE_NAME.test(name)) ? ['Election', 'leader', 'candidate'] : ['Lock', 'holder', 'waiter'];
  return {
    summary: `${kind}: ${counted(holders, first)} and ${counted(queue.length - holders, other)}${amongFirst(previews, isPartial)}.`,
    heads: ['state', 'owner', 'session', 'joined'],
    rows: queue.map(({ name, stat, data }, at) => [
      (at < holders ? first : other) + (READER_NAME.test(name) ? ' (shared)' : ''),
      data?.text ? data.text + (data.length === stat?.length ? '' : '…') : NONE,
      stat?.owner ?? NONE,
      known(stat?.ctime, date),
    ]),
  };
}

/**
 * @param {Preview[]} previews
 * @param {boolean} isPartial
 */
const amongFirst = (previews, isPartial) => (isPartial ? ` among the first ${previews.length} children` : '');

/**
 * @param {unknown} host
 * @param {unknown} port
 */
function addressOf(host, port) {
  if (typeof host !== 'string' || !host) return NONE;
  return (host.includes(':') ? `[${host}]` : host) + (typeof port === 'number' || typeof port === 'string' ? `:${port}` : '');
}

/**
 * Returns the address and state of an instance in the format of Curator, a serverset or nerve, or null for another znode.
 * @param {Preview} preview
 */
function instanceOf(preview) {
  const json = parseJson(preview) ?? {};
  if ('serviceType' in json && 'address' in json) return { address: addressOf(json.address, json.port ?? json.sslPort), isEnabled: json.enabled !== false };
  // A persistent znode with a host and a port is more likely a configuration than a registration by nerve.
  const { host, port } = Object(json.serviceEndpoint ?? (preview.stat?.owner ? json : {}));
  return typeof host === 'string' && typeof port === 'number' ? { address: addressOf(host, port), isEnabled: (json.status ?? 'ALIVE') === 'ALIVE' } : null;
}

/**
 * @param {Preview[]} previews
 * @param {boolean} isPartial
 * @returns {Recipe | null}
 */
function serviceOf(previews, isPartial) {
  const rows = previews.flatMap((preview) => {
    const instance = instanceOf(preview);
    return instance ? [[instance.isEnabled ? 'enabled' : 'disabled', nameText(preview.name), instance.address, known(preview.stat?.ctime, date)]] : [];
  });
  const others = previews.length - rows.length;
  const note = others ? ` ${counted(others, 'other child is', 'other children are')} too long, protected by an ACL or in another format.` : '';
  const summary = `Service: ${counted(rows.length, 'instance')}${amongFirst(previews, isPartial)}.${note}`;
  return rows.length ? { summary, heads: ['state', 'instance', 'address', 'registered'], rows } : null;
}

/** @param {Shown} shown */
function showRecipe({ previews, stat }) {
  const isPartial = stat.children > previews.length;
  const recipe = lockOf(previews, isPartial) ?? serviceOf(previews, isPartial);
  const { summary = '', heads = [], rows = [] } = recipe ?? {};
  find('#recipe', HTMLElement).hidden = !recipe;
  say(find('#recipe h3', HTMLElement), summary);
  find('#recipe thead tr', HTMLElement).replaceChildren(...heads.map((text) => Object.assign(make('th', '', text), { scope: 'col' })));
  fill(find('#recipe tbody', HTMLElement), rows.map((row) => row.map((text, at) => ({ text, className: ['', 'code', 'code', 'quiet'][at] }))));
}

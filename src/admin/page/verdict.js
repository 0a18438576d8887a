// The status headline, which summarizes the ensemble's health, and the notes below it.

/** @typedef {{ level: '' | 'warn' | 'bad', text: string }} Remark */

/** @param {Member} member */
const nameOf = ({ id }) => (id === undefined ? 'this server' : `server ${id}`);

/** @param {string} text */
const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/**
 * Joins names as "a, b and c".
 * @param {string[]} names
 */
const list = (names) => (names.length < 2 ? names.join() : `${names.slice(0, -1).join(', ')} and ${names.at(-1)}`);

/**
 * Returns the headline for the most serious current condition.
 * @param {Told} told
 * @returns {Remark}
 */
function headline({ server, members, silent_since_ms: silentSince, is_at_the_edge: isAtTheEdge }) {
  if (!server || !members) return { level: 'warn', text: 'The server is starting.' };
  if (silentSince !== null) return { level: 'bad', text: `This server has not reported its status since ${clock(silentSince)}. It is hung or overloaded.` };
  if (!server.has_room) return { level: 'bad', text: 'The disk is full. Writes are rejected.' };
  if (server.mode === 'standalone') return { level: '', text: 'This server is running in standalone mode.' };
  const missing = members.filter((member) => member.problem !== undefined || member.state === 'down');
  const leader = members.find((member) => member.mode === 'leader');
  if (!leader && server.leader === null) {
    const there = members.filter((member) => !member.is_observer && !missing.includes(member)).length;
    const since = members.find((member) => member.is_here)?.since_ms;
    return { level: 'bad', text: `No leader${typeof since === 'number' ? ` since ${clock(since)}` : ''}. Writes are unavailable. ${there} of ${server.quorum_size} voting members ${there === 1 ? 'is' : 'are'} responding.` };
  }
  const leads = `Server ${leader?.id ?? server.leader} is the leader`;
  if (server.mode === 'leaderelection') return { level: 'bad', text: `${leads}. This server is not serving clients yet.` };
  if (missing.length) {
    const risk = isAtTheEdge ? ' If one more member fails, writes may become unavailable.' : '';
    return { level: 'warn', text: `${leads}. ${capital(list(missing.map(nameOf)))} ${missing.length > 1 ? 'are' : 'is'} not responding.${risk}` };
  }
  const late = members.filter((member) => member.mode === '' || member.state === 'lagging');
  if (late.length) return { level: 'warn', text: `${leads}. ${capital(list(late.map(nameOf)))} ${late.length > 1 ? 'are' : 'is'} not in sync.` };
  const unknown = members.filter((member) => member.cannot_be_asked && member.state === undefined);
  if (unknown.length) {
    return { level: '', text: `${leads}. ${capital(list(unknown.map(nameOf)))} cannot be queried: the server list has no distinct client address for ${unknown.length > 1 ? 'them' : 'it'}.` };
  }
  const isWhole = members.every((member) => member.mode !== undefined || member.state !== undefined);
  return { level: '', text: isWhole ? `${leads}. All ${members.length} members are serving.` : `${leads}.` };
}

/**
 * Returns notes about paused connections and recent periods without a leader.
 * @param {Recording} recording
 * @returns {Remark[]}
 */
function remarks(recording) {
  /** @type {Remark[]} */
  const found = [];
  const last = recording.rows.length - 1;
  const held = recording.at(last, 'not_read') ?? 0;
  if (held) found.push({ level: 'warn', text: `${count(held)} connections are paused because the server has too many outstanding requests.` });
  for (let row = last; row >= 0 && found.length < 5; row -= 1) {
    const unserved = recording.at(row, 'unserved_ms') ?? 0;
    if (unserved) {
      const at = clock(recording.roleBegan(row));
      found.push({ level: '', text: `This server had no leader for ${millis(unserved)}, ending at ${at}.` });
    }
  }
  return found;
}

/**
 * Displays the headline and the notes. The headline is also the window title.
 * @param {Remark} first
 * @param {Remark[]} others
 */
function judge(first, others) {
  const section = find('#verdict', HTMLElement);
  section.className = first.level;
  say(find('#verdict h1', HTMLElement), first.text);
  const title = `${first.level ? '! ' : ''}${first.text}`;
  if (document.title !== title) document.title = title;
  const items = find('#remarks', HTMLUListElement);
  while (items.children.length > others.length) items.lastElementChild?.remove();
  others.forEach(({ level, text }, at) => {
    const item = items.children[at] ?? items.appendChild(make('li'));
    item.className = level;
    say(item, text);
  });
}

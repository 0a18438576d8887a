// The table of members.

/** @type {Record<string, string>} */
const MODES = {
  leader: 'leader',
  follower: 'follower',
  observer: 'observer',
  standalone: 'standalone',
  'read-only': 'read-only (no leader)',
  '': 'looking for a leader',
};

/**
 * @param {Member} member
 * @returns {Cell}
 */
function stateCell({ mode, problem, state }) {
  if (problem !== undefined) return { text: `not responding: ${problem}`, className: 'bad' };
  if (state === 'down') return { text: 'not connected to the leader', className: 'bad' };
  if (mode === undefined) return { text: state === undefined ? NONE : 'follower', className: 'quiet' };
  return { text: MODES[mode] ?? mode, className: mode === '' || mode === 'read-only' ? 'bad' : '' };
}

/**
 * Returns a member's replication lag. Uses the leader's measurement if available, and otherwise compares with the highest zxid of
 * any member. Members are polled at slightly different times, so a difference of less than one second of writes is displayed as 0.
 * @param {Member} member
 * @param {Member[]} members
 * @param {number} commits per second
 * @returns {Cell}
 */
function behindCell(member, members, commits) {
  const number = (/** @type {string} */ text, warns = false) => ({ text, className: warns ? 'number warn' : 'number' });
  if (member.lag_ms !== undefined && member.lag_zxids !== undefined && member.state !== 'down') {
    return number(member.lag_zxids ? `${count(member.lag_zxids)}, ${duration(member.lag_ms * 1000)}` : '0', member.state === 'lagging');
  }
  if (!member.zxid) return number(NONE);
  const [epoch, counter] = member.zxid;
  const zxids = members.flatMap(({ zxid }) => (zxid ? [zxid] : []));
  const lastEpoch = Math.max(...zxids.map(([other]) => other));
  if (epoch < lastEpoch) return number('older epoch', true);
  const most = Math.max(...zxids.filter(([other]) => other === epoch).map(([, other]) => other));
  const isBehind = most - counter > Math.max(commits, 10);
  return number(isBehind ? count(most - counter) : '0', isBehind);
}

/**
 * @param {Told} told
 * @param {Recording} recording
 */
function showMembers({ members }, recording) {
  const last = recording.rows.length - 1;
  const commits = recording.at(last, 'commits') ?? 0;
  const here = (recording.at(last, 'reads') ?? 0) + (recording.at(last, 'writes') ?? 0);
  const rows = (members ?? []).map((member) => [
    { text: `${member.id ?? NONE}`, className: 'number', isHead: true },
    stateCell(member),
    { text: known(member.since_ms, clock), className: 'quiet' },
    behindCell(member, members ?? [], commits),
    { text: known(member.is_here ? here : member.requests, count), className: 'number' },
    { text: known(member.outstanding, count), className: 'number' },
    { text: known(member.connections, count), className: 'number' },
    { text: member.address ?? NONE, className: 'code' },
    { text: member.version ?? NONE, className: 'quiet' },
  ]);
  const body = find('#members tbody', HTMLElement);
  fill(body, rows);
  (members ?? []).forEach((member, at) => {
    body.children[at]?.classList.toggle('here', member.is_here === true);
  });
}

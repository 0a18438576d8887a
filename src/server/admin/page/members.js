// The table of members.

/** @type {Record<string, string>} */
const MODES = {
  leader: 'leads',
  follower: 'follows',
  observer: 'observes',
  standalone: 'serves alone',
  'read-only': 'serves reads only: it has no leader',
  '': 'looks for a leader',
};

/**
 * @param {Member} member
 * @returns {Cell}
 */
function stateCell({ mode, problem, state }) {
  if (problem !== undefined) return { text: `does not answer: ${problem}`, className: 'bad' };
  if (state === 'down') return { text: 'is not connected to the leader', className: 'bad' };
  if (mode === undefined) return { text: state === undefined ? NONE : 'follows', className: 'quiet' };
  return { text: MODES[mode] ?? mode, className: mode === '' || mode === 'read-only' ? 'bad' : '' };
}

/**
 * How far a member is behind: as the leader says, or by comparison with whoever has most. Members are asked at slightly different
 * moments, so that less than a second's writes is nothing.
 * @param {Member} member
 * @param {Member[]} members
 * @param {number} commits a second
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
  if (epoch < lastEpoch) return number('an epoch', true);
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

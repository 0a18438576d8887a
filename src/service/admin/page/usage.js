// The use of memory and disk, and the results of scrubbing and healing.

/**
 * @typedef {object} Usage
 * @property {number} at_ms
 * @property {number | null} resident_bytes
 * @property {number} memory_bytes of the host, or the limit of the control group
 * @property {{ setting: string, files_bytes: number, free_bytes: number | null, volume_bytes: number | null }[]} directories
 */

/** The share of a memory limit from which the page warns. For the tree, the server's log uses the same. */
const NEAR_LIMIT = 0.8;
/** An older measurement is displayed with its time, in ms. */
const USAGE_AGE_MAX_MS = 15_000;

const SCRUBBER = { disabled: 'disabled', running: 'checking the files now', waiting: 'waiting for its next pass' };

/**
 * @param {Member} member
 * @param {'data' | 'connection'} kind
 */
function memoryOf({ metrics }, kind) {
  const [used, limit] = [metrics?.[`${kind}_memory_bytes`], metrics?.[`${kind}_memory_limit_bytes`]];
  return { text: known(used, size) + (limit ? ` of ${size(limit)}` : ''), className: used && limit && used >= NEAR_LIMIT * limit ? 'warn' : '' };
}

/**
 * Returns notes about trees that are near their limit, and about damaged files.
 * @param {Member[]} members
 * @returns {Remark[]}
 */
function usageRemarks(members) {
  const full = members.filter((member) => memoryOf(member, 'data').className).map(nameOf);
  const damaged = members.filter(({ metrics }) => metrics?.scrub_damaged_files_count).map(nameOf);
  const texts = [];
  if (full.length) texts.push(`The tree uses at least ${NEAR_LIMIT * 100}% of ringkeeper.dataMemoryMb on ${list(full)}.`);
  if (damaged.length) texts.push(`The scrubber has found damaged files on ${list(damaged)}. The log there names them.`);
  return texts.map((text) => ({ level: 'warn', text }));
}

/**
 * @param {Usage} usage
 * @param {number} now
 */
function usageLines({ at_ms: at, resident_bytes: resident, memory_bytes: memory, directories }, now) {
  const disks = directories.map(({ setting, files_bytes: files, free_bytes: free, volume_bytes: volume }) => (
    `Its files in ${setting} take ${size(files)}, on a volume with ${known(free, size)} of ${known(volume, size)} free.`));
  const age = now - at > USAGE_AGE_MAX_MS ? [`This was measured at ${moment(at)}.`] : [];
  return [`This server uses ${known(resident, size)} of ${size(memory)} of memory.`, ...disks, ...age];
}

/** @param {Told} told */
function showUsage({ server, members, usage, clock_ms: now }) {
  const incidents = (/** @type {number | null | undefined} */ value) => ({ text: known(value, count), className: value ? 'number warn' : 'number' });
  fill(find('#usage tbody', HTMLElement), (members ?? []).map((member) => [
    { text: `${member.id ?? NONE}`, isHead: true },
    memoryOf(member, 'data'),
    memoryOf(member, 'connection'),
    { text: known(member.metrics?.scrub_last_pass_time_seconds, (seconds) => (seconds ? moment(seconds * 1000) : 'none since start')) },
    incidents(member.metrics?.scrub_damaged_files_count),
    incidents(member.metrics?.self_heal_count),
  ]));
  const lines = usage ? usageLines(usage, now) : [];
  if (server) lines.push(`This server's scrubber is ${SCRUBBER[server.scrubber]}.`);
  const denied = (members ?? []).filter((member) => member.is_mntr_denied).map(nameOf);
  if (denied.length) lines.push(`No figures from ${list(denied)}: add mntr to 4lw.commands.whitelist there.`);
  say(find('#usage p', HTMLElement), lines.join(' '));
}

// The types of the `/page/now` response, and the recent history of metrics.

/**
 * @typedef {object} Member
 * @property {number} [id] absent for a standalone server
 * @property {string} [address]
 * @property {boolean} [is_observer]
 * @property {boolean} [is_here]
 * @property {string} [mode] empty while the member is not serving clients
 * @property {string} [problem] why the last poll of the member failed
 * @property {boolean} [cannot_be_asked] the server list has no distinct client address for the member
 * @property {number} [since_ms]
 * @property {[number, number]} [zxid] epoch and counter
 * @property {number | null} [requests]
 * @property {number} [outstanding]
 * @property {number} [connections]
 * @property {string} [version]
 * @property {string} [state] as reported by the leader
 * @property {number} [lag_ms]
 * @property {number} [lag_zxids]
 */

/**
 * @typedef {object} State
 * @property {string} mode
 * @property {string} version
 * @property {number} uptime_ms
 * @property {string} zxid
 * @property {boolean} has_room
 * @property {number | null} quorum_size
 * @property {number | null} leader
 * @property {number | null} epoch
 */

/**
 * @typedef {object} Told
 * @property {boolean} is_writable
 * @property {number} clock_ms
 * @property {number} kept_ms
 * @property {number | null} silent_since_ms
 * @property {number} warnings number logged since the server started
 * @property {State | null} server
 * @property {Member[] | null} members
 * @property {boolean} is_at_the_edge whether losing one more member could break the quorum
 * @property {string[]} names
 * @property {(number | null)[][]} rows
 */

/** Rows of metrics, ordered by time. They are kept when the server restarts and resets its row numbers. */
class Recording {
  /** @type {(number | null)[][]} */
  rows = [];
  /** @type {Map<string, number>} */
  columns = new Map();
  keptMs = 0;

  /** @param {Told} told */
  add({ names, rows, kept_ms: keptMs, clock_ms: now }) {
    this.columns = new Map(names.map((name, column) => [name, column]));
    this.keptMs = keptMs;
    const newest = this.at(this.rows.length - 1, 'at_ms') ?? 0;
    const column = this.columns.get('at_ms') ?? 0;
    this.rows.push(...rows.filter((row) => (row[column] ?? 0) > newest));
    const first = this.rows.findIndex((row) => (row[column] ?? 0) >= now - keptMs);
    this.rows.splice(0, first < 0 ? this.rows.length : first);
  }

  /** The number of the last row. The page sends it with each poll, and the server returns only newer rows. */
  get last() {
    return this.at(this.rows.length - 1, 'number') ?? 0;
  }

  /**
   * @param {number} row
   * @param {string} name
   * @returns {number | null}
   */
  at(row, name) {
    return this.rows[row]?.[this.columns.get(name) ?? -1] ?? null;
  }

  /**
   * Returns the index of the row that covers the time `ms`, or of the last row if `ms` is null. Returns -1 if there is no such row.
   * @param {number | null} ms
   */
  find(ms) {
    if (ms === null) return this.rows.length - 1;
    return this.rows.findIndex((_, row) => {
      const at = this.at(row, 'at_ms') ?? 0;
      return at >= ms && at - (this.at(row, 'took_ms') ?? 0) <= ms;
    });
  }
}

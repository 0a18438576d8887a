// What the server tells, and the figures of the last minutes.

/**
 * @typedef {object} Member
 * @property {number} [id] none for a server alone
 * @property {string} [address]
 * @property {boolean} [is_observer]
 * @property {boolean} [is_here]
 * @property {string} [mode] empty while it serves nobody
 * @property {string} [problem] why it does not answer
 * @property {boolean} [cannot_be_asked] the server list does not say where
 * @property {number} [since_ms]
 * @property {[number, number]} [zxid] epoch and counter
 * @property {number | null} [requests]
 * @property {number} [outstanding]
 * @property {number} [connections]
 * @property {string} [version]
 * @property {string} [state] in the leader's words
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
 * @property {number} warnings since the start
 * @property {State | null} server
 * @property {Member[] | null} members
 * @property {boolean} is_at_the_edge whether the next loss may leave no quorum
 * @property {string[]} names
 * @property {(number | null)[][]} rows
 */

/** Rows of figures by time. They outlive a restart of the server, which counts its rows anew. */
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

  /** The number of the last row, by which the server knows what is missing here. */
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
   * The row of a moment; the last one without one. -1 where there is none.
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

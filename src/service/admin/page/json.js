// JSON in the data of znodes.

/** Deeper JSON is not formatted, because its indentation grows with the square of its length. */
const JSON_DEPTH_MAX = 32;

/** A string, an empty object or array, punctuation, or another value. */
const JSON_TOKEN = /"(?:[^"\\]|\\.)*"|[{[]\s*[}\]]|[{}[\],:]|[^\s{}[\],:]+/g;

/**
 * Returns the object or array in a znode, or null if its data is truncated or anything else.
 * @param {{ data: Data | null, stat: Figures | null }} node
 * @returns {Record<string, unknown> | null}
 */
function parseJson({ data, stat }) {
  if (!data?.text || data.length !== stat?.length) return null;
  try {
    const value = JSON.parse(data.text);
    return typeof value === 'object' ? value : null;
  } catch {
    return null;
  }
}

/**
 * Indents valid JSON, or returns null if it is too deep. Only white space changes: `JSON.stringify` would round large numbers,
 * reorder keys and drop repeated ones.
 * @param {string} text
 */
function indentJson(text) {
  let [out, depth] = ['', 0];
  const newLine = (/** @type {number} */ step) => `\n${'  '.repeat(depth += step)}`;
  for (const [token] of text.matchAll(JSON_TOKEN)) {
    if (token === '{' || token === '[') out += token + newLine(1);
    else if (token === '}' || token === ']') out += newLine(-1) + token;
    else if (token === ',') out += token + newLine(0);
    else out += token === ':' ? ': ' : token;
    if (depth > JSON_DEPTH_MAX) return null;
  }
  return out;
}

// Formats the names of nodes, so that invisible differences between them become visible.

/** Characters that have no visible shape, or that look like a plain space. U+2800 is the blank Braille pattern. */
const INVISIBLE = /(?! )[\p{White_Space}\p{Cf}\p{Default_Ignorable_Code_Point}\u2800]/gu;
/** Spaces that are hard to count, and starts that would look like a quoted name or join the preceding character. */
const NEEDS_QUOTES = /^[ "\p{M}]| $| {2}/u;
const NOT_ASCII = /[^ -~]/gu;

/** @param {string} character */
const escapeOf = (character) => `\\u{${character.codePointAt(0)?.toString(16)}}`;

/**
 * Returns an ordinary name unchanged, and any other in quotes and with escapes: `"a "`, `"a\u{200b}"`.
 * @param {string} name
 */
function nameText(name) {
  // A name that is not normalized looks like the normalized one.
  const unclear = name === name.normalize() ? INVISIBLE : NOT_ASCII;
  if (name.search(unclear) < 0 && !NEEDS_QUOTES.test(name)) return name;
  return `"${name.replace(/["\\]/g, '\\$&').replace(unclear, escapeOf)}"`;
}

/** @param {string} path */
const pathText = (path) => path.split('/').map(nameText).join('/');

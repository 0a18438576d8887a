// What the tree browser displays, as a URL fragment: `#tree=PATH?filter=TEXT&after=NAME&after=NAME`.

/**
 * @typedef {object} Place
 * @property {string} path
 * @property {string} filter the text that the names of the listed children contain
 * @property {string[]} pageEnds the last child of each earlier page
 */

const TREE = '#tree=';

/** The start of the parameters. Any other question mark belongs to a path that was typed by hand. */
const PARAMETERS = /\?(?=filter=|after=)/;

/**
 * @param {string} path
 * @param {string} [filter]
 * @param {string[]} [pageEnds]
 */
function linkTo(path, filter = '', pageEnds = []) {
  const parameters = new URLSearchParams(filter ? { filter } : {});
  for (const name of pageEnds) parameters.append('after', name);
  const query = parameters.toString();
  return TREE + path.split('/').map(encodeURIComponent).join('/') + (query && `?${query}`);
}

/**
 * @param {string} link
 * @returns {Place}
 */
function placeOf(link) {
  const [path = '', query] = link.slice(TREE.length).split(PARAMETERS);
  const parameters = new URLSearchParams(query);
  return { path: decodePath(path) || '/', filter: parameters.get('filter') ?? '', pageEnds: parameters.getAll('after') };
}

/**
 * Decodes the escapes in a path. A percent sign that starts no valid escape stands for itself.
 * @param {string} path
 */
function decodePath(path) {
  return path.replace(/(%[0-9a-f]{2})+/gi, (escapes) => {
    try {
      return decodeURIComponent(escapes);
    } catch {
      return escapes;
    }
  });
}

/** @param {string} parent @param {string} name */
const childOf = (parent, name) => `${parent === '/' ? '' : parent}/${name}`;

/** @param {string} path */
const parentOf = (path) => path.slice(0, path.lastIndexOf('/')) || '/';

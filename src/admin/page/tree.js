// The tree browser, which displays one node at a time. The path is stored in the URL after `#tree=`, so the back button works and
// links to a node can be shared. The user's credentials are kept only in the page's memory.

/**
 * @typedef {object} Figures
 * @property {string} czxid
 * @property {string} mzxid
 * @property {string} pzxid
 * @property {number} ctime
 * @property {number} mtime
 * @property {number} version
 * @property {number} cversion
 * @property {number} aversion
 * @property {string | null} owner
 * @property {number} length
 * @property {number} children
 */

/** @typedef {{ length: number, text?: string, hex?: string }} Data */

/**
 * @typedef {object} Shown
 * @property {string} [problem] an error message; if present, all other properties are absent
 * @property {Figures} stat
 * @property {Data | null} data
 * @property {{ perms: string, scheme: string, id: string }[]} acl
 * @property {{ name: string, stat: Figures | null }[]} children
 * @property {boolean} has_more
 * @property {Preview[]} previews
 */

const TREE = '#tree=';

/** @param {string} path */
const linkTo = (path) => TREE + path.split('/').map(encodeURIComponent).join('/');

/** @param {string} parent @param {string} name */
const childOf = (parent, name) => `${parent === '/' ? '' : parent}/${name}`;

/**
 * Formats bytes as a hex dump: offset, hex digits and printable ASCII characters.
 * @param {string} hex
 */
function dump(hex) {
  const lines = hex.match(/.{1,32}/g) ?? [];
  return lines.map((line, at) => {
    const bytes = line.match(/../g) ?? [];
    const letters = bytes.map((byte) => (byte >= '20' && byte < '7f' ? String.fromCharCode(parseInt(byte, 16)) : '.'));
    return `${(at * 16).toString(16).padStart(6, '0')}  ${bytes.join(' ').padEnd(47)}  ${letters.join('')}`;
  }).join('\n');
}

class Tree {
  form = find('#place', HTMLFormElement);
  path = '/';
  /** @type {string} The last displayed child. The next page starts after it. */
  last = '';
  /** @type {Shown | null} The displayed node. */
  shown = null;
  /** Called after each attempt to load a node. */
  onShown = () => {};

  constructor() {
    this.form.addEventListener('submit', (event) => {
      event.preventDefault();
      const path = this.field('path').value.replace(/(.)\/+$/, '$1');
      if (linkTo(path) === location.hash) this.show('');
      else location.hash = linkTo(path);
    });
    find('#more', HTMLAnchorElement).addEventListener('click', (event) => {
      event.preventDefault();
      this.show(this.last);
    });
    addEventListener('hashchange', () => this.follow());
    // The URL fragment is not an element id, so the browser does not scroll to the tree by itself.
    this.follow()?.then(() => find('#tree', HTMLElement).scrollIntoView({ behavior: 'instant' }));
  }

  /** @param {string} name */
  field(name) {
    return find(`#place [name=${name}]`, HTMLInputElement);
  }

  /** Loads the node named in the URL fragment, if any. */
  follow() {
    if (!location.hash.startsWith(TREE)) return undefined;
    this.path = decodeURIComponent(location.hash.slice(TREE.length)) || '/';
    this.field('path').value = this.path;
    return this.show('');
  }

  /** @param {string} after */
  async show(after) {
    const { path } = this;
    const request = { path, after, part: this.field('part').value, user: this.field('user').value };
    /** @type {Shown | { problem: string }} */
    const shown = await ask('node', request).catch((error) => ({ problem: String(error.message) }));
    // The user may have navigated to another node during the request.
    if (path !== this.path) return;
    say(find('#problem', HTMLElement), shown.problem ?? '');
    find('#node', HTMLElement).hidden = shown.problem !== undefined;
    if ('stat' in shown) this.fill(shown, after);
    this.onShown();
  }

  /** @param {Shown} shown @param {string} after */
  fill(shown, after) {
    const { stat, data, acl, children, has_more: hasMore } = shown;
    this.showAbove();
    this.shown = shown;
    showRecipe(shown);
    const body = find('#children tbody', HTMLElement);
    find('#children', HTMLElement).hidden = !children.length;
    fill(body, children.map(({ name, stat: child }) => [
      { text: name, className: 'code', isHead: true },
      { text: known(child?.length, count), className: 'number' },
      { text: known(child?.children, count), className: 'number' },
      { text: known(child?.mtime, date), className: 'quiet' },
      { text: child?.owner ?? '', className: 'code quiet' },
    ]));
    children.forEach(({ name }, at) => {
      const link = make('a', '', name);
      link.href = linkTo(childOf(this.path, name));
      body.children[at]?.firstElementChild?.replaceChildren(link);
    });
    this.last = children.at(-1)?.name ?? '';
    const more = find('#more', HTMLElement);
    more.hidden = !hasMore;
    const place = after ? `after ${after}` : 'in name order';
    say(more, `Next page (after ${this.last})`);
    const json = parseJson(shown) && indentJson(data?.text ?? '');
    const listed = children.length < stat.children ? `, showing ${children.length} ${place}` : '';
    const form = data && data.length < stat.length ? `, showing the first ${count(data.length)}` : json ? ', formatted as JSON' : '';
    const stored = data ? `${counted(stat.length, 'byte')} of data${form}` : 'No data';
    say(find('#summary', HTMLElement), `${counted(stat.children, 'child', 'children')}${listed}. ${stored}. As of ${date(Date.now())}.`);
    say(find('#data', HTMLElement), json ?? data?.text ?? dump(data?.hex ?? ''));
    fill(find('#facts tbody', HTMLElement), [
      ['created', `${date(stat.ctime)}, zxid ${stat.czxid}`],
      ['modified', `${date(stat.mtime)}, zxid ${stat.mzxid}, version ${stat.version}`],
      ['children', `zxid ${stat.pzxid}, version ${stat.cversion}`],
      ['ephemeral owner', stat.owner ?? 'none'],
      ['ACL', `${acl.map(({ perms, scheme, id }) => `${scheme}:${id}:${perms}`).join(', ')}, version ${stat.aversion}`],
    ].map(([name, text]) => [{ text: name ?? '', isHead: true }, { text: text ?? '' }]));
  }

  /** Displays breadcrumb links from the root to the current node. */
  showAbove() {
    const names = this.path === '/' ? [] : this.path.split('/').slice(1);
    const links = names.map((name, at) => {
      const link = make('a', '', name);
      link.href = linkTo(`/${names.slice(0, at + 1).join('/')}`);
      return link;
    });
    const root = make('a', '', '/');
    root.href = linkTo('/');
    links.at(-1)?.setAttribute('aria-current', 'page');
    find('#above', HTMLElement).replaceChildren(root, ...links.flatMap((link, at) => (at ? [' / ', link] : [' ', link])));
  }
}

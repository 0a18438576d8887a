// The form that creates, updates and deletes nodes, if the server allows it. Each change is conditional on the displayed czxid and
// version, so it cannot overwrite a newer change, or apply to another node with the same path.
//
// Invariant: the form is enabled only while it holds the displayed node, and no change is in progress. A change is sent only if the
// Path field also names that node.

/**
 * @typedef {{ create: { name: string, data: string, aversion: number } }
 *   | { set: { data: string, version: number } }
 *   | { delete: { version: number } }} What
 */

class Changes {
  form = find('#change', HTMLFormElement);
  controls = find('#change fieldset', HTMLFieldSetElement);
  /** Asks before a deletion. It has its own button, which neither a double click nor a held key reaches. */
  confirmation = find('#confirmation', HTMLElement);
  drafts = new Drafts();
  /** Whether a change is in progress. */
  isBusy = false;

  /** @param {Tree} tree */
  constructor(tree) {
    this.tree = tree;
    // Pressing Enter in the name field creates the child.
    this.form.addEventListener('submit', (event) => {
      event.preventDefault();
      this.createChild();
    });
    this.form.addEventListener('input', () => this.onInput());
    this.button('set').addEventListener('click', () => this.setData(this.drafts.current.original));
    this.button('overwrite').addEventListener('click', () => this.setData(tree.shown));
    this.button('discard').addEventListener('click', () => this.discardEdit());
    this.button('delete').addEventListener('click', () => (this.confirmation.hidden = false));
    this.button('cancel').addEventListener('click', () => (this.confirmation.hidden = true));
    this.button('confirm').addEventListener('click', () => this.deleteNode());
    // The browser asks before it reloads or closes the page.
    addEventListener('beforeunload', (event) => {
      this.drafts.read();
      if (this.drafts.unsavedPaths.length) event.preventDefault();
    });
    tree.onLoad = () => this.tell('');
    tree.onChange = () => this.follow();
  }

  /** @param {string} name */
  button(name) {
    return find(`#change [name=${name}]`, HTMLButtonElement);
  }

  /** Switches to the tree's node when that begins to load, and when it has loaded. */
  follow() {
    const { shown, place: { path } } = this.tree;
    this.drafts.open(path, shown);
    this.confirmation.hidden = true;
    say(find('#edited', HTMLElement), `Data of ${pathText(path)}`);
    say(find('#confirmation span', HTMLElement), `Delete ${pathText(path)}?`);
    this.showState();
  }

  onInput() {
    const draft = this.drafts.read();
    const { shown } = this.tree;
    // An edit that was undone by hand no longer holds on to an older state of the node.
    if (shown && !draft.isEdited) this.drafts.update(() => draft.resetTo(shown));
    this.tell('');
    this.showState();
  }

  /** Enables the controls that apply, and displays which input is unsaved. */
  showState() {
    const { shown } = this.tree;
    const { current: draft, unsavedPaths } = this.drafts;
    const hasConflict = shown !== null && draft.conflictsWith(shown);
    this.controls.disabled = !shown || this.isBusy;
    this.button('set').disabled = !draft.isEditable || hasConflict;
    this.button('discard').disabled = !draft.isEdited;
    find('#conflict', HTMLElement).hidden = !hasConflict;

    const links = unsavedPaths.map((path) => Object.assign(make('a', 'code', pathText(path)), { href: linkTo(path) }));
    find('#unsaved', HTMLElement).hidden = !links.length;
    find('#unsaved span', HTMLElement).replaceChildren(...links.flatMap((link, at) => (at ? [', ', link] : [link])));
    // The editor is hidden with a node that cannot be read, which may have been deleted.
    const rescued = find('#unsaved pre', HTMLElement);
    rescued.hidden = !draft.isEdited || !find('#node', HTMLElement).hidden;
    say(rescued, rescued.hidden ? '' : draft.text);
  }

  /**
   * Displays the outcome of a change.
   * @param {string} text
   * @param {'' | 'bad'} [level]
   */
  tell(text, level = '') {
    const outcome = find('#outcome', HTMLElement);
    outcome.className = level;
    say(outcome, text);
  }

  discardEdit() {
    const { shown } = this.tree;
    if (shown) this.drafts.update(() => this.drafts.current.resetTo(shown));
    this.tell('');
    this.showState();
  }

  async createChild() {
    const { shown, place: { path } } = this.tree;
    const draft = this.drafts.read();
    const child = { name: draft.childName, data: draft.childData };
    if (!(await this.make(shown, ({ aversion }) => ({ create: { ...child, aversion } })))) return;
    this.drafts.update(() => Object.assign(draft, { childName: '', childData: '' }));
    this.finish(path, `Created ${pathText(childOf(path, child.name))}`, () => this.tree.load());
  }

  /** @param {Shown | null} basis the state of the node that the edit replaces */
  async setData(basis) {
    const { path } = this.tree.place;
    const draft = this.drafts.read();
    const { text, data } = draft;
    if (!(await this.make(basis, ({ version }) => ({ set: { data, version } })))) return;
    draft.savedText = text;
    this.finish(path, `Saved ${pathText(path)}`, () => this.tree.load());
  }

  async deleteNode() {
    const { shown, place: { path } } = this.tree;
    const draft = this.drafts.read();
    if (!(await this.make(shown, ({ version }) => ({ delete: { version } })))) return;
    this.drafts.update(() => Object.assign(draft, new Draft()));
    this.finish(path, `Deleted ${pathText(path)}`, () => this.tree.go(linkTo(parentOf(path))));
  }

  /**
   * Reports a successful change.
   * @param {string} path the node that was displayed
   * @param {string} text
   * @param {() => void} reload called unless the user has gone to another node meanwhile
   */
  finish(path, text, reload) {
    if (path === this.tree.place.path) reload();
    this.showState();
    this.tell(`${text} at ${clock(Date.now())}.`);
  }

  /**
   * Sends a change to the server and displays any error. Returns whether it succeeded.
   * @param {Shown | null} basis the state of the node on which the change is conditional
   * @param {(stat: Figures) => What} describe returns the change, given the stat of that state
   */
  async make(basis, describe) {
    const { place: { path }, pathMismatch } = this.tree;
    if (!basis || this.controls.disabled) return false;
    if (pathMismatch) {
      this.tell(`Nothing was changed. ${pathMismatch}`, 'bad');
      return false;
    }

    const request = { path, czxid: basis.stat.czxid, user: this.tree.field('user').value, what: describe(basis.stat) };
    this.isBusy = true;
    this.showState();
    this.tell(`Changing ${pathText(path)}…`);
    /** @type {{ problem: string | null }} */
    const { problem } = await ask('change', request).catch((error) => ({ problem: changeProblem(error) }));
    this.isBusy = false;
    this.showState();
    if (problem !== null) this.tell(`${pathText(path)}: ${problem}`, 'bad');
    return problem === null;
  }
}

/** @param {Error} error */
const changeProblem = (error) => (error instanceof Refusal ? error.message : `${error.message}. The change may have been applied, so check before you retry.`);

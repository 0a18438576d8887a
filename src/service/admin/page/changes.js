// The form that creates, updates and deletes nodes, if the server allows it. Each change is conditional on the displayed czxid and
// version, so it cannot overwrite a newer change, or apply to another node with the same path.
//
// Invariant: the form is enabled only while it holds the displayed node, and no change is in progress.

/**
 * @typedef {{ create: { name: string, data: string, aversion: number } }
 *   | { set: { data: string, version: number } }
 *   | { delete: { version: number } }} What
 */

class Changes {
  form = find('#change', HTMLFormElement);
  controls = find('#change fieldset', HTMLFieldSetElement);
  data = find('#change [name=data]', HTMLTextAreaElement);
  set = find('#change [name=set]', HTMLButtonElement);
  childName = find('#change [name=name]', HTMLInputElement);
  childData = find('#change [name=childData]', HTMLTextAreaElement);
  /** Asks before a deletion. It has its own button, which neither a double click nor a held key reaches. */
  confirmation = find('#confirmation', HTMLElement);
  /** The line break of the displayed data. A text area turns every line break into LF. */
  lineBreak = '\n';
  /** @type {Shown | null} The node whose data the editor was filled with. An unsaved edit can be older than the displayed node. */
  original = null;
  /** @type {Place | null} The place that is loading again after a change from this form. */
  refreshing = null;

  /** @param {Tree} tree */
  constructor(tree) {
    this.tree = tree;
    // Pressing Enter in the name field creates the child.
    this.form.addEventListener('submit', (event) => {
      event.preventDefault();
      this.createChild();
    });
    this.set.addEventListener('click', () => this.setData());
    find('#change [name=delete]', HTMLButtonElement).addEventListener('click', () => (this.confirmation.hidden = false));
    find('#change [name=cancel]', HTMLButtonElement).addEventListener('click', () => (this.confirmation.hidden = true));
    find('#change [name=confirm]', HTMLButtonElement).addEventListener('click', () => this.deleteNode());
    tree.onChange = () => this.follow();
  }

  /** Resets the form when a node begins to load, and when it has loaded. A refresh keeps unsaved input. */
  follow() {
    const { shown, place } = this.tree;
    if (place !== this.refreshing) {
      this.form.reset();
      this.original = null;
    }
    if (shown) this.refreshing = null;
    this.controls.disabled = !shown;
    this.confirmation.hidden = true;
    say(find('#confirmation span', HTMLElement), `Delete ${place.path}?`);
    this.tell('');
    if (shown && !this.hasUnsavedEdit) this.edit(shown);
  }

  /** Loads the node again after a change from this form. */
  async refresh() {
    this.refreshing = this.tree.place;
    await this.tree.load();
  }

  /**
   * Offers a node's data for editing, if saving it unchanged would store the same bytes.
   * @param {Shown} shown
   */
  edit(shown) {
    const { data, stat } = shown;
    this.original = shown;
    const text = data?.text ?? '';
    const isWholeText = !data || (data.text !== undefined && data.length === stat.length);
    this.lineBreak = text.includes('\r\n') ? '\r\n' : '\n';
    this.data.value = text;

    const isEditable = isWholeText && this.editedText === text;
    if (!isEditable) this.data.value = '';
    this.data.placeholder = isEditable ? '' : 'This data cannot be edited here: it is binary or too long, or its line breaks are not all LF or all CRLF.';
    this.data.disabled = !isEditable;
    this.set.disabled = !isEditable;
  }

  get editedText() {
    return this.data.value.replaceAll('\n', this.lineBreak);
  }

  get hasUnsavedEdit() {
    return this.original !== null && !this.data.disabled && this.editedText !== (this.original.data?.text ?? '');
  }

  /** @param {string} problem */
  tell(problem) {
    say(find('#change [role=status]', HTMLElement), problem);
  }

  async createChild() {
    const child = { name: this.childName.value, data: this.childData.value };
    if (!(await this.make(this.tree.shown, ({ aversion }) => ({ create: { ...child, aversion } })))) return;
    this.childName.value = '';
    this.childData.value = '';
    await this.refresh();
  }

  async setData() {
    if (!(await this.make(this.original, ({ version }) => ({ set: { data: this.editedText, version } })))) return;
    this.original = null;
    await this.refresh();
  }

  async deleteNode() {
    const { shown, place } = this.tree;
    if (await this.make(shown, ({ version }) => ({ delete: { version } }))) location.hash = linkTo(parentOf(place.path));
  }

  /**
   * Sends a change to the server and displays any error. Returns whether it succeeded and its node is still displayed.
   * @param {Shown | null} basis the state of the node on which the change is conditional
   * @param {(stat: Figures) => What} describe returns the change, given the stat of that state
   */
  async make(basis, describe) {
    const { shown, place: { path } } = this.tree;
    if (!basis || this.controls.disabled) return false;
    const request = { path, czxid: basis.stat.czxid, user: this.tree.field('user').value, what: describe(basis.stat) };
    this.controls.disabled = true;
    /** @type {{ problem: string | null }} */
    const { problem } = await ask('change', request).catch((error) => ({ problem: changeProblem(error) }));

    if (shown !== this.tree.shown) {
      if (problem) this.tell(`${path}: ${problem}`);
      return false;
    }
    this.controls.disabled = false;
    this.tell(problem ?? '');
    return problem === null;
  }
}

/** @param {Error} error */
const changeProblem = (error) => (error instanceof Refusal ? error.message : `${error.message}. The change may have been applied, so check before you retry.`);

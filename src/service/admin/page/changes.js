// The form that creates, updates and deletes nodes, if the server allows it. Updates and deletes are conditional on the displayed
// version, so they cannot overwrite a newer change.
//
// Invariant: the form is enabled only while it holds the displayed node, and no change is in progress.

/** @typedef {{ create: { data: string } } | { set: { data: string, version: number } } | { delete: { version: number } }} What */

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

  /** Resets the form when a node begins to load, and when it has loaded. */
  follow() {
    const { shown, place } = this.tree;
    this.form.reset();
    this.controls.disabled = !shown;
    this.confirmation.hidden = true;
    say(find('#confirmation span', HTMLElement), `Delete ${place.path}?`);
    this.tell('');
    if (shown) this.edit(shown);
  }

  /**
   * Offers a node's data for editing, if saving it unchanged would store the same bytes.
   * @param {Shown} shown
   */
  edit({ data, stat }) {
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

  /** @param {string} problem */
  tell(problem) {
    say(find('#change [role=status]', HTMLElement), problem);
  }

  async createChild() {
    const path = childOf(this.tree.place.path, this.childName.value);
    if (await this.make(path, () => ({ create: { data: this.childData.value } }))) await this.tree.load();
  }

  async setData() {
    if (await this.make(this.tree.place.path, (version) => ({ set: { data: this.editedText, version } }))) await this.tree.load();
  }

  async deleteNode() {
    const { path } = this.tree.place;
    if (await this.make(path, (version) => ({ delete: { version } }))) location.hash = linkTo(parentOf(path));
  }

  /**
   * Sends a change to the server and displays any error. Returns whether it succeeded and its node is still displayed.
   * @param {string} path
   * @param {(version: number) => What} describe returns the change, given the displayed version
   */
  async make(path, describe) {
    const { shown } = this.tree;
    if (!shown || this.controls.disabled) return false;
    const request = { path, user: this.tree.field('user').value, what: describe(shown.stat.version) };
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

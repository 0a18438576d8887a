// The form that creates, updates and deletes nodes, if the server allows it. Updates and deletes are conditional on the displayed
// version, so they cannot overwrite a newer change.

/** @typedef {{ create: { data: string } } | { set: { data: string, version: number } } | { delete: { version: number } }} What */

class Changes {
  form = find('#change', HTMLFormElement);
  data = find('#change textarea', HTMLTextAreaElement);
  child = find('#change [name=name]', HTMLInputElement);
  set = find('#change [name=set]', HTMLButtonElement);
  remove = find('#change [name=delete]', HTMLButtonElement);
  /** The path that awaits delete confirmation. The next click on the button deletes it. */
  doomed = '';

  /** @param {Tree} tree */
  constructor(tree) {
    this.tree = tree;
    /** @type {(act: () => Promise<void>) => (event: Event) => void} */
    const on = (act) => (event) => {
      event.preventDefault();
      act().catch((error) => this.tell(String(error.message)));
    };
    // Pressing Enter in the name field creates the child.
    this.form.addEventListener('submit', on(() => this.createChild()));
    this.set.addEventListener('click', on(() => this.setData()));
    this.remove.addEventListener('click', on(() => this.deleteNode()));
    tree.onShown = () => this.follow();
  }

  /** Resets the form after a node is loaded or reloaded. */
  follow() {
    const { data, stat } = this.tree.shown ?? {};
    // Disable saving for truncated or binary data, because writing it back would corrupt it.
    const isWhole = !data || (data.text !== undefined && data.length === stat?.length);
    this.data.value = (isWhole && data?.text) || '';
    this.set.disabled = !isWhole;
    this.expect('');
    this.tell('');
  }

  /** @param {string} path */
  expect(path) {
    this.doomed = path;
    say(this.remove, path ? `Confirm: delete ${path}` : 'Delete node');
  }

  /** @param {string} problem */
  tell(problem) {
    say(find('#change p', HTMLElement), problem);
  }

  get version() {
    return this.tree.shown?.stat.version ?? 0;
  }

  async createChild() {
    const path = childOf(this.tree.path, this.child.value);
    if (await this.make(path, { create: { data: this.data.value } })) await this.tree.show('');
  }

  async setData() {
    const { version, data } = this;
    if (await this.make(this.tree.path, { set: { data: data.value, version } })) await this.tree.show('');
  }

  async deleteNode() {
    const { path } = this.tree;
    if (this.doomed !== path) return this.expect(path);
    const above = path.slice(0, path.lastIndexOf('/')) || '/';
    if (await this.make(path, { delete: { version: this.version } })) location.hash = linkTo(above);
  }

  /**
   * Sends a change to the server and displays any error. Returns whether the change succeeded.
   * @param {string} path
   * @param {What} what
   */
  async make(path, what) {
    /** @type {{ problem: string | null }} */
    const { problem } = await ask('change', { path, user: this.tree.field('user').value, what });
    this.tell(problem ?? '');
    return problem === null;
  }
}

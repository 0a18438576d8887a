// Changes of the tree, where the server allows them. They go to the version that is shown, and to no later one.

/** @typedef {{ create: { data: string } } | { set: { data: string, version: number } } | { delete: { version: number } }} What */

class Changes {
  form = find('#change', HTMLFormElement);
  data = find('#change textarea', HTMLTextAreaElement);
  child = find('#change [name=name]', HTMLInputElement);
  set = find('#change [name=set]', HTMLButtonElement);
  remove = find('#change [name=delete]', HTMLButtonElement);
  /** The node that the next press deletes. */
  doomed = '';

  /** @param {Tree} tree */
  constructor(tree) {
    this.tree = tree;
    /** @type {(act: () => Promise<void>) => (event: Event) => void} */
    const on = (act) => (event) => {
      event.preventDefault();
      act().catch((error) => this.tell(String(error.message)));
    };
    // Enter in the field for a name creates that child.
    this.form.addEventListener('submit', on(() => this.createChild()));
    this.set.addEventListener('click', on(() => this.setData()));
    this.remove.addEventListener('click', on(() => this.deleteNode()));
    tree.onShown = () => this.follow();
  }

  /** Another node is shown, or the same one anew. */
  follow() {
    const { data, stat } = this.tree.shown ?? {};
    // What is not shown whole would be cut, and what is no text would become another.
    const isWhole = !data || (data.text !== undefined && data.length === stat?.length);
    this.data.value = (isWhole && data?.text) || '';
    this.set.disabled = !isWhole;
    this.expect('');
    this.tell('');
  }

  /** @param {string} path */
  expect(path) {
    this.doomed = path;
    say(this.remove, path ? `Yes, delete ${path}` : 'Delete the node');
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
   * Whether it was done.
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

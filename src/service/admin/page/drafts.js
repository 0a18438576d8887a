// The user's input for each node. It is kept only in the page's memory, because the node may be protected.
//
// Invariant: input is dropped only when it has been written, when its node is deleted from this page, or when the user discards it.

/** @param {Shown | null} shown */
const lineBreakOf = (shown) => (shown?.data?.text?.includes('\r\n') ? '\r\n' : '\n');

/**
 * Returns a node's data as a text area holds it, with LF for every line break. Returns null if saving that would store other bytes.
 * @param {Shown} shown
 */
function editableText(shown) {
  const { data, stat } = shown;
  if (!data) return '';
  if (data.text === undefined || data.length !== stat.length) return null;
  const text = data.text.replace(/\r\n?/g, '\n');
  return text.replaceAll('\n', lineBreakOf(shown)) === data.text ? text : null;
}

/** The input for one node. */
class Draft {
  /** @type {Shown | null} The state of the node in which the edit began. */
  original = null;
  /** The text of the editor. */
  text = '';
  /** The text that the editor had when it was last filled or saved. */
  savedText = '';
  childName = '';
  childData = '';

  get isEdited() {
    return this.text !== this.savedText;
  }

  get hasInput() {
    return this.isEdited || this.childName !== '' || this.childData !== '';
  }

  get isEditable() {
    return this.original !== null && editableText(this.original) !== null;
  }

  /** The data to save, with the line breaks of the original. */
  get data() {
    return this.text.replaceAll('\n', lineBreakOf(this.original));
  }

  /**
   * Takes over a node's data, unless that would lose an edit.
   * @param {Shown} shown
   */
  follow(shown) {
    if (!this.isEdited || this.text === editableText(shown)) this.resetTo(shown);
  }

  /** @param {Shown} shown */
  resetTo(shown) {
    this.original = shown;
    this.savedText = editableText(shown) ?? '';
    this.text = this.savedText;
  }

  /**
   * Returns whether the node's data was written, or the node was replaced, after the edit began.
   * @param {Shown} shown
   */
  conflictsWith(shown) {
    return this.isEdited && this.original?.stat.mzxid !== shown.stat.mzxid;
  }
}

/** The drafts of all nodes, and the fields that hold the current one. */
class Drafts {
  text = find('#change [name=data]', HTMLTextAreaElement);
  childName = find('#change [name=name]', HTMLInputElement);
  childData = find('#change [name=childData]', HTMLTextAreaElement);
  current = new Draft();
  /** The drafts by path: the current one, and those that have input. */
  byPath = new Map([['/', this.current]]);

  /** The paths with input that has not been written. */
  get unsavedPaths() {
    return [...this.byPath].filter(([, draft]) => draft.hasInput).map(([path]) => path);
  }

  /** Copies the fields into the current draft, and returns it. */
  read() {
    this.current.text = this.text.value;
    this.current.childName = this.childName.value;
    this.current.childData = this.childData.value;
    return this.current;
  }

  /**
   * Changes drafts, and then copies the current one into the fields.
   * @param {() => void} change
   */
  update(change) {
    this.read();
    change();
    const { text, childName, childData, isEditable } = this.current;
    // Unchanged text is not assigned, which could move the caret or clear the undo history.
    if (this.text.value !== text) this.text.value = text;
    this.childName.value = childName;
    this.childData.value = childData;
    this.text.disabled = !isEditable;
    this.text.placeholder = isEditable ? '' : 'This data cannot be edited here: it is binary or too long, or its line breaks are not all LF or all CRLF.';
  }

  /**
   * Makes a node's draft the current one.
   * @param {string} path
   * @param {Shown | null} shown the node, unless it is loading or cannot be read
   */
  open(path, shown) {
    this.update(() => {
      this.current = this.byPath.get(path) ?? new Draft();
      this.byPath = new Map([...this.byPath].filter(([, draft]) => draft.hasInput));
      this.byPath.set(path, this.current);
      if (shown) this.current.follow(shown);
    });
  }
}

// Adds colours and the mark of an error to a text area. The text area stays the real control, so
// typing, undo, input methods and screen readers work as everywhere; a copy below it has the colours.
//
// Editor libraries need a bundler and inject styles, which `go install` and the console's content
// security policy rule out.
import { tokenize } from "./sql-tokens.js";

/** @typedef {import("./sql-tokens.js").Token} Token */
/** @typedef {{start: number, end: number}} Span */

/** Longer text is shown without colours, to keep typing fast. The server rejects it anyway. */
const maxColoured = 20_000;

export class Editor {
  #copy = document.createElement("pre");
  #keywords;
  /** @type {Span | undefined} */
  #fault;

  /** @param {HTMLTextAreaElement} area @param {import("./sql-tokens.js").Vocabulary} vocabulary */
  constructor(area, vocabulary) {
    this.area = area;
    this.#keywords = new Set(vocabulary.keywords);
    this.#copy.className = "highlight";
    this.#copy.setAttribute("aria-hidden", "true");
    area.before(this.#copy);
    area.addEventListener("input", () => this.markFault(undefined));
    area.addEventListener("scroll", () => this.#follow());
    addEventListener("pageshow", () => this.#paint()); // going back restores the text without an input event
    this.#paint();
  }

  get text() {
    return this.area.value;
  }

  /** Marks the place of an error, or removes the mark. @param {Span | undefined} fault */
  markFault(fault) {
    // An error at the end of the text has no width, so it marks the token before it.
    this.#fault = fault && { start: Math.min(fault.start, fault.end - 1), end: fault.end };
    this.#paint();
    if (fault) this.area.setSelectionRange(fault.start, fault.start);
  }

  /**
   * Replaces a part of the text as if the user had typed it.
   * @param {number} start @param {number} end @param {string} text
   */
  replace(start, end, text) {
    this.area.focus();
    this.area.setSelectionRange(start, end);
    // Only this deprecated command keeps the change in the browser's undo history.
    if (document.execCommand("insertText", false, text)) return;
    this.area.setRangeText(text, start, end, "end");
    this.area.dispatchEvent(new Event("input", { bubbles: true }));
  }

  /** Inserts a name at the caret, apart from the word before it. @param {string} word */
  insertWord(word) {
    const { selectionStart, selectionEnd } = this.area;
    const separated = /(^|[\s(.])$/.test(this.text.slice(0, selectionStart));
    this.replace(selectionStart, selectionEnd, separated ? word : ` ${word}`);
  }

  /** Returns the point below the token at an offset, relative to the editor. @param {number} offset */
  pointBelow(offset) {
    const frame = this.#copy.getBoundingClientRect();
    let end = 0;
    for (const span of this.#copy.children) {
      end += span.textContent?.length ?? 0;
      if (end <= offset) continue;
      const box = span.getClientRects()[0] ?? frame;
      return { x: box.left - frame.left, y: box.bottom - frame.top };
    }
    return { x: 0, y: frame.height };
  }

  #follow() {
    this.#copy.scrollTop = this.area.scrollTop;
  }

  #paint() {
    if (this.text.length > maxColoured) {
      this.#copy.replaceChildren();
      return;
    }
    const tokens = tokenize(this.text);
    const fault = this.#fault;
    const spans = tokens.map((token, i) => {
      const span = document.createElement("span");
      span.textContent = token.text;
      span.className = `sql-${this.#role(token, tokens[i - 1], tokens[i + 1])}`;
      if (fault && token.end > fault.start && token.start < fault.end) span.classList.add("sql-fault");
      return span;
    });
    // A pre element ignores a final line break, which a text area shows as an empty line.
    const last = document.createElement("span");
    last.textContent = " ";
    this.#copy.replaceChildren(...spans, last);
    this.#follow();
  }

  /** @param {Token} token @param {Token | undefined} previous @param {Token | undefined} next */
  #role(token, previous, next) {
    if (token.kind !== "word" || previous?.text === ".") return token.kind;
    if (this.#keywords.has(token.text.toUpperCase())) return "keyword";
    return next?.text === "(" ? "function" : "word";
  }
}

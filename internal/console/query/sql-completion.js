// Suggests tables, columns, functions and keywords at the caret. Tab accepts a suggestion. Enter does
// so only after an arrow key has chosen one, so that it still ends a line after a new name.
import { closest } from "./console.js";
import { isName, nameOf, tokenize } from "./sql-tokens.js";

/** @typedef {import("./sql-tokens.js").Token} Token */
/** @typedef {import("./sql-tables.js").Suggestion} Suggestion */
/** @typedef {import("./sql-tables.js").Relation} Relation */
/**
 * The text that a suggestion replaces, and the tokens before it.
 * @typedef {{start: number, end: number, prefix: string, before: Token[]}} Place
 */

const maxSuggestions = 10;
/** Limits how many topics the server samples for one query. */
const maxDescribed = 8;
const wordsBeforeTable = ["from", "join", "into", "describe", "table", "view"];
const windowFunctions = ["tumble", "hop", "session"];

/** @param {Token} token */
const isCode = (token) => token.kind !== "space" && token.kind !== "comment";

/**
 * Returns the place of the caret, unless no name can be there.
 * @param {Token[]} tokens @param {number} caret @returns {Place | undefined}
 */
function placeOf(tokens, caret) {
  const current = tokens.find((token) => token.start < caret && caret <= token.end);
  if (current && ["string", "comment", "number"].includes(current.kind)) return undefined;
  const place = { start: caret, end: caret, prefix: "" };
  if (current && isName(current)) {
    place.start = current.start;
    place.prefix = nameOf({ ...current, text: current.text.slice(0, caret - current.start) });
    // A quote that is not closed yet extends over the rest of the query, which must stay.
    if (current.kind === "word" || /^"[^"\s]*"$/.test(current.text)) place.end = current.end;
  }
  return { ...place, before: tokens.filter((token) => token.end <= place.start && isCode(token)) };
}

/** Reports whether a table's name follows these tokens. @param {Token[]} before */
function expectsTable(before) {
  const [second, last] = [before.at(-2), before.at(-1)].map((token) => token?.text.toLowerCase() ?? "");
  return wordsBeforeTable.includes(last) || (last === "(" && windowFunctions.includes(second));
}

/**
 * Returns the tables that a query names, each with its name and its alias.
 * @param {Token[]} tokens @param {Relation[]} relations @returns {{table: Relation, names: string[]}[]}
 */
function tablesIn(tokens, relations) {
  const code = tokens.filter(isCode);
  const found = [];
  let afterFrom = false;
  for (const [i, token] of code.entries()) {
    const word = token.text.toLowerCase();
    if (word === "from" || word === "select") afterFrom = word === "from";
    const previous = code.slice(Math.max(0, i - 2), i);
    if (!isName(token) || !(expectsTable(previous) || (afterFrom && previous.at(-1)?.text === ","))) continue;
    const exact = relations.find((r) => r.sql === token.text);
    const table = exact ?? relations.find((r) => r.name.toLowerCase() === nameOf(token));
    if (!table) continue;
    const alias = code[i + 1]?.text.toLowerCase() === "as" ? code[i + 2] : code[i + 1];
    found.push({ table, names: alias ? [nameOf(token), nameOf(alias)] : [nameOf(token)] });
  }
  return found.slice(0, maxDescribed);
}

/** @param {string[]} names @param {string} note @returns {Suggestion[]} */
const plain = (names, note) => names.map((name) => ({ name, sql: name, note }));

export class Completion {
  #list = document.createElement("ul");
  /** @type {Suggestion[]} */
  #shown = [];
  #replaced = { start: 0, end: 0 };
  #selected = 0;
  #chosenWithArrows = false;
  /** Increases when the list closes, so that columns that arrive later do not open it again. */
  #generation = 0;

  /**
   * @param {import("./sql-editor.js").Editor} editor
   * @param {import("./sql-tokens.js").Vocabulary} vocabulary
   * @param {import("./sql-tables.js").Tables} tables
   */
  constructor(editor, vocabulary, tables) {
    this.editor = editor;
    this.vocabulary = vocabulary;
    this.tables = tables;
  }

  /** Adds the list to the editor, and starts to handle its events. */
  listen() {
    const { area } = this.editor;
    const list = this.#list;
    list.id = "sql-suggestions";
    list.className = "suggestions";
    list.hidden = true;
    list.setAttribute("role", "listbox");
    list.setAttribute("aria-label", "Suggestions");
    area.after(list);
    area.setAttribute("aria-autocomplete", "list");
    area.setAttribute("aria-controls", list.id);

    area.addEventListener("input", (event) => {
      const typed = event instanceof InputEvent && event.inputType === "insertText" && event.data?.length === 1;
      const corrected = event instanceof InputEvent && event.inputType === "deleteContentBackward" && !list.hidden;
      if (typed || corrected) void this.#suggest(false);
      else this.#close();
    });
    area.addEventListener("keydown", (event) => {
      if (!event.isComposing && this.#handleKey(event)) event.preventDefault();
    });
    for (const name of ["blur", "click"]) area.addEventListener(name, () => this.#close());
    list.addEventListener("mousedown", (event) => {
      event.preventDefault(); // the text area keeps the focus
      const item = closest(event, "li");
      if (item) this.#accept([...list.children].indexOf(item));
    });
  }

  /** @param {KeyboardEvent} event @returns {boolean} whether the key was meant for the list */
  #handleKey(event) {
    if (event.ctrlKey && event.key === " ") {
      void this.#suggest(true);
      return true;
    }
    const open = !this.#list.hidden;
    const unmodified = !event.ctrlKey && !event.metaKey && !event.altKey && !event.shiftKey;
    if (open && unmodified && (event.key === "ArrowDown" || event.key === "ArrowUp")) {
      const step = event.key === "ArrowDown" ? 1 : this.#shown.length - 1;
      this.#select((this.#selected + step) % this.#shown.length);
      this.#chosenWithArrows = true;
      return true;
    }
    if (open && unmodified && (event.key === "Tab" || (event.key === "Enter" && this.#chosenWithArrows))) {
      this.#accept(this.#selected);
      return true;
    }
    if (/^(Escape|Enter|Arrow.*|Home|End|Page.*)$/.test(event.key)) this.#close();
    return false;
  }

  /** @param {boolean} requested whether the user has asked for the list, which then needs no first letter */
  async #suggest(requested) {
    this.#close();
    const generation = this.#generation;
    const tokens = tokenize(this.editor.text);
    const place = placeOf(tokens, this.editor.area.selectionStart);
    if (!place) return;
    const expectsName = expectsTable(place.before) || place.before.at(-1)?.text === ".";
    if (!requested && !expectsName && place.prefix === "") return;

    const candidates = await this.#candidates(tokens, place);
    if (generation !== this.#generation) return;
    const matches = new Map();
    for (const candidate of candidates) {
      const matching = candidate.name.toLowerCase().startsWith(place.prefix);
      if (matching && !matches.has(candidate.sql)) matches.set(candidate.sql, candidate);
    }
    // A word that is complete needs no list, and Tab must not turn it into a longer one.
    const typed = this.editor.text.slice(place.start, place.end);
    if (!requested && (matches.has(typed) || matches.has(typed.toUpperCase()))) return;
    this.#open([...matches.values()].slice(0, maxSuggestions), place);
  }

  /** Returns what may be at a place, the most likely first. @param {Token[]} tokens @param {Place} place */
  async #candidates(tokens, place) {
    const { relations } = this.tables;
    if (expectsTable(place.before)) {
      const tables = relations.map(({ name, sql, kind }) => ({ name, sql, note: kind }));
      return [...tables, ...plain(windowFunctions.map((name) => name.toUpperCase()), "window")];
    }

    const qualifier = place.before.at(-1)?.text === "." ? place.before.at(-2) : undefined;
    const named = tablesIn(tokens, relations).filter(({ names }) => !qualifier || names.includes(nameOf(qualifier)));
    const columns = [];
    for (const { table } of named) {
      columns.push(...(await this.tables.columns(table))); // in turn, because the server limits concurrent samples
    }
    if (named.length > 0) columns.push(...plain(this.vocabulary.pseudoColumns, "column"));
    if (qualifier) return columns;
    return [...columns, ...plain(this.vocabulary.keywords, "keyword"), ...plain(this.vocabulary.functions, "function")];
  }

  /** @param {Suggestion[]} suggestions @param {Place} place */
  #open(suggestions, place) {
    if (suggestions.length === 0) return;
    this.#shown = suggestions;
    this.#replaced = place;
    const items = suggestions.map(({ name, note }, i) => {
      const item = document.createElement("li");
      item.id = `sql-suggestion-${i}`;
      item.setAttribute("role", "option");
      item.appendChild(document.createElement("code")).textContent = name;
      item.appendChild(document.createElement("small")).textContent = note;
      return item;
    });
    const list = this.#list;
    list.replaceChildren(...items);
    list.hidden = false;
    const { x, y } = this.editor.pointBelow(place.start);
    list.style.left = `min(${x}px, 100% - ${list.offsetWidth}px)`;
    list.style.top = `${y + 4}px`;
    this.#select(0);
  }

  /** @param {number} index */
  #select(index) {
    this.#selected = index;
    for (const [i, item] of [...this.#list.children].entries()) item.setAttribute("aria-selected", String(i === index));
    this.editor.area.setAttribute("aria-activedescendant", this.#list.children[index].id);
  }

  /** @param {number} index */
  #accept(index) {
    this.editor.replace(this.#replaced.start, this.#replaced.end, this.#shown[index].sql);
    this.#close();
  }

  #close() {
    this.#generation++;
    this.#chosenWithArrows = false;
    this.#list.hidden = true;
    this.editor.area.removeAttribute("aria-activedescendant");
  }
}

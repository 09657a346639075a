// The queries that a user has run. They stay in the browser, under the user's name, because the console
// stores nothing.
import { all } from "./console.js";

/** @typedef {{text: string, at: number}} Entry */

const maxEntries = 50;
/** The server rejects a longer query, and it could fill the browser's storage. */
const maxLength = 16 << 10;

export class QueryHistory {
  #card;
  #key;
  #choose;

  /** @param {HTMLElement} card @param {(text: string) => void} choose is called with the query that the user clicks */
  constructor(card, choose) {
    this.#card = card;
    this.#key = `ottla-sql-history:${card.dataset.user}`;
    this.#choose = choose;
    all("[data-clear]", card)[0].addEventListener("click", () => {
      localStorage.removeItem(this.#key);
      this.#show([]);
    });
    this.#show(this.#read());
  }

  /** Puts a query first. @param {string} query */
  add(query) {
    const text = query.trim();
    if (text === "" || text.length > maxLength) return;
    const others = this.#read().filter((entry) => entry.text !== text); // another tab may have added some
    const entries = [{ text, at: Date.now() }, ...others].slice(0, maxEntries);
    try {
      localStorage.setItem(this.#key, JSON.stringify(entries));
    } catch {
      // The storage is full. The query must still run.
    }
    this.#show(entries);
  }

  /** @returns {Entry[]} */
  #read() {
    try {
      /** @type {Entry[]} */
      const stored = JSON.parse(localStorage.getItem(this.#key) ?? "[]");
      return stored.filter((entry) => typeof entry.text === "string");
    } catch {
      return []; // not a history; the next query replaces it
    }
  }

  /** @param {Entry[]} entries */
  #show(entries) {
    const buttons = entries.map(({ text, at }) => {
      const button = document.createElement("button");
      button.type = "button";
      button.title = text;
      button.appendChild(document.createElement("code")).textContent = text;
      button.appendChild(document.createElement("small")).textContent = ago(at);
      button.addEventListener("click", () => this.#choose(text));
      return button;
    });
    all(".history", this.#card)[0].replaceChildren(...buttons);
    this.#card.hidden = entries.length === 0;
  }
}

/** Formats the age of an entry as the server formats ages, which needs no zone. @param {number} at */
function ago(at) {
  const minutes = (Date.now() - at) / 60_000;
  if (minutes >= 24 * 60) return `${Math.floor(minutes / (24 * 60))} d ago`;
  if (minutes >= 60) return `${Math.floor(minutes / 60)} h ago`;
  return minutes >= 1 ? `${Math.floor(minutes)} min ago` : "just now";
}

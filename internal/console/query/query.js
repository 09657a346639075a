// The SQL page: connects the editor, the list of tables, the history and the output.
import { all, closest } from "./console.js";
import { Completion } from "./sql-completion.js";
import { Editor } from "./sql-editor.js";
import { QueryHistory } from "./sql-history.js";
import { Tables } from "./sql-tables.js";

const maxAddress = 8000;

/** Keeps the query and the view in the page's address, so that it can be reloaded and shared. */
function remember() {
  const url = new URL(location.href);
  for (const name of ["q", "live", "view"]) url.searchParams.delete(name);
  for (const e of all("#sql-editor textarea, #sql-editor :checked, #sql-output [value=chart]:checked")) {
    const { name, value } = /** @type {HTMLInputElement} */ (e);
    url.searchParams.set(name, value);
  }
  history.replaceState(null, "", url.href.length <= maxAddress ? url : location.pathname);
}

/** @param {HTMLElement} form @param {HTMLElement} output @param {HTMLElement} historyCard */
function start(form, output, historyCard) {
  const vocabulary = JSON.parse(form.dataset.vocabulary ?? "");
  const editor = new Editor(/** @type {HTMLTextAreaElement} */ (form.querySelector("textarea")), vocabulary);
  const queries = new QueryHistory(historyCard, (text) => editor.replace(0, editor.text.length, text));
  new Completion(editor, vocabulary, new Tables()).listen();

  let submitted = "";
  form.addEventListener("submit", () => {
    submitted = editor.text;
    queries.add(submitted);
    remember();
  });
  output.addEventListener("change", remember);

  const showFault = () => {
    // The position of an error means nothing once the text has been edited.
    const fault = editor.text === submitted ? all("[data-fault-start]", output)[0] : undefined;
    editor.markFault(fault && { start: Number(fault.dataset.faultStart), end: Number(fault.dataset.faultEnd) });
  };
  output.addEventListener("ottla:update", (event) => {
    if (closest(event, "#sql-notes")) queueMicrotask(showFault); // the event precedes the update
  });

  document.addEventListener("click", (event) => {
    const name = closest(event, "[data-insert]")?.dataset.insert;
    if (name) editor.insertWord(name);
  });
}

// The pages of persistent queries load this script too, and have no editor.
const form = document.getElementById("sql-editor");
const output = document.getElementById("sql-output");
const historyCard = document.getElementById("sql-history");
if (form && output && historyCard) start(form, output, historyCard);

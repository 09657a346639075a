// Keeps the query and the view in the page's address, so that it can be reloaded and shared.
import { all } from "./console.js";

const maxAddress = 8000;

function remember() {
  const url = new URL(location.href);
  for (const name of ["q", "live", "view"]) url.searchParams.delete(name);
  for (const e of all("#sql-editor textarea, #sql-editor :checked, #sql-output [value=chart]:checked")) {
    const { name, value } = /** @type {HTMLInputElement} */ (e);
    url.searchParams.set(name, value);
  }
  history.replaceState(null, "", url.href.length <= maxAddress ? url : location.pathname);
}

document.getElementById("sql-editor")?.addEventListener("submit", remember);
document.getElementById("sql-output")?.addEventListener("change", remember);

// The message browser: its side panel, the arrow keys, and pausing the live tail.
import { all, apply, closest, load } from "./console.js";

/** @typedef {import("./console.js").Update} Update */

const panel = document.getElementById("record");
const rows = document.getElementById("records");
const scroller = rows?.closest(".scroll");
const pause = document.getElementById("pause");
const maxHeld = 500;

/** Opens a record, given as partition/offset, or closes the panel. @param {string} record */
function show(record) {
  if (!panel) return;
  for (const row of all("#records tr")) row.classList.toggle("selected", row.dataset.record === record);
  panel.hidden = record === "";
  history.replaceState(null, "", record ? `#${record}` : location.pathname + location.search);
  if (!record) return;
  const query = new URLSearchParams(location.search);
  query.set("view", new URL(all(".segments [aria-current]")[0]?.getAttribute("href") ?? "?", location.href).searchParams.get("view") ?? "");
  void load(panel, `${panel.dataset.base}/${record}/panel?${query}`);
}

document.addEventListener("click", (event) => {
  const row = closest(event, "#records tr");
  if (closest(event, "#record .close")) show("");
  if (!row || event.ctrlKey || event.metaKey || getSelection()?.type === "Range") return;
  event.preventDefault();
  show(row.dataset.record ?? "");
});

document.addEventListener("keydown", (event) => {
  if (!panel || panel.hidden || closest(event, "input, select, dialog")) return;
  const current = rows?.querySelector(".selected");
  const next = { ArrowDown: current?.nextElementSibling, ArrowUp: current?.previousElementSibling }[event.key];
  if (event.key === "Escape") show("");
  if (!(next instanceof HTMLElement)) return;
  event.preventDefault();
  show(next.dataset.record ?? "");
  next.scrollIntoView({ block: "nearest" });
});

document.addEventListener("change", (event) => closest(event, ".browser select")?.closest("form")?.requestSubmit());
document.addEventListener("formdata", (event) => {
  const fields = /** @type {FormDataEvent} */ (event).formData;
  if (closest(event, ".browser")) for (const [name, value] of [...fields]) if (value === "") fields.delete(name);
});

/** The updates that arrived while the live tail was paused. @type {Update[]} */
const held = [];
let dropped = 0;
let paused = false;

const count = (/** @type {Update[]} */ updates) => updates.reduce((n, u) => n + u.html.split("<tr ").length - 1, 0);

/** The tail also pauses while the user has scrolled down, or is reading a record. */
const holding = () => paused || !panel?.hidden || (scroller?.scrollTop ?? 0) > 0 || (rows?.getBoundingClientRect().top ?? 0) < 0;

function settle() {
  if (!rows || !pause) return;
  if (!holding()) for (const u of held.splice(0)) apply(rows, u);
  const notes = [holding() && `Paused, ${count(held)} waiting`, dropped > 0 && `${dropped} dropped while paused`];
  document.getElementById("held")?.replaceChildren(notes.filter(Boolean).join("; "));
  pause.textContent = holding() ? "Resume" : "Pause";
}

if (pause) {
  rows?.addEventListener("ottla:update", (event) => {
    if (!holding() && held.length === 0) return;
    event.preventDefault();
    held.push(/** @type {CustomEvent<Update>} */ (event).detail);
    while (count(held) > maxHeld) dropped += count(held.splice(0, 1));
    settle();
  });
  pause.addEventListener("click", () => {
    paused = !holding();
    if (!paused) {
      show("");
      scroller?.scrollTo(0, 0);
      scrollTo(0, 0);
    }
    settle();
  });
  setInterval(settle, 250);
}

if (/^#\d+\/\d+$/.test(location.hash)) show(location.hash.slice(1));

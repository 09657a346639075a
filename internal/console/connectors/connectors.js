// Folds the groups of a connector's form, which can have more than a hundred properties. A group is
// open if it has a value or an error, or if it is the first and is short.
import { all } from "./console.js";

for (const [index, heading] of all(".fields > h2.field").entries()) {
  const fields = [];
  for (let e = heading.nextElementSibling; e && !e.matches("h2"); e = e.nextElementSibling) fields.push(e);
  const group = Object.assign(document.createElement("details"), { className: "fold" });
  const summary = group.appendChild(document.createElement("summary"));
  group.append(...fields);
  const set = all("[name]", group).filter((e) => /** @type {HTMLInputElement} */ (e).value !== "").length;
  const note = fields.length === 1 ? "" : `${set > 0 ? `${set} set of ` : ""}${fields.length} properties`;
  summary.append(heading.textContent ?? "", Object.assign(document.createElement("span"), { textContent: note }));
  group.open = set > 0 || group.querySelector("[aria-invalid]") !== null || (index === 0 && fields.length <= 12);
  heading.replaceWith(group);
}
all("[aria-invalid]")[0]?.focus();

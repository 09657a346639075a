// Splits SQL into tokens, for colours and completion. It accepts unfinished text, and never decides
// whether a query is valid: the server's parser does.

/** @typedef {{keywords: string[], functions: string[], pseudoColumns: string[]}} Vocabulary */
/** @typedef {"comment" | "string" | "quoted" | "number" | "word" | "space" | "symbol"} Kind */
/** @typedef {{kind: Kind, text: string, start: number, end: number}} Token */

/** The first pattern that matches wins. A closing quote is optional. @type {[Kind, RegExp][]} */
const patterns = [
  ["space", /\s+/y],
  ["comment", /--[^\n]*|\/\*[^]*?(?:\*\/|$)/y],
  ["string", /[eE]'(?:[^'\\]|\\[^]|'')*'?|'(?:[^']|'')*'?/y],
  ["quoted", /"(?:[^"]|"")*"?|`[^`]*`?/y],
  ["number", /\d+(?:\.\d*)?(?:[eE][-+]?\d+)?/y],
  ["word", /[\p{L}_][\p{L}\p{M}\p{N}_$]*/uy],
  ["symbol", /[^]/uy],
];

/** Returns tokens that cover all of the text. @param {string} source @returns {Token[]} */
export function tokenize(source) {
  const tokens = [];
  let start = 0;
  while (start < source.length) {
    for (const [kind, pattern] of patterns) {
      pattern.lastIndex = start;
      const text = pattern.exec(source)?.[0];
      if (!text) continue;
      tokens.push({ kind, text, start, end: start + text.length });
      start += text.length;
      break;
    }
  }
  return tokens;
}

/** @param {Token} token */
export const isName = (token) => token.kind === "word" || token.kind === "quoted";

/** Returns the text of a name without its quotes, in lower case. @param {Token} token */
export function nameOf(token) {
  if (token.kind !== "quoted") return token.text.toLowerCase();
  return token.text.slice(1).replace(/["`]$/, "").replaceAll('""', '"').toLowerCase();
}

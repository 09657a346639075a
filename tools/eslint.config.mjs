// ESLint's rules for the web console's scripts and their tests. ./test lint runs it.
import { createRequire } from "node:module";

// The packages are installed outside the source tree, where only require finds them (NODE_PATH).
const require = createRequire(import.meta.url);
const { configs } = require("@eslint/js");
const globals = require("globals");

const asMarkup = "Strings must become text, not markup: use textContent or append.";

export default [
  { ignores: ["**/*.min.js"] },
  configs.recommended,
  { rules: { eqeqeq: ["error", "smart"], "no-eval": "error", "no-implied-eval": "error", "no-new-func": "error", "no-var": "error", "prefer-const": "error" } },
  {
    files: ["internal/console/**/*.js"],
    languageOptions: { globals: globals.browser },
    rules: {
      "no-restricted-syntax": [
        "error",
        { selector: "AssignmentExpression[left.property.name=/^(inner|outer)HTML$/]", message: asMarkup },
        { selector: "CallExpression[callee.property.name='insertAdjacentHTML']", message: asMarkup },
      ],
    },
  },
  // The tests run in Node.js, and pass some of their functions to the browser.
  { files: ["compat/console/**/*.mjs"], languageOptions: { globals: { ...globals.node, ...globals.browser } } },
];

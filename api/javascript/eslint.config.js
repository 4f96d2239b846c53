import js from "@eslint/js";
import globals from "globals";

export default [
  js.configs.recommended,
  { rules: { "max-len": ["error", 130] } },
  // The client runs in browsers and in Node.js. It reaches what only one of them has through `globalThis`.
  { files: ["src/**"], languageOptions: { ecmaVersion: 2022, globals: globals["shared-node-browser"] } },
  { ignores: ["src/**"], languageOptions: { globals: globals.nodeBuiltin } },
];

// The lints of the console's scripts. `.ci/setup` installs ESLint outside the repository, so its packages are found from there.

import { createRequire } from "node:module";

const installed = createRequire(`${process.env.FARSHORE_TOOLS}/eslint/`);

export default [
  { ignores: ["assets/vendor"] },
  installed("@eslint/js").configs.recommended,
  { languageOptions: { globals: { ...installed("globals").browser, uPlot: "readonly" } }, rules: { eqeqeq: "error", "prefer-const": "error" } },
];

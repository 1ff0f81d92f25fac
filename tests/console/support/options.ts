// The command line, which `run` describes.

import { parseArgs } from "node:util";

export const { values: options } = parseArgs({
  options: {
    milena: { type: "string" },
    only: { type: "string" },
    assets: { type: "string" },
    screenshots: { type: "string" },
    speed: { type: "boolean" },
  },
});

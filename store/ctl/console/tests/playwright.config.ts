// The browser tests use the machine's Chromium, and the binaries in QUORATE_BIN_DIR. Run them with `scripts/console.sh test`.
import { execFileSync } from "node:child_process";
import { defineConfig } from "@playwright/test";

export default defineConfig({
  timeout: 120_000,
  expect: { timeout: 30_000 },
  workers: 1,
  reporter: "list",
  use: {
    viewport: { width: 1360, height: 820 },
    timezoneId: "UTC",
    screenshot: "only-on-failure",
    launchOptions: { executablePath: execFileSync("which", ["chromium"], { encoding: "utf8" }).trim() },
  },
});

/**
 * Takes the pictures of docs/monitoring.md: Chromium draws rows of the dashboard with Grafana's own components and the data of a Prometheus.
 *
 * Usage: take.js DASHBOARD.json http://HOST:PORT SECONDS DIRECTORY. They show SECONDS that ended a minute ago at most, and are written into DIRECTORY.
 */
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { mkdir, readFile, stat } from 'node:fs/promises';
import { delimiter, join } from 'node:path';
import { promisify } from 'node:util';

import { chromium, type Page, type Route } from 'playwright-core';

import { type Dashboard, type Panel, rows, type Span } from './dashboard';
import { Prometheus } from './prometheus';

/** Each picture, with its rows. */
const PICTURES: Record<string, string[]> = {
  'dashboard-members.png': ['Quorum', 'Member performance'],
  'dashboard-latency.png': ['Latency by stage (p99)'],
};

/** In pixels of the page. A picture has twice as many each way, for sharp text on every screen. */
const WIDTH = 1200;
const SCALE = 2;
/** Values in a line: more than this cannot be distinguished. */
const POINTS = 120;
const MINUTE = 60_000;
/** Longer than any page takes to draw. */
const PATIENCE_MS = 30_000;
const MAX_BYTES = 150_000;
/** So many look the same as all, in half the bytes. */
const COLOURS = 128;

const PAGE = 'http://pictures.invalid/';
/** The directories with what the page asks for. Nothing else is there for it. */
const SERVED: Record<string, string> = {
  'public/build/img/icons/': 'node_modules/@grafana/ui/dist/public/img/icons/',
  'public/fonts/inter/': 'node_modules/inter-ui/web/',
  'built/': 'built/',
};
const DOCUMENT = '<!doctype html><link rel="stylesheet" href="built/page.css"><div id="dashboard"></div><script type="module" src="built/page.js"></script>';

const top = join(__dirname, '..');

async function serve(route: Route): Promise<void> {
  const path = route.request().url().slice(PAGE.length);
  if (path === '') return route.fulfill({ contentType: 'text/html; charset=utf-8', body: DOCUMENT });
  const known = Object.entries(SERVED).find(([start]) => path.startsWith(start));
  return known ? route.fulfill({ path: join(top, known[1], path.slice(known[0].length)) }) : route.abort();
}

async function take(page: Page, panels: Panel[], prometheus: Prometheus, span: Span, file: string): Promise<void> {
  const filled = await Promise.all(panels.map((panel) => prometheus.fill(panel)));
  await page.goto(PAGE);
  await page.evaluate(([filled, span, width]) => window.draw(filled, span, width), [filled, span, WIDTH] as const);
  const charts = panels.filter(({ type }) => type === 'timeseries' || type === 'state-timeline').length;
  await page.waitForFunction((charts) => document.querySelectorAll('.uplot canvas').length === charts, charts);
  await page.locator('#dashboard > div').screenshot({ path: file });
  await promisify(execFile)('pngquant', ['--force', '--ext=.png', '--speed=1', '--nofs', String(COLOURS), file]);
}

function onPath(program: string): string {
  const found = (process.env.PATH ?? '').split(delimiter).map((dir) => join(dir, program)).find(existsSync);
  if (found === undefined) throw new Error(`${program} is missing: run \`make pictures\`, which installs it`);
  return found;
}

async function main([dashboardFile, url, seconds, dir]: string[]): Promise<void> {
  const dashboard = JSON.parse(await readFile(dashboardFile, 'utf8')) as Dashboard;
  const step = Math.ceil(Number(seconds) / POINTS) * 1000;
  // In the middle of a minute, so that no time on the axis is cut off at the edge.
  const to = Math.floor(Date.now() / MINUTE - 0.5) * MINUTE + MINUTE / 2;
  const span = { from: to - Number(seconds) * 1000, to, step };
  const prometheus = new Prometheus(url, span, dashboard);
  await mkdir(dir, { recursive: true });
  const browser = await chromium.launch({ executablePath: onPath('chromium') });
  try {
    const page = await browser.newPage({ viewport: { width: WIDTH, height: 1000 }, deviceScaleFactor: SCALE });
    page.setDefaultTimeout(PATIENCE_MS);
    const errors: Error[] = [];
    page.on('pageerror', (error) => errors.push(error));
    await page.route('**', serve);
    for (const [name, titles] of Object.entries(PICTURES)) {
      const file = join(dir, name);
      await take(page, rows(dashboard, titles), prometheus, span, file);
      if (errors.length > 0) throw errors[0];
      const { size } = await stat(file);
      console.log(`${file}: ${size} bytes`);
      if (size > MAX_BYTES) throw new Error(`${file} is larger than ${MAX_BYTES} bytes`);
    }
  } finally {
    await browser.close();
  }
}

main(process.argv.slice(2)).catch((error: unknown) => {
  console.error(error);
  process.exit(1);
});

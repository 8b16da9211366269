/**
 * Takes the picture of a report of the fault lab, with its headline and its first figure:
 * `node scripts/report-picture.ts REPORT.html PICTURE.png`. Needs `chromium`.
 */
import { pathToFileURL } from 'node:url';

import { startBrowser } from '../bench/browser.ts';

/** The width of a README on GitHub. */
const WIDTH = 880;

const [report, picture] = process.argv.slice(2);
if (report === undefined || picture === undefined) throw new Error('usage: report-picture.ts REPORT.html PICTURE.png');
const browser = await startBrowser();
try {
  const page = await browser.newPage({ viewport: { width: WIDTH, height: 1000 }, deviceScaleFactor: 2 });
  await page.goto(pathToFileURL(report).href);
  await page.addStyleTag({ content: 'body { margin: 0; padding: 0; } header { padding: 12px 14px; }' });
  await page.locator('header').screenshot({ path: picture });
} finally {
  await browser.close();
}

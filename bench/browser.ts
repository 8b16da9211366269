/** Chromium for tests of pages: the one on PATH, or that of CHROMIUM. */
import { accessSync, constants } from 'node:fs';
import path from 'node:path';

import { chromium } from 'playwright-core';
import type { Browser } from 'playwright-core';

/** Chromium connects to its maker's hosts otherwise. */
const QUIET = ['--disable-quic', '--disable-background-networking', '--disable-component-update', '--disable-sync'];

export const NO_CHROMIUM = 'there is no chromium on PATH (Debian: apt-get install chromium)';

export function findChromium(): string | null {
  const folders = (process.env['PATH'] ?? '').split(path.delimiter);
  const files = [process.env['CHROMIUM'], ...folders.map((folder) => path.join(folder, 'chromium'))];
  return files.find((file) => file !== undefined && isExecutable(file)) ?? null;
}

function isExecutable(file: string): boolean {
  try {
    accessSync(file, constants.X_OK);
    return true;
  } catch {
    return false;
  }
}

/** Starts Chromium. Throws if it is not installed. */
export async function startBrowser(): Promise<Browser> {
  const executablePath = findChromium();
  if (executablePath === null) throw new Error(NO_CHROMIUM);
  return await chromium.launch({ executablePath, args: QUIET });
}

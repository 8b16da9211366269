/** Opens the web console in Chromium, and collects what is wrong with it. */
import axe from 'axe-core';
import type { Browser, Page } from 'playwright-core';
import { afterAll, beforeAll, beforeEach, onTestFinished } from 'vitest';

import { findChromium, NO_CHROMIUM, startBrowser } from '../../bench/browser.ts';
import type { NodeAccess } from '../../src/api/access.ts';
import type { Finding } from '../../src/api/findings.ts';
import type { ServeOptions } from '../../src/http/options.ts';
import { FakeNode } from '../support/http/fake-node.ts';
import { serve } from '../support/http/wire.ts';
import type { Served } from '../support/http/wire.ts';
import { eachTestNeeds } from '../support/needs.ts';

/** Starts a server with a fake node without an access policy. */
export function serveMember(
  node = new FakeNode(),
  options: ServeOptions = {},
  findings: readonly Finding[] = [],
): Promise<Served> {
  const access: Partial<NodeAccess> = {
    revision: 0,
    policy: () => null,
    refresh: () => Promise.resolve(),
    check: () => undefined,
    permits: () => true,
    hasExpired: () => false,
    hadExpired: () => false,
  };
  return serve(options, Object.assign(node, { access, findings: () => Promise.resolve(findings) }));
}

export interface Opened {
  readonly page: Page;
  /** Errors of scripts, in the browser's console, and of the content security policy. */
  readonly errors: string[];
}

export type Open = (url: string) => Promise<Opened>;

export const CHROMIUM = { name: 'chromium', obstacle: findChromium() === null ? NO_CHROMIUM : null };

/** Starts Chromium for the tests of a file. Without Chromium, all of them are skipped. */
export function useBrowser(): { readonly open: Open } {
  let browser: Browser | null = null;
  beforeAll(async () => {
    if (CHROMIUM.obstacle === null) browser = await startBrowser();
  });
  afterAll(() => browser?.close());
  beforeEach(eachTestNeeds(CHROMIUM));
  return { open: (url) => openPage(browser!, url) };
}

async function openPage(browser: Browser, url: string): Promise<Opened> {
  const context = await browser.newContext({ viewport: { width: 1440, height: 1000 } });
  const page = await context.newPage();
  const errors: string[] = [];
  onTestFinished(async ({ task }) => {
    if (task.result?.state === 'fail') console.log(errors, await page.locator('body').innerText());
    await context.close();
  });
  page.on('pageerror', ({ message }) => errors.push(message));
  page.on('console', (message) => {
    if (message.type() === 'error' || message.type() === 'warning') errors.push(message.text());
  });
  await page.goto(url);
  return { page, errors };
}

/** Returns the accessibility rules that the page breaks. */
export async function violations(page: Page): Promise<string[]> {
  // The policy of the page forbids scripts of others, but not those of the debugger.
  if ((await page.evaluate('typeof axe')) === 'undefined') await page.evaluate(axe.source);
  // A colour that is still changing has less contrast than the colours before and after.
  await page.evaluate(
    'Promise.allSettled(document.getAnimations().filter((each) => each instanceof CSSTransition).map((each) => each.finished))',
  );
  const { violations: found } = await page.evaluate<axe.AxeResults>("axe.run({ resultTypes: ['violations'] })");
  return found.flatMap(({ id, nodes }) => nodes.map(({ html }) => `${id}: ${html.slice(0, 200)}`));
}

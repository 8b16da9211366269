/** `npm run bench -- runs`: latency of a page for one tag, in library, command line and console. */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { Command } from 'commander';
import pg from 'pg';
import type { Page } from 'playwright-core';
import { connect } from '../src/client/index.ts';
import { postgres, service, type Service } from '../src/kit/index.ts';
import { startBrowser } from './browser.ts';
import { bundleCommand, CHECKOUT, commandOf, KvorumCluster } from './kvorum-cluster.ts';
import { describeMachine, machineInfo } from './machine.ts';
import { number } from './number-option.ts';
import { openPostgres } from './peers.ts';
import { ProcessSandbox } from './process-sandbox.ts';
import { align } from './report.ts';
import { seedCluster, seedDatabase, type SeededRun } from './stored-runs.ts';

interface Flags {
  readonly runs: number;
  readonly rows: number;
  readonly samples: number;
}

/** Runs of a seller, and the page of `service.runs`. */
const OF_SELLER = 100;
const PAGE = 50;
/** Rows that are in memory at a time. */
const SEED_BATCH = 50_000;

export function runPagesCommand(): Command {
  return new Command('runs')
    .description('Latency of a page of runs for one tag. Needs PostgreSQL and Chromium.')
    .option('--runs <n>', 'runs in the cluster, of which every tenth is open', number(1000, 500_000), 100_000)
    .option('--rows <n>', 'runs in the database for its second measurement', number(1000, 10_000_000), 1_000_000)
    .option('--samples <n>', 'pages of the library; the other ways read a tenth as many', number(10, 10_000), 300)
    .action(measure);
}

/** Run 0 is the newest. The runs of a seller are spread over all, and each tenth is open. */
function runsBetween(first: number, end: number, sellers: number, tag: string): SeededRun[] {
  return Array.from({ length: end - first }, (_, offset) => {
    const i = first + offset;
    const state = tag === 'seller' && Math.floor(i / sellers) % 10 === 0 ? 'waiting' : 'finished';
    return {
      flow: 'payout',
      id: `payout-${i}`,
      state,
      startedAt: 1_800_000_000_000 - i,
      tags: { [tag]: String(i % sellers) },
    };
  });
}

async function measure({ runs, rows, samples }: Flags): Promise<void> {
  bundleCommand();
  execFileSync(process.execPath, [join(CHECKOUT, 'scripts', 'build-console.ts')]);
  const sandbox = new ProcessSandbox();
  const cluster = await KvorumCluster.create(sandbox, 'kvorum', 'http');
  await cluster.start();
  const urls = cluster.clientAddresses().map((address) => `http://${address}`);
  const client = connect(urls, { timeout: '60s' });
  const pool = new pg.Pool({ connectionString: await openPostgres(sandbox) });
  const db = postgres(pool);
  const [alone, withDatabase] = [service('shop', { cluster: urls }), service('shop', { cluster: urls, db })];
  for (const shop of [alone, withDatabase]) await shop.start({ producer: true });
  const sellers = Math.floor(runs / OF_SELLER);
  const table = [['way', 'among', 'median ms', '10 % to 90 %']];
  /** Each sample asks for another seller, after a warm-up of the same length. */
  const sample = async (
    way: string,
    among: number,
    count: number,
    read: (seller: number) => Promise<unknown>,
  ): Promise<void> => {
    const times: number[] = [];
    for (let i = 0; i < 2 * count; i++) {
      const startedAt = performance.now();
      const own = await read(i % sellers);
      if (i >= count) times.push(typeof own === 'number' ? own : performance.now() - startedAt);
    }
    const at = (share: number): string => times.toSorted((a, b) => a - b)[Math.floor(share * count)]!.toFixed(1);
    table.push([way, String(among), at(0.5), `${at(0.1)} to ${at(0.9)}`]);
    console.error(`${way} among ${among} runs: ${at(0.5)} ms`);
  };
  const pageOf =
    (shop: Service, tag = 'seller') =>
    async (seller: number): Promise<void> => {
      const page = await shop.runs({ tags: { [tag]: seller } });
      if (page.runs.length !== PAGE) throw new Error(`a page has ${page.runs.length} runs`);
    };
  const command = (tag: string): Promise<string> =>
    sandbox.run(process.execPath, [
      commandOf(CHECKOUT),
      'kit',
      'runs',
      'shop',
      '--tag',
      tag,
      '--limit',
      `${PAGE}`,
      '--endpoints',
      urls.join(),
    ]);

  console.error(`writing ${runs} runs`);
  const newest = runsBetween(0, runs, sellers, 'seller');
  await seedCluster(client, 'shop', newest);
  await sample('library', runs, samples, pageOf(alone));
  const few = Math.ceil(samples / 10);
  await sample('command line', runs, few, (seller) => command(`seller=${seller}`));
  await sample('command line, empty page', runs, few, () => command('seller=nobody'));
  const browser = await startBrowser();
  const page = await browser.newPage();
  await page.goto(`${urls[0]}/#/flows/shop?tag=seller%3Dnobody`);
  await page.getByText('No tagged runs').waitFor();
  for (const part of ['requests', 'rows'] as const) {
    await sample(
      `console, ${OF_SELLER} runs: ${part}`,
      runs,
      few,
      async (seller) => (await showTag(page, seller))[part],
    );
  }
  await browser.close();

  await seedDatabase(db, 'shop', newest);
  await pool.query('analyze');
  await sample('library with PostgreSQL', runs, samples, pageOf(withDatabase));
  console.error(`writing ${rows} rows`);
  for (let first = runs; first < rows; first += SEED_BATCH) {
    const older = runsBetween(
      first,
      Math.min(rows, first + SEED_BATCH),
      Math.floor((rows - runs) / OF_SELLER),
      'former',
    );
    await seedDatabase(db, 'shop', older);
  }
  await pool.query('vacuum analyze');
  await sample('library with PostgreSQL', rows, samples, pageOf(withDatabase));
  if (rows >= 2 * runs)
    await sample('the same, runs that only PostgreSQL has', rows, samples, pageOf(withDatabase, 'former'));

  console.log(`${describeMachine(machineInfo())}\n\n${align(table, 1)}`);
  await Promise.all([alone.close(), withDatabase.close(), client.close(), pool.end()]);
  await cluster.killAll();
  await sandbox.killPrograms();
}

/** Returns the time from the first request to the last response, and from the input to the rows. */
function showTag(page: Page, seller: number): Promise<{ readonly requests: number; readonly rows: number }> {
  return page.evaluate(`new Promise((resolve) => {
    performance.clearResourceTimings();
    const startedAt = performance.now();
    new MutationObserver((_, observer) => {
      if (!/seller=${seller}$/.test(document.querySelector('tbody tr:last-child td')?.textContent)) return;
      observer.disconnect();
      const calls = performance.getEntriesByType('resource').filter(({ name }) => /txn|%2F[xf]%2F/.test(name));
      const requests = Math.max(...calls.map((call) => call.responseEnd)) - calls[0].startTime;
      resolve({ requests, rows: performance.now() - startedAt });
    }).observe(document.body, { subtree: true, childList: true });
    location.hash = '#/flows/shop?tag=seller%3D${seller}';
  })`);
}

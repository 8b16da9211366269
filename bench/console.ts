/**
 * Measures the cost of an open tab of the web console for the members. Three nodes are
 * idle, and then take writes at a fixed rate, both without and with a tab on the first node.
 */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { findChromium, NO_CHROMIUM, startBrowser } from './browser.ts';
import type { KvorumCluster } from './kvorum-cluster.ts';
import { cpuSeconds } from './machine.ts';
import type { Figures } from './result.ts';

const BUILD = join(import.meta.dirname, '..', 'scripts', 'build-console.ts');
/** Clients of the writes. Each has one request in flight. */
const CLIENTS = 16;
/** Duration of the writes before the first measurement. */
const WARM_SECONDS = 15;
/** Delay between a change of the load and the measurement of CPU, so that caches are warm. */
const SETTLE_MS = 5000;
/** Members report to each other for 10 s after the last request of a console. */
const QUIET_MS = 12_000;

/** CPU of each node, as a percentage of one core. */
type Cpu = readonly number[];

interface Tab {
  close(): Promise<void>;
}

/** Yields the figures of `rounds` pairs. Odd pairs begin without a tab, the others with one. */
export async function* measureConsole(
  cluster: KvorumCluster,
  { seconds, rate, rounds }: { readonly seconds: number; readonly rate: number; readonly rounds: number },
): AsyncGenerator<Figures> {
  execFileSync(process.execPath, [BUILD]);
  const write = async (duration: number): Promise<Cpu> => {
    let end: () => Cpu = () => [];
    const load = { op: 'put', clients: CLIENTS, seconds: duration, warmupSeconds: 1, stale: false, rate } as const;
    await cluster.load({ ...load, measuring: () => (end = cpuOf(cluster)) });
    return end();
  };
  const measure = async (): Promise<readonly [rest: Cpu, writes: Cpu]> => {
    const end = cpuOf(cluster);
    await sleep(seconds * 1000);
    return [end(), await write(seconds)];
  };
  const measureTab = async (): Promise<readonly [rest: Cpu, writes: Cpu]> => {
    const tab = await openTab(String(cluster.urls()[0]));
    await sleep(SETTLE_MS);
    const measured = await measure();
    await tab.close();
    await sleep(QUIET_MS);
    return measured;
  };
  // The first writes and the first tab compile the code of the nodes.
  await write(WARM_SECONDS);
  await measureTab();
  for (let round = 1; round <= rounds; round++) {
    let alone = round % 2 === 1 ? await measure() : null;
    const shown = await measureTab();
    alone ??= await measure();
    yield { ...costs('rest', alone[0], shown[0]), ...costs('writes', alone[1], shown[1]) };
  }
}

/** Opens the overview in Chromium, or its stream alone if there is no Chromium. */
async function openTab(url: string): Promise<Tab> {
  if (findChromium() === null) console.log(`skipped: ${NO_CHROMIUM}`);
  else {
    const browser = await startBrowser();
    const page = await browser.newPage();
    await page.goto(url);
    await page.getByRole('heading', { name: 'Cluster healthy' }).waitFor();
    return { close: () => browser.close() };
  }
  const ending = new AbortController();
  const response = await fetch(`${url}/v1/feed`, { signal: ending.signal });
  const read = response.body!.pipeTo(new WritableStream()).catch((error: unknown) => {
    if (!ending.signal.aborted) throw error;
  });
  return {
    close: async () => {
      ending.abort();
      await read;
    },
  };
}

/** Begins to measure. The returned function ends this. */
function cpuOf(cluster: KvorumCluster): () => Cpu {
  const used = (): Cpu => cluster.pids().map((pid) => cpuSeconds(pid) ?? Number.NaN);
  const [before, began] = [used(), performance.now()];
  return () => {
    const percent = 100_000 / (performance.now() - began);
    return used().map((seconds, node) => (seconds - before[node]!) * percent);
  };
}

function costs(state: 'rest' | 'writes', [home = 0, ...others]: Cpu, [homeShown = 0, ...othersShown]: Cpu): Figures {
  return {
    [`${state}Alone`]: mean([home, ...others]),
    [`${state}Home`]: homeShown - home,
    [`${state}Others`]: mean(othersShown) - mean(others),
  };
}

function mean(values: Cpu): number {
  return values.reduce((sum, value) => sum + value, 0) / values.length;
}

/** Work of the shop's operators: deployments, and commands of `kvorum kit`. */
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';

import { formatCells } from '../../src/client/cells/cell-tools.ts';
import type { ShopProcess } from './processes.ts';
import type { Shop } from './shop.ts';

const UNTIL_MS = 120_000;
/** Exit code of `kvorum kit replay` if no event of the key is parked. */
const NOT_FOUND = 3;

/** Replaces the instances of a service, one after the other. */
export async function deploy(shop: Shop, service: string, env: Readonly<Record<string, string>>): Promise<void> {
  for (const instance of shop.instancesOf(service)) await instance.deploy(env);
}

export function isRunning({ state }: ShopProcess): boolean {
  return state === 'running';
}

export function namesOf(processes: readonly ShopProcess[]): string {
  return processes.map(({ name }) => name).join(', ');
}

/** Asks all instances, as a load balancer would, and returns why some of them get no requests. */
export async function unreadyInstances(shop: Shop): Promise<readonly string[]> {
  const answers = await Promise.all(
    shop.instances.map(async ({ name, healthUrl }) => {
      const response = await fetch(`${healthUrl}/readyz`);
      return response.ok ? [] : [`${name} is not ready: ${(await response.text()).trimEnd()}`];
    }),
  );
  return answers.flat();
}

export async function until(
  isTrue: () => boolean | Promise<boolean>,
  awaited: string | (() => string),
  everyMs = 20,
): Promise<void> {
  const deadline = performance.now() + UNTIL_MS;
  while (!(await isTrue())) {
    if (performance.now() > deadline) {
      const what = typeof awaited === 'string' ? awaited : awaited();
      throw new Error(`waited ${UNTIL_MS / 1000} s in vain for ${what}`);
    }
    await sleep(everyMs);
  }
}

/** Runs `kvorum kit`, as an operator would. */
export async function kvorum(shop: Shop, ...args: readonly string[]): Promise<string> {
  const nodes = [shop.hasCells ? '--cells' : '--endpoints', formatCells(shop.cellUrls)];
  return await runKvorum('kit', ...args, ...nodes, '--timeout', '30s', '--output', 'json');
}

export async function runKvorum(...args: readonly string[]): Promise<string> {
  const file = join(import.meta.dirname, '../../cmd/kvorum.ts');
  return (await promisify(execFile)(process.execPath, [file, ...args])).stdout;
}

/** Resolves with the exit code of `kvorum`. */
export function exitCodeOf(command: Promise<string>): Promise<unknown> {
  return command.then(
    () => 0,
    (error: { readonly code?: unknown }) => error.code,
  );
}

/** Keys of the events that the inventory could not process. */
export async function parkedKeys(shop: Shop): Promise<string[]> {
  const { parked } = JSON.parse(await kvorum(shop, 'parked', 'inventory')) as { parked: { key: string }[] };
  return parked.map(({ key }) => key);
}

export interface Checkout {
  readonly id: string;
  readonly state: string;
  readonly messages: readonly string[];
  readonly lastStep: string | null;
  readonly reason: string | null;
}

export async function openCheckouts(shop: Shop): Promise<readonly Checkout[]> {
  const text = await kvorum(shop, 'runs', 'orders', '--flow', 'checkout', '--limit', '1000');
  return (JSON.parse(text) as { runs: Checkout[] }).runs;
}

/**
 * Describes the runs that are held or stuck. A step that is still being repeated shows as stuck
 * too, so such runs get `timeoutMs` to continue.
 */
export async function stoppedRuns(shop: Shop, timeoutMs: number): Promise<string[]> {
  const deadline = performance.now() + timeoutMs;
  const stoppedOf = async (service: string): Promise<string[]> => {
    const { runs } = JSON.parse(await kvorum(shop, 'runs', service, '--limit', '1000')) as { runs: Checkout[] };
    return runs
      .filter(({ state }) => state === 'held' || state === 'stuck')
      .map(({ id, state, reason }) => `run ${id} of ${service} is ${state}: ${reason}`);
  };
  for (;;) {
    const stopped = (await Promise.all(['orders', 'payments'].map(stoppedOf))).flat();
    if (stopped.length === 0 || performance.now() > deadline) return stopped;
    await sleep(1000);
  }
}

/** Orders whose checkout waits for the parcel. */
export async function waitingForParcels(shop: Shop): Promise<string[]> {
  return (await openCheckouts(shop)).filter(({ messages }) => messages.includes('packed')).map(({ id }) => id);
}

/** Says for each open order how far its checkout is. */
export async function openOrders(shop: Shop): Promise<string[]> {
  const checkouts = new Map((await openCheckouts(shop)).map((checkout) => [checkout.id, checkout]));
  const open = [...(await shop.orderStates())].filter(([, state]) => state === 'open');
  return open.map(([order]) => {
    const checkout = checkouts.get(order);
    if (checkout === undefined) return `order ${order} is open, and has no checkout`;
    const { state, lastStep, reason } = checkout;
    return `order ${order} is open: ${state} after ${lastStep ?? 'its start'}${reason === null ? '' : `: ${reason}`}`;
  });
}

/** Tries a parked event of the inventory again. A new version may have processed it already. */
export async function replay(shop: Shop, key: string): Promise<void> {
  await kvorum(shop, 'replay', 'inventory', 'orders', key).catch((error: unknown) => {
    if (!(error instanceof Error && 'code' in error && error.code === NOT_FOUND)) throw error;
  });
}

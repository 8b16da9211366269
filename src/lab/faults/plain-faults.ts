/** Faults of one process, be it a node or an instance, and of its links to the nodes. */
import { setTimeout as delay } from 'node:timers/promises';

import { showDuration } from '../../base/duration-text.ts';
import { messageOf } from '../../errors.ts';
import type { LinkState } from '../network/link.ts';
import { probeProxy } from '../network/proxy.ts';
import type { NodeProcess } from '../processes/node-process.ts';
import { Instance } from '../service/instance.ts';
import { Inconclusive, type Fault, type Lab, type LinkShape } from '../types.ts';
import { holdsWithin } from '../until.ts';
import { between, cut, others } from './cut.ts';
import { Repeated } from './repeated.ts';
import type { Scope } from './scope.ts';

export type Target = Instance | NodeProcess;
export type Direction = 'both' | 'in' | 'out';

/** A throttled process runs for the first time, and stands still for the second. */
const TURN_MS = 20;
const THROTTLED_MS = 180;
/** Wait for a node beside another fault, which may keep the majority away. */
const HINDERED_NODE_MS = 10_000;
const CUTS = { both: 'was cut off from', in: 'received nothing from', out: 'could send nothing to' };

/** Reason why processes cannot be paused or asked to stop here; null if they can. */
export function probeSignals(): string | null {
  return process.platform === 'win32' ? 'Windows has no SIGSTOP and no SIGTERM' : null;
}

/** Reason why the links of the target cannot be cut or slowed here; null if they can. */
export function probeLinks(target: Target): string | null {
  return target instanceof Instance ? null : probeProxy();
}

export async function kill(scope: Scope, target: Target): Promise<Fault> {
  await target.kill();
  return faultOf(target, 'was killed', () => startAgain(scope, target));
}

/** If an instance ignores SIGTERM, it is killed, and `heal` rejects. */
export async function stop(scope: Scope, target: Target): Promise<Fault> {
  const stopped: Promise<unknown> = target instanceof Instance ? target.stop() : target.kill('SIGTERM');
  await Promise.allSettled([stopped]);
  return faultOf(target, 'was stopped by SIGTERM', async () => {
    await startAgain(scope, target);
    await stopped;
  });
}

export function pause(target: Target): Fault {
  target.pause();
  return faultOf(target, 'was paused', () => target.resume());
}

export function throttle(target: Target): Fault {
  const repeated = new Repeated(TURN_MS, async () => {
    target.pause();
    await delay(THROTTLED_MS);
    target.resume();
  });
  return faultOf(target, 'ran for a tenth of the time', () => repeated.stop());
}

export function cutInstance(target: Instance, direction: Direction): Fault {
  setLinks(target, { blocksRequests: direction !== 'in', blocksAnswers: direction !== 'out' });
  return faultOf(target, `${CUTS[direction]} the nodes`, () =>
    setLinks(target, { blocksRequests: false, blocksAnswers: false }),
  );
}

export async function cutOff(lab: Lab, target: Target, direction: Direction): Promise<Fault> {
  if (target instanceof Instance) return cutInstance(target, direction);
  const links = between([target], others(lab, target)).filter(
    ([from]) => direction === 'both' || (from === target) === (direction === 'out'),
  );
  const fault = await cut(lab, links, '');
  return faultOf(target, `${CUTS[direction]} the other nodes`, () => fault.heal());
}

export async function slow(lab: Lab, target: Target, delayMs: number): Promise<Fault> {
  const set = async (shape: LinkShape | null): Promise<void> => {
    if (target instanceof Instance) setLinks(target, { shape });
    else for (const [from, to] of between([target], others(lab, target))) await lab.network.shape(from, to, shape);
  };
  await set({ delayMs });
  return faultOf(target, `had a delay of ${showDuration(delayMs)} on its links`, () => set(null));
}

function setLinks(instance: Instance, change: Partial<LinkState>): void {
  for (const link of instance.links) link.set(change);
}

function faultOf({ name }: Target, what: string, heal: () => void | Promise<void>): Fault {
  return { what: `${name} ${what}`, targets: [name], heal: async () => await heal() };
}

async function startAgain({ lab: { signal }, faults }: Scope, target: Target): Promise<void> {
  if (signal.aborted) return;
  if (!target.alive) target.start();
  if (target instanceof Instance) return await target.ready();
  const ready = target.ready().catch((error: unknown) => {
    throw new Inconclusive(`a node of the lab did not come back: ${messageOf(error)}`);
  });
  let isSettled = false;
  void Promise.allSettled([ready]).then(() => (isSettled = true));
  const hinderedAt = performance.now() + HINDERED_NODE_MS;
  // `ready` has a time limit of its own.
  await holdsWithin(Infinity, signal, () => isSettled || (faults.hasLasting && performance.now() > hinderedAt));
  if (isSettled && !signal.aborted) await ready;
}

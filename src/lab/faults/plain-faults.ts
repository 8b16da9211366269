/** Faults of one process, be it a node or an instance, and of its links to the nodes. */
import { setTimeout as delay } from 'node:timers/promises';

import { showDuration } from '../../base/duration-text.ts';
import type { LinkState } from '../network/link.ts';
import { probeProxy } from '../network/proxy.ts';
import type { NodeProcess } from '../processes/node-process.ts';
import { Instance } from '../service/instance.ts';
import type { Fault, Lab, LinkShape } from '../types.ts';
import { holdsWithin } from '../until.ts';
import { between, cut, others } from './cut.ts';
import { Repeated } from './repeated.ts';

export type Target = Instance | NodeProcess;
export type Direction = 'both' | 'in' | 'out';

/** A throttled process runs for the first time, and stands still for the second. */
const TURN_MS = 20;
const THROTTLED_MS = 180;
/** A node cannot become ready while another fault keeps the majority away. */
const NODE_READY_MS = 10_000;

/** Reason why processes cannot be paused or asked to stop here; null if they can. */
export function probeSignals(): string | null {
  return process.platform === 'win32' ? 'Windows has no SIGSTOP and no SIGTERM' : null;
}

/** Reason why the links of the target cannot be cut or slowed here; null if they can. */
export function probeLinks(target: Target): string | null {
  return target instanceof Instance ? null : probeProxy();
}

export async function kill(lab: Lab, target: Target): Promise<Fault> {
  await target.kill();
  return faultOf(target, 'was killed', () => startAgain(lab, target));
}

/** If an instance ignores SIGTERM, it is killed, and `heal` rejects. */
export async function stop(lab: Lab, target: Target): Promise<Fault> {
  const stopped: Promise<unknown> = target instanceof Instance ? target.stop() : target.kill('SIGTERM');
  await Promise.allSettled([stopped]);
  return faultOf(target, 'was stopped by SIGTERM', async () => {
    await startAgain(lab, target);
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

export async function cutOff(lab: Lab, target: Target, direction: Direction): Promise<Fault> {
  const what = { both: 'was cut off from', in: 'received nothing from', out: 'could send nothing to' }[direction];
  if (target instanceof Instance) {
    setLinks(target, { blocksRequests: direction !== 'in', blocksAnswers: direction !== 'out' });
    return faultOf(target, `${what} the nodes`, () =>
      setLinks(target, { blocksRequests: false, blocksAnswers: false }),
    );
  }
  const links = between([target], others(lab, target)).filter(
    ([from]) => direction === 'both' || (from === target) === (direction === 'out'),
  );
  const fault = await cut(lab, links, '');
  return faultOf(target, `${what} the other nodes`, () => fault.heal());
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

async function startAgain({ signal }: Lab, target: Target): Promise<void> {
  if (signal.aborted) return;
  if (!target.alive) target.start();
  const ready = target.ready();
  if (target instanceof Instance) await ready;
  else {
    let isSettled = false;
    void Promise.allSettled([ready]).then(() => (isSettled = true));
    if (await holdsWithin(NODE_READY_MS, signal, () => isSettled)) await ready;
  }
}

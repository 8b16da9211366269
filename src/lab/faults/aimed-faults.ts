/**
 * Faults that wait for a certain request to a node or an instance. Each function resolves with null
 * if its moment does not come.
 */
import { setTimeout as delay } from 'node:timers/promises';

import type { Exchange, Tap } from '../network/link.ts';
import type { Instance } from '../service/instance.ts';
import type { Fault, Mark } from '../types.ts';
import { holdsWithin } from '../until.ts';
import { others } from './cut.ts';
import type { Scope } from './scope.ts';

/** Below the election timeout, and above the time that a client needs to try the other nodes. */
const LAG_MS = 500;

/**
 * Loses the first successful answer to each kind of write. `servers`: names of the instances whose
 * answers are lost; null for the nodes.
 */
export async function loseAnswers(
  { lab, instances, taps }: Scope,
  servers: readonly string[] | null,
  timeoutMs: number,
): Promise<Fault | null> {
  const startedAt = performance.now();
  const names = servers ?? lab.nodes.map(({ name }) => name);
  const kinds = new Set<string>();
  const marks: Mark[] = [];
  const tap: Tap = (exchange) => {
    const { link, method, path, status } = exchange;
    if (method === 'GET' || status === null || status >= 300 || !names.includes(link.to)) return;
    const kind = servers === null ? kindOf(exchange) : method;
    if (kinds.has(kind)) return;
    kinds.add(kind);
    exchange.drop();
    const target = servers === null ? link.from : link.to;
    marks.push({ target, at: performance.now(), text: `answer to ${method} ${path} lost` });
  };
  taps.add(tap);
  const heal = async (): Promise<void> => void taps.delete(tap);
  if (!(await holdsWithin(timeoutMs, lab.signal, () => marks.length > 0))) return await heal().then(() => null);
  const what = `answers of the ${servers === null ? 'cluster' : 'service'} were lost after the write had been applied`;
  return { what, targets: servers ?? instances.map(({ name }) => name), startedAt, marks, heal };
}

/** Such as `POST locks acquire` or `PUT kv`: the route without names and keys. */
function kindOf({ method, path }: Exchange): string {
  const [, , group = '', , ...rest] = path.split('/');
  return `${method} ${group} ${method === 'POST' ? (rest.at(-1) ?? '') : ''}`;
}

/**
 * A node answers a write only after it has applied the write, so even a stale read is up to date at
 * the node that granted the lock. It is wrong only after the client has changed to another node. So
 * this fault delays a follower that the instance does not use, and lets reads fail everywhere else.
 */
export async function lagNode({ lab, taps }: Scope, instance: Instance, timeoutMs: number): Promise<Fault | null> {
  if (lab.nodes.length === 1) return null;
  let inUse: string | null = null;
  const watch: Tap = ({ link, method, status }) => {
    if (link.from === instance.name && method !== 'GET' && status !== null) inUse = link.to;
  };
  taps.add(watch);
  await holdsWithin(timeoutMs, lab.signal, () => inUse !== null);
  taps.delete(watch);
  const leader = await lab.leader();
  const followers = leader === null ? [] : others(lab, leader).filter(({ alive, paused }) => alive && !paused);
  const follower = followers.find(({ name }) => name !== inUse) ?? followers[0];
  if (follower === undefined) return null;
  const startedAt = performance.now();
  const setLag = async (isOn: boolean): Promise<void> => {
    for (const from of others(lab, follower))
      await lab.network.shape(from, follower, isOn ? { delayMs: LAG_MS } : null);
  };
  await setLag(true);
  await delay(LAG_MS);
  const marks: Mark[] = [];
  const divert: Tap = (exchange) => {
    const { link, method, path, status, request } = exchange;
    if (link.from !== instance.name || method !== 'GET' || status !== null) return;
    if (link.to !== follower.name) exchange.drop();
    else {
      const kind = request.includes('consistency=stale') ? 'stale read' : 'read';
      marks.push({ target: instance.name, at: performance.now(), text: `${kind} at ${follower.name}: GET ${path}` });
    }
  };
  taps.add(divert);
  return {
    what: `${follower.name} lagged by ${LAG_MS} ms, and ${instance.name} could read only there`,
    targets: [follower.name, instance.name],
    startedAt,
    marks,
    heal: async () => {
      taps.delete(divert);
      await setLag(false);
    },
  };
}

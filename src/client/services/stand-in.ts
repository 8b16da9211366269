/**
 * Instances for a new picker while the registry gives no linearizable answer: those of a stale
 * read, or those of the DHT if the agent of the client reaches no member.
 */
import { textOf, utf8 } from '../../base/utf8.ts';
import { KvorumError } from '../../errors.ts';
import type { ClientContext } from '../client-context.ts';
import { instanceKey, type StoredInstance } from './instance.ts';
import { InstanceCache } from './instance-cache.ts';
import { listInstances } from './instance-list.ts';

/** Mean pause between two reads. Each picker of a fleet may read, so it is not short. */
const READ_EVERY_MS = 3000;

/**
 * Calls `update` with the instances, again and again, and rejects when `signal` aborts. An empty
 * list is not passed on: it may only mean that a member lags, or that no peer has answered.
 */
export async function standIn(
  context: ClientContext,
  name: string,
  signal: AbortSignal,
  update: (cache: InstanceCache) => void,
): Promise<never> {
  const { caller } = context;
  let revision = 0;
  for (;;) {
    const cache = await read(context, name, signal).catch((error: unknown) => {
      // The picker reports why the registry cannot be read.
      if (KvorumError.is(error) && caller.closing === null) return null;
      throw error;
    });
    signal.throwIfAborted();
    // Another member may lag more. The DHT has no revisions.
    if (cache !== null && cache.instances.length > 0 && (cache.revision === 0 || cache.revision >= revision)) {
      revision = Math.max(revision, cache.revision);
      update(cache);
    }
    await caller.pause(READ_EVERY_MS * (0.5 + caller.environment.random()), signal);
  }
}

async function read(context: ClientContext, name: string, signal: AbortSignal): Promise<InstanceCache> {
  const dht = context.host?.dht;
  if (dht === undefined) return await listInstances(context, name, { signal }, 'stale');
  const alone = new AbortController();
  // Any admitted node can publish a record. So the agent must know that no policy is enforced.
  const onFailure = ({ code, details }: KvorumError): void => {
    if (code === 'ERR_NO_LEADER' && details['enforce'] === false) alone.abort();
  };
  try {
    return await listInstances(context, name, { signal: AbortSignal.any([signal, alone.signal]), onFailure }, 'stale');
  } catch (error) {
    if (!alone.signal.aborted) throw error;
  }
  const { records } = await dht.providers(`service/${context.scope}${name}`, { signal });
  const cache = new InstanceCache(name);
  // If two providers name the same instance, the newer record wins.
  for (const { value } of records.toSorted((one, other) => one.seq - other.seq)) cache.add(0, entriesOf(name, value));
  return cache;
}

/** Converts the record of a provider. The cache leaves out invalid instances. */
function entriesOf(name: string, body: Uint8Array): StoredInstance[] {
  let list: unknown;
  try {
    list = JSON.parse(textOf(body) ?? '');
  } catch {
    // Another node has written it, so it may be anything.
    return [];
  }
  return (Array.isArray(list) ? (list as ({ readonly instance?: unknown } | null)[]) : []).flatMap((fields) => {
    if (typeof fields?.instance !== 'string') return [];
    const value = utf8(JSON.stringify(fields));
    return { key: instanceKey(name, fields.instance), value, lease: null, createRevision: 0, modRevision: 0 };
  });
}

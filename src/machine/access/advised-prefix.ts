/**
 * Chooses the prefix that a refusal advises to add to the policy.
 *
 * Operators copy that advice. If `orders` is refused `kit/s/orders/declared`, the advice `kit/`
 * would let it change the runs of all services, and the key alone would lead to the next refusal.
 * So the advice is the narrowest prefix that allows the call and its like: the folder of a key, the
 * prefix of a range, or the part of the kit that belongs to one service, topic or subscriber.
 */
import { prefixEnd, REGISTRY_PREFIX } from '../../kv/keys.ts';
import type { ByteKey } from '../../kv/types.ts';

/** Parts of src/kit/keys.ts, as docs/workflows/running-a-service.md grants them. */
const KIT_PART = /^kit\/[st]\/[^/]+\//u;
const SUBSCRIBER_PART = /^kit\/t\/[^/]+\/c\/[^/]+\//u;

/** `end` is absent for one key, and null for a range without an end. */
export function advisedPrefix(access: 'read' | 'write', start: ByteKey, end?: ByteKey | null): ByteKey {
  const prefix = end === undefined ? start : prefixOfRange(start, end);
  const part = (access === 'write' ? SUBSCRIBER_PART.exec(prefix) : null) ?? KIT_PART.exec(prefix);
  if (part !== null) return part[0];
  // The id of an instance follows the name of its service.
  if (prefix.startsWith(REGISTRY_PREFIX)) return upTo(prefix, prefix.indexOf('/', REGISTRY_PREFIX.length));
  // The folders of the kit and of Kvorum itself are shared by all services.
  if (end !== undefined || /^(?:kit|_kvorum)\//u.test(prefix)) return prefix;
  return upTo(prefix, prefix.lastIndexOf('/'));
}

function upTo(key: ByteKey, slash: number): ByteKey {
  return slash === -1 ? key : key.slice(0, slash + 1);
}

/** Returns the longest prefix of all keys of a range. */
function prefixOfRange(start: ByteKey, end: ByteKey | null): ByteKey {
  if (end === null) return '';
  let common = 0;
  while (common < start.length && start[common] === end[common]) common++;
  const longer = start.slice(0, common + 1);
  return prefixEnd(longer) === end ? longer : start.slice(0, common);
}

/**
 * A node record permits the next start to raise the format of its data directory. A release that
 * cannot read the new format must be able to return until the cluster has finished its upgrade.
 */
import type { Engine } from '../engine.ts';
import { nodeKey } from '../keys.ts';
import { decodeValue } from '../record.ts';
import type { Store } from '../types.ts';

const PERMITTED = 'data/format';

/** Stages the permission, unless the store has this format or its permission. True if staged. */
export function permitFormat(store: Store, format: number): boolean {
  const permitted = store.node.get(PERMITTED) as number | undefined;
  if (Math.max(store.format, permitted ?? 0) >= format) return false;
  store.node.set(PERMITTED, format);
  return true;
}

/** `engine`: the engine with the node's records. Returns 0 without a permission. */
export function permittedFormat(engine: Pick<Engine, 'get'>): number {
  const record = engine.get(nodeKey(PERMITTED));
  return record === undefined ? 0 : (decodeValue(record, `the node record '${PERMITTED}'`) as number);
}

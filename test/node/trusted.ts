/** The trust of a member, for tests of single parts of a node. */
import { StateTrust } from '../../src/node/replica/repair/state-trust.ts';
import type { NodeRecords } from '../../src/storage/types.ts';

export const SILENT = { debug() {}, info() {}, warn() {}, error() {} };

export function trustOf(records: NodeRecords = new Map<string, unknown>()): StateTrust {
  return new StateTrust({ name: 'n1', logger: SILENT, records, wallTime: () => 0, staged: () => undefined });
}

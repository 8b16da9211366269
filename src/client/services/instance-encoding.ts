/** Encodes the record of an instance. A client that registers no instance does not load this. */
import type { InstanceRecord } from './instance.ts';

export function encodeRecord(record: InstanceRecord): string {
  const { address, version, weight, metadata, status, note, node, since } = record;
  return JSON.stringify({ address, version, weight, metadata, status, note, node, since });
}

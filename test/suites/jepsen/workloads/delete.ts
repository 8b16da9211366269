/** Keys that are created only if they do not exist, and deleted with and without a condition. */
import type { KvClient } from '../kv-client.ts';
import type { Workload } from '../../../../src/lab/types.ts';
import { Knowledge, perform } from './register.ts';

export function deletes(client: KvClient): Workload {
  const known = new Knowledge();
  return {
    name: 'delete',
    about: 'put, delete, delete by revision, create if absent',
    model: 'register',
    operationsPerKey: 200,
    next: (chance, _, key) => {
      const draw = chance.float();
      const before = known.of(key)?.value ?? null;
      if (draw < 0.35) return { op: 'get', key, input: null };
      if (draw < 0.5) return { op: 'put', key, input: known.newValue() };
      if (draw < 0.65) return { op: 'delete', key, input: null };
      // An existing key is deleted under a condition, a missing one is created under one.
      return { op: 'cas', key, input: [before, before === null ? known.newValue() : null] };
    },
    final: (key) => ({ op: 'get', key, input: null }),
    perform: async (invocation, target, signal) => await perform(client, known, invocation, target, signal),
  };
}

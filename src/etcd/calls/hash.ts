/** Hash and HashKV of the Maintenance service. Hashes are equal among members, not to etcd's. */
import { etcdCallsOf } from '../../api/etcd-calls.ts';
import { etcdError } from '../errors.ts';
import type { Service } from '../handler.ts';
import { clamp } from './key-values.ts';

export const hashService: Service = () => ({
  Hash: async (_, call) => {
    const { hash, revision } = await etcdCallsOf(call.node).hashHistory(0, { signal: call.signal });
    return { header: call.header(revision), hash };
  },
  HashKV: async (request, call) => {
    const upTo = clamp(request.revision);
    const { hash, revision, compactedRevision } = await etcdCallsOf(call.node).hashHistory(upTo, {
      signal: call.signal,
    });
    // etcd refuses the compacted revision itself, and reports -1 before the first compaction.
    if (upTo > 0 && upTo === compactedRevision) throw etcdError('compacted');
    const compactRevision = compactedRevision === 0 ? -1 : compactedRevision;
    return { header: call.header(revision), hash, compactRevision, hashRevision: upTo > 0 ? upTo : revision };
  },
});

/** Answers Maintenance.Snapshot with the database of an etcd, and then its SHA-256. */
import { createHash } from 'node:crypto';
import type { ApiGate } from '../../api/api-gate.ts';
import { takesSnapshots, type StoreContent } from '../../api/snapshot.ts';
import { needRole } from '../../machine/access/needs.ts';
import { EtcdError } from '../errors.ts';
import type { ResponseOf, Service, StreamCall } from '../handler.ts';
import { CLUSTER_VERSION } from '../version.ts';
import { writeEtcdDatabase } from './etcd-export.ts';

/** Size of the part of the file in one message, as in etcd. */
const BLOB_BYTES = 32 * 1024;
const ADMIN = needRole('admin');

export const snapshotService: Service = (gate) => ({
  Snapshot: async (_, call) => {
    const { node, signal, timeoutMs } = call;
    if (!takesSnapshots(node) || gate.access === null) {
      throw new EtcdError('FAILED_PRECONDITION', `kvorum: ${node.name} is an agent and has no data: ask a member`);
    }
    const snapshot = await node.snapshot({ signal, timeoutMs });
    try {
      await sendDatabase(gate, await snapshot.content(), call);
    } finally {
      snapshot.close();
    }
  },
});

async function sendDatabase(
  { access, logger }: ApiGate,
  content: StoreContent,
  call: StreamCall<ResponseOf<'Snapshot'>>,
): Promise<void> {
  if (content.policy?.enforce === true) {
    logger?.warn({}, 'snapshot for etcd taken: it has no passwords, so authentication is disabled in it');
  }
  const { bytes, parts } = await writeEtcdDatabase(content, call.signal);
  const hash = createHash('sha256');
  let remainingBytes = bytes;
  for await (const part of parts) {
    hash.update(part);
    for (let at = 0; at < part.length; at += BLOB_BYTES) {
      call.signal.throwIfAborted();
      // The caller may have lost its role since the last message. `check` would count each time.
      if (access?.permits(ADMIN) === false) access.check(ADMIN);
      const blob = part.subarray(at, at + BLOB_BYTES);
      remainingBytes -= blob.length;
      if (!call.send({ remainingBytes, blob, version: CLUSTER_VERSION })) await call.drained();
    }
  }
  call.send({ remainingBytes: 0, blob: hash.digest(), version: CLUSTER_VERSION });
}

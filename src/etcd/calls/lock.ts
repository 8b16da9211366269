/** The Lock service. */
import { EtcdError } from '../errors.ts';
import type { Call, RequestOf, Service } from '../handler.ts';
import { KeyQueue } from './key-queue.ts';
import { bytesOf, writtenKey } from './key-values.ts';
import { withUnknownStatus } from './refusals.ts';

export const lockService: Service = ({ logger }) => ({
  Lock: withUnknownStatus(async ({ name, lease }: RequestOf<'Lock'>, call: Call) => {
    const queue = new KeyQueue(call, name);
    const place = await queue.enter(lease, new Uint8Array(0));
    const revision = await queue.waitForTurn(place, logger);
    // This is the text of etcd 3.5. Version 3.4 grants the lock although the key is gone.
    if (revision === null) throw new EtcdError('UNKNOWN', 'mutex: session is expired');
    return { header: call.header(revision), key: bytesOf(place.key) };
  }),
  Unlock: withUnknownStatus(async ({ key }: RequestOf<'Unlock'>, call: Call) => {
    const { revision } = await call.node.delete(writtenKey(key), { timeoutMs: call.timeoutMs });
    return { header: call.header(revision) };
  }),
});

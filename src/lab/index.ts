/**
 * `kvorum/lab`: Jepsen-style tests for your own service, in any language. The lab starts a real
 * cluster and instances of your program, injects faults, and judges what your clients saw.
 *
 * @example
 * import { faultLab } from 'kvorum/lab';
 *
 * await using lab = await faultLab();
 * const wallet = await lab.service(['node', 'wallet.js']);
 * const result = await lab.run({ model: 'counter' }, (client) =>
 *   client.record({ op: 'add', input: 1 }, () => wallet.call('POST', '/deposits')),
 * );
 * if (result.verdict !== 'ok') throw new Error(result.summary);
 */
import '../base/node-version.ts';

export { faultLab } from './fault-lab.ts';
export type { FaultRecord } from './faults/fault-log.ts';
export type * from './lab-api.ts';

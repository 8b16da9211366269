/**
 * Refuses a Node.js on which the client would load, and fail later at a missing function. The
 * version alone does not decide: other runtimes may report an older Node.js and have the function.
 */
import { KvorumError } from '../errors.ts';
import { oldNodeMessage, type Runtime } from '../base/supported-node.ts';

if (typeof Promise.withResolvers !== 'function') {
  // Browsers have no `process`.
  const message = oldNodeMessage((globalThis as { process?: Runtime }).process);
  if (message !== null) throw new KvorumError('ERR_CONFIG', message);
}

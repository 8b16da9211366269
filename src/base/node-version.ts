/**
 * Refuses an old Node.js when Kvorum is imported. Entry points import this file first: the other
 * modules would load on Node 20 too, and fail later at a missing function.
 */
import { KvorumError } from '../errors.ts';
import { oldNodeMessage, type Runtime } from './supported-node.ts';

// Browsers have no `process`.
const message = oldNodeMessage((globalThis as { process?: Runtime }).process);
if (message !== null) throw new KvorumError('ERR_CONFIG', message);

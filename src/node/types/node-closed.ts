/** The error of a closed node. */
import { KvorumError } from '../../errors.ts';

/** Returns the error of a call that a closed node does not serve. */
export function nodeClosed(): KvorumError {
  return new KvorumError('ERR_CLOSED', 'the node is closed');
}

/** Notices a write that bypasses the transaction whose function makes it. */
import { sharedState } from '../shared-state.ts';

/**
 * `refuseWrite` throws ERR_INVALID_ARGUMENT if the function of a transaction is the caller.
 * transact.ts sets it.
 */
export const enclosingTransaction = sharedState<{ refuseWrite?: () => void }>('transaction', () => ({}));

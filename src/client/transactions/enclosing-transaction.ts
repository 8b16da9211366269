/** Notices a write that bypasses the transaction whose function makes it. */
import { sharedState } from '../shared-state.ts';

/**
 * `refuseWrite` throws ERR_INVALID_ARGUMENT if the function of a transaction is the caller. It is
 * loaded with the code of transactions, before which no such function runs.
 */
export const enclosingTransaction = sharedState<{ refuseWrite?: () => void }>('transaction', () => ({}));

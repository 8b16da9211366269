/** Records calls over the network in the audit log, whichever way they came. */
import { KvorumError } from '../../../errors.ts';
import { currentCaller, currentOrigin, type RequestOrigin } from '../../platform/caller.ts';
import type { AuditTrail } from '../../../api/audit.ts';
import type { Watch } from '../../../api/coordination.ts';
import type { AnyCall } from '../../../api/call-table.ts';
import type { AuditRule } from './audit-rules.ts';

/** Origins of refused calls. */
const refused = new WeakSet<RequestOrigin>();

/** Returns true if the audit log has a refused call of this request. */
export function hasRefusedCall(origin: RequestOrigin): boolean {
  return refused.has(origin);
}

/** Returns the call itself if there is no audit log. `name`: as in `locks.break`. */
export function audited(audit: AuditTrail | null, name: string, rule: AuditRule, call: AnyCall): AnyCall {
  if (audit === null) return call;
  return (...args) => {
    const origin = currentOrigin();
    // The program that embeds the node calls it.
    if (origin === null) return call(...args);
    const caller = currentCaller();
    const record = (error: unknown, answer: unknown): void => {
      // Nothing has happened, and the caller repeats the call outside of its batch.
      if (KvorumError.is(error) && error.details['isUntried'] === true) return;
      const isRefused = KvorumError.is(error, 'ERR_FORBIDDEN');
      if (isRefused) refused.add(origin);
      else if (!isRecorded(audit, rule, args)) return;
      audit.record({
        call: name,
        ...(error === null ? { outcome: 'ok' } : { outcome: KvorumError.is(error) ? error.code : 'ERR_INTERNAL' }),
        ...(KvorumError.is(error) && error.outcome === 'unknown' && { effect: 'unknown' }),
        ...(isRefused && { reason: error.message }),
        revision: revisionOf(answer),
        ...(isReplayed(KvorumError.is(error) ? error.details : answer) && { replayed: true }),
        principal: caller?.name ?? null,
        tokenId: caller?.tokenId ?? null,
        ...origin,
        ...rule.subject(args as never[], answer as never),
      });
    };
    return observe(() => call(...args), record);
  };
}

function isRecorded({ hasWrites }: AuditTrail, { recorded }: AuditRule, args: readonly unknown[]): boolean {
  const when = typeof recorded === 'function' ? recorded(...(args as never[])) : recorded;
  return when === 'always' || (hasWrites && when === 'writes');
}

function revisionOf(answer: unknown): number | null {
  const { revision } = (answer ?? {}) as { readonly revision?: unknown };
  return typeof revision === 'number' ? revision : null;
}

function isReplayed(answer: unknown): boolean {
  return ((answer ?? {}) as { readonly replayed?: unknown }).replayed === true;
}

type Settled = (error: unknown, answer: unknown) => void;

/** Calls `settled` before the caller learns of the outcome. A stream can also fail later. */
function observe(call: () => unknown, settled: Settled): unknown {
  let result: unknown;
  try {
    result = call();
  } catch (error) {
    settled(error, null);
    throw error;
  }
  if (!(result instanceof Promise)) return observeStream(result, settled);
  return result.then(
    (answer: unknown) => {
      settled(null, answer);
      return observeStream(answer, settled);
    },
    (error: unknown) => {
      settled(error, null);
      throw error;
    },
  );
}

function observeStream(result: unknown, settled: Settled): unknown {
  if (typeof result !== 'object' || result === null || !(Symbol.asyncIterator in result)) return result;
  const stream = result as Watch;
  const { next, poll } = stream as Partial<Watch>;
  const failed = (error: unknown): never => {
    settled(error, null);
    throw error;
  };
  Object.assign(stream, { next: () => next!.call(stream).catch(failed) });
  if (poll !== undefined) {
    Object.assign(stream, {
      poll: () => {
        try {
          return poll.call(stream);
        } catch (error) {
          return failed(error);
        }
      },
    });
  }
  return stream;
}

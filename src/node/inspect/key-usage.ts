/**
 * Measures the room that the keys with a prefix take. It walks the index in short reads, between
 * which the node applies writes and serves other calls. So the result is not that of one revision.
 */
import type { UsageOptions } from '../../api/inspect.ts';
import { DEFAULT_USAGE_ROWS, MAX_PAGE } from '../../api/limits.ts';
import { invalid } from '../../errors.ts';
import { prefixEnd } from '../../kv/keys.ts';
import { atOnce, STEP_WORK } from '../../kv/slices.ts';
import type { ByteKey, KeyRange } from '../../kv/types.ts';
import { UsageTally, type KeyUsage } from '../../kv/usage.ts';
import { checkCount, checkTimeout } from '../api/argument-checks.ts';
import type { RequestHandler } from '../api/request-handler.ts';

/** Each read waits for its turn among the other heavy reads. */
const COST = { work: STEP_WORK, answerBytes: 0 };

export async function measureUsage(calls: RequestHandler, options: UsageOptions): Promise<KeyUsage> {
  const prefix = calls.keys.bound(options.prefix ?? '');
  const delimiter = calls.keys.bound(options.delimiter ?? '/');
  if (delimiter === '') throw invalid('delimiter must have at least one byte');
  const limit = checkCount('limit', options.limit ?? DEFAULT_USAGE_ROWS, 1, MAX_PAGE);
  const deadline = calls.env.now() + checkTimeout(options.timeoutMs);
  const tally = new UsageTally(prefix, delimiter, limit);
  const end = prefixEnd(prefix);
  let { consistency } = options;
  for (let next: ByteKey | null = prefix; next !== null; consistency = 'stale') {
    const range: KeyRange = { start: next, end };
    const timeoutMs = Math.max(0, deadline - calls.env.now());
    next = await calls.read(
      { consistency, timeoutMs, signal: options.signal },
      () => COST,
      ({ kv }) => atOnce(kv.tally(range, tally)),
    );
  }
  return tally.result();
}

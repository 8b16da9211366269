/** `withElection` with `repeat`: runs a function in each term that this client wins. */
import { Backoff } from '../../base/backoff.ts';
import { warn } from '../../base/warning.ts';
import { checkFunction, invalidOption, KvorumError, messageOf, type ErrorCode } from '../../errors.ts';
import type { ClientContext } from '../client-context.ts';
import { whileHeld } from './acquire.ts';
import type { CampaignOptions, RepeatOptions } from './campaign-options.ts';
import { HoldHandle } from './hold.ts';
import type { Term } from './term.ts';

/** Pause before the next campaign. It starts anew after a term that has lasted `maxMs`. */
const BACKOFF = { baseMs: 500, maxMs: 10_000 };

/** Errors that each further campaign would get too. */
const LASTING: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  'ERR_INVALID_ARGUMENT',
  'ERR_BAD_KEY',
  'ERR_TOO_LARGE',
  'ERR_FORBIDDEN',
]);

export async function leadRepeatedly(
  context: ClientContext,
  election: { readonly name: string; campaign(options: CampaignOptions): Promise<Term> },
  given: RepeatOptions,
  work: (term: Term) => unknown,
): Promise<void> {
  const { repeat: _, onError, ...options } = given;
  checkFunction('work', work);
  if (onError !== undefined) checkFunction('onError', onError);
  if ((options as { readonly once?: unknown }).once) throw invalidOption('once', 'cannot be given with repeat');
  const { caller } = context;
  const { signal } = options;
  const warnOf = (error: unknown): void => warn(`election ${JSON.stringify(election.name)}: ${messageOf(error)}`);
  const report = (error: unknown): void => void (async () => (onError ?? warnOf)(error))().catch(warnOf);
  const isOver = (): boolean => signal?.aborted === true || context.isClosing;
  const isLasting = ({ code }: KvorumError): boolean =>
    LASTING.has(code) ||
    (code === 'ERR_UNAUTHENTICATED' && !caller.options.renewsToken) ||
    (code === 'ERR_LEASE_NOT_FOUND' && options.lease !== undefined);
  const backoff = new Backoff(caller.environment, BACKOFF);

  const lead = async (term: Term): Promise<void> => {
    if (isOver()) return;
    const began = context.now();
    const interrupt = (): void => HoldHandle.interrupt(term, 'the signal of withElection() has aborted');
    signal?.addEventListener('abort', interrupt);
    try {
      await work(term);
    } catch (error) {
      const isStop = error === term.signal.reason || (error as Error | null)?.name === 'AbortError';
      if (!(term.signal.aborted && isStop)) report(error);
    } finally {
      signal?.removeEventListener('abort', interrupt);
      if (context.now() - began >= BACKOFF.maxMs) backoff.reset();
    }
  };

  while (!isOver()) {
    try {
      await whileHeld(() => election.campaign(options), lead);
    } catch (error) {
      if (isOver()) return;
      if (!KvorumError.is(error) || isLasting(error)) throw error;
      if (error.code !== 'ERR_LOCK_HELD') report(error);
    }
    // Only the signal and `close` reject the pause, and both end the loop.
    if (!isOver()) await caller.pause(backoff.next(), signal).catch(() => undefined);
  }
}

/**
 * AttemptEvidence gathers what the kit can see of the effects of a step, over all its attempts.
 *
 * OpenRequests shows the requests of `httpClient`. Of other clients the kit sees nothing, so it
 * goes by signs. If the function throws an error that no such request has thrown, something else
 * has failed, and may have had an effect. If the function reads its idempotency key, it has
 * probably given that to another client. Without such a sign, the step is "certain".
 */
import { isDeclined } from '../../../calls/non-retryable-error.ts';
import { OpenRequests } from '../../../calls/open-requests.ts';
import { isRefusal } from '../../../calls/refusals.ts';
import type { AttemptOptions } from './attempt-types.ts';
import type { ErrorFacts, FailureFacts, OpenRequestState, SuccessFacts } from './attempt-verdict.ts';
import type { AttemptReads } from './observed-attempt.ts';

export class AttemptEvidence {
  readonly requests: OpenRequests;
  readonly reads: AttemptReads = { isKeyRead: false, isSignalRead: false };
  /** An attempt may take effect later in a way that `requests` does not show. */
  #isUncertain: boolean;
  /** A rate limit has refused the wait with which an attempt of a guarded step has begun. */
  #hasWaited = false;

  constructor({ isRepetition = true, guard }: AttemptOptions) {
    this.#isUncertain = isRepetition;
    this.requests = new OpenRequests(isRepetition, guard?.kind === 'outcome');
    this.requests.refusesReusedKey = guard?.refusesReusedKey === true;
  }

  get isKeyUsed(): boolean {
    return this.reads.isKeyRead || this.requests.hasSent;
  }

  /** No attempt can take effect in a way that `requests` does not show. */
  get isCertain(): boolean {
    return !this.#isUncertain && !this.reads.isKeyRead && !this.#hasWorkedToo;
  }

  get mayHaveEffect(): boolean {
    return !this.isCertain || this.requests.hasOpen();
  }

  /** A refused wait shows that there was no effect only while the step has done nothing else. */
  get #hasWorkedToo(): boolean {
    return this.#hasWaited && (this.requests.hasSent || this.requests.hasWorked);
  }

  get #openRequests(): OpenRequestState {
    if (!this.requests.hasOpen()) return 'none';
    return this.requests.hasOpen(true) ? 'unknown' : 'conflicts';
  }

  loseCertainty(): void {
    this.#isUncertain = true;
  }

  /** The loop has waited for the requests under way. `haveEnded`: see `OpenRequests.ended`. */
  waited(haveEnded: boolean): void {
    if (!haveEnded) this.loseCertainty();
  }

  /** `mayWait`: the refusal of a rate limit at the beginning of the attempt keeps it certain. */
  failed(error: unknown, mayWait: boolean): void {
    if (this.requests.hasThrown(error)) return;
    if (mayWait && error === this.requests.firstWaitError && isRefusal(error)) this.#hasWaited = true;
    else this.loseCertainty();
  }

  /** The function may have caught the error of a second transaction with its key. */
  throwReusedKey(): void {
    if (this.requests.reusedKey !== null) throw this.requests.reusedKey;
  }

  takeReusedKey(): Error | null {
    const error = this.requests.reusedKey;
    this.requests.reusedKey = null;
    if (error !== null) this.loseCertainty();
    return error;
  }

  ofSuccess(untilSettled: boolean, isLast: boolean): SuccessFacts {
    const [{ isKeyRead }, { hasSent }] = [this.reads, this.requests];
    return { end: 'success', openRequests: this.#openRequests, isKeyRead, hasSent, untilSettled, isLast };
  }

  /** `wasCertain`: `isCertain` before the attempt. */
  ofFailure(
    error: unknown,
    wasCertain: boolean,
  ): ErrorFacts & Pick<FailureFacts, 'isConflict' | 'rulesOutEffect' | 'wasCertain'> {
    const { requests } = this;
    return {
      openRequests: this.#openRequests,
      isKeyRead: this.reads.isKeyRead,
      hasSent: requests.hasSent,
      isCertain: this.isCertain,
      isDeclined: isDeclined(error),
      isInconclusive: requests.isInconclusive && requests.hasThrown(error),
      isConflict: requests.isConflict(error),
      rulesOutEffect: requests.rulesOutEffect(error),
      wasCertain: wasCertain && !this.#hasWorkedToo,
    };
  }
}

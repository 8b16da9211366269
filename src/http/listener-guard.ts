/**
 * ListenerGuard decides whether a listener admits callers without credentials (ADR 0101).
 *
 * A listener on loopback admits them. Any other listener admits them only if its owner has said so:
 * with the principal `anonymous` in an enforced policy, or with the variable KVORUM_HTTP_OPEN. The
 * address of the listener decides, and not that of the caller, because a sidecar or a published
 * port of Docker makes remote callers look local.
 */
import type { NodeAccess } from '../api/access.ts';
import { isLoopbackHost } from '../base/hosts.ts';
import { cleanVariable } from '../base/user-input.ts';
import { KvorumError } from '../errors.ts';
import { rulesOf } from '../machine/access/policy.ts';
import type { ServeOptions } from './options.ts';

const OPEN_VARIABLE = 'KVORUM_HTTP_OPEN';

/** An agent checks no access tokens, so a policy does not help there. */
function nobodyCanCall(isAgent: boolean): string {
  const [lack, advice] = isAgent
    ? ['the agent has no HTTP token', '']
    : ['the node has neither an HTTP token nor an access policy', ' apply a policy,'];
  return (
    `the HTTP API listens beyond loopback, and refuses every caller, because ${lack}. Set --http-token-file or ` +
    `http.token,${advice} or set ${OPEN_VARIABLE}=true to serve everybody`
  );
}

export class ListenerGuard {
  /** Whether other machines can connect to each listener. */
  readonly beyondLoopback = new Map<'http' | 'https', boolean>();
  readonly #options: ServeOptions;
  readonly #access: NodeAccess | null;
  readonly #isOpened = readOpenVariable();
  #lastProblem: string | null = null;

  /** `access`: null on an agent. Throws ERR_CONFIG if the variable is neither true nor false. */
  constructor(options: ServeOptions, access: NodeAccess | null) {
    this.#options = options;
    this.#access = access;
    // The server corrects these entries when it knows the addresses of the names.
    const { plain = true, host = '127.0.0.1', tls } = options;
    if (plain) this.beyondLoopback.set('http', !isLoopbackHost(host));
    if (tls !== undefined) this.beyondLoopback.set('https', !isLoopbackHost(tls.host ?? '127.0.0.1'));
  }

  /** `isSecure`: the caller uses the HTTPS listener. The access policy still applies to it. */
  admitsAnonymous(isSecure: boolean): boolean {
    if (this.#options.token !== undefined) return false;
    if (this.isOpen(isSecure)) return true;
    // A member that awaits the policy may replay an older one.
    const policy = this.#access?.awaitsPolicy === true ? null : this.#access?.policy();
    return policy?.enforce === true && rulesOf(policy, 'anonymous') !== null;
  }

  /** Whether the listener admits callers without credentials even if no policy is enforced. */
  isOpen(isSecure: boolean): boolean {
    return this.#isOpened || this.beyondLoopback.get(isSecure ? 'https' : 'http') === false;
  }

  /**
   * Returns why no caller on another machine can be admitted, although the node listens for such
   * callers; otherwise null. Logs the reason when it appears.
   */
  problem(): string | null {
    const problem = this.#refusesEverybody() ? nobodyCanCall(this.#access === null) : null;
    if (problem !== null && this.#lastProblem === null) this.#options.logger?.error({}, `node not ready: ${problem}`);
    return (this.#lastProblem = problem);
  }

  #refusesEverybody(): boolean {
    const { token, tls } = this.#options;
    const [isPlainExposed, isSecureExposed] = [this.beyondLoopback.get('http'), this.beyondLoopback.get('https')];
    if (isPlainExposed !== true && isSecureExposed !== true) return false;
    if (this.#isOpened || token !== undefined || (isSecureExposed === true && tls?.clientCaFile !== undefined))
      return false;
    // A starting member does not know yet whether its cluster has a policy.
    return this.#access === null || (this.#access.isPending !== true && this.#access.policy() === null);
  }
}

/** It is a variable and no option, because 0.10.0 refuses unknown options after a rollback. */
function readOpenVariable(): boolean {
  const text = cleanVariable(process.env, OPEN_VARIABLE) ?? 'false';
  if (/^(?:true|1|false|0)$/iu.test(text)) return /^(?:true|1)$/iu.test(text);
  throw new KvorumError('ERR_CONFIG', `${OPEN_VARIABLE} must be true or false, not ${JSON.stringify(text)}`);
}

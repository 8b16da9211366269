/**
 * Closes connections that were made with a former secret, except those of members: a member proves
 * with its own key who it is, and its forwarded writes would lose their answers.
 *
 * Passes a new secret on to nodes that have no secret of their own: they joined with a join token,
 * and keep the secret or the agent key that a member sent them. Such a node says so in its Hello.
 */
import { agentKeyOf } from '../../transport/handshake/proof.ts';
import { ADMISSION_TIMEOUT_MS } from '../../transport/limits.ts';
import type { Hello, Transport } from '../../transport/types.ts';
import { MAX_SECRETS } from '../options/secrets.ts';
import type { Credentials } from '../identity/credentials.ts';
import { FRAME, malformedFrame, packFrame, unpackBody } from './frame-kinds.ts';
import { isAgent } from './hello-fields.ts';

export interface SecretUpdatesOptions {
  readonly credentials: Credentials;
  readonly transport: () => Pick<Transport, 'peers' | 'send' | 'hangUpFormerSecret'>;
  /** Called when another secret was staged. */
  readonly staged: () => void;
}

/** Within this time the secret is read again, and the others are told of it. */
const SEND_EVERY_MS = 5000;
const MAX_SECRET_LENGTH = 4096;
/** Connections closed at a time. Each client connects again at once, which costs milliseconds. */
const MAX_CLOSED = 16;

/** Field of `Hello.extra` of a node that wants to be told of a new secret. */
export function receivesSecret({ isReceived }: Pick<Credentials, 'isReceived'>): object {
  return isReceived ? { receivesSecret: true } : {};
}

export class SecretUpdates {
  readonly #options: SecretUpdatesOptions;
  #nextMs = 0;
  #hasChanged = false;
  /** Until then a handshake may end that began with a former secret. */
  #formerUntilMs = 0;

  constructor(options: SecretUpdatesOptions) {
    this.#options = options;
    options.credentials.onRead(() => {
      this.#hasChanged = true;
    });
  }

  /** Called five times a second. */
  hangUpFormer(nowMs: number, isMember: (id: string) => boolean): void {
    if (this.#hasChanged) this.#formerUntilMs = nowMs + 2 * ADMISSION_TIMEOUT_MS;
    this.#hasChanged = false;
    if (nowMs > this.#formerUntilMs) return;
    const closed = this.#options.transport().hangUpFormerSecret(isMember, MAX_CLOSED);
    if (closed === MAX_CLOSED) this.#formerUntilMs = nowMs + ADMISSION_TIMEOUT_MS;
  }

  /**
   * Called often. Sends the secret every few seconds, because a node ignores it until it knows the
   * members.
   */
  tick(nowMs: number): void {
    if (nowMs < this.#nextMs) return;
    this.#nextMs = nowMs + SEND_EVERY_MS;
    const { credentials, transport } = this.#options;
    const { secrets } = credentials;
    if (credentials.isReceived || secrets.length === 0) return;
    for (const { id, hello, credential } of transport().peers()) {
      // A Hello proves nothing. A peer gets at most the credential that it has proved to have.
      if (!wantsSecret(hello) || !['secret', 'agentKey'].includes(credential.type)) continue;
      const isForAgent = isAgent(hello) || credential.type === 'agentKey';
      const body = isForAgent ? [null, secrets.map(agentKeyOf)] : [secrets, null];
      transport().send(id, 'client', packFrame(FRAME.secret, body));
    }
  }

  /** Takes a new secret, if a member has sent it. Throws for a malformed frame. */
  frame(isFromMember: boolean, bytes: Uint8Array): void {
    if (!isFromMember) return;
    const [secrets, agentKeys] = unpackBody(bytes, 'secret');
    const { credentials, staged } = this.#options;
    if (areSecrets(secrets)) {
      if (credentials.receive({ secrets })) staged();
    } else if (areSecrets(agentKeys) && agentKeys.every((key) => !key.includes('\n'))) {
      if (credentials.receive({ agentKeys })) staged();
    } else throw malformedFrame('secret');
  }
}

export function wantsSecret(hello: Hello): boolean {
  return hello.clusterId !== null && hello.extra['receivesSecret'] === true;
}

function areSecrets(value: unknown): value is readonly string[] {
  const isSecret = (one: unknown): boolean => typeof one === 'string' && one !== '' && one.length <= MAX_SECRET_LENGTH;
  return Array.isArray(value) && value.length > 0 && value.length <= MAX_SECRETS && value.every(isSecret);
}

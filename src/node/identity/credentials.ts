/**
 * Credentials of a node or an agent: the cluster secret or the agent key, given at the start or
 * kept since it joined, or else a join token.
 */
import { KvorumError, messageOf } from '../../errors.ts';
import { cleanText } from '../../base/user-input.ts';
import type { Store } from '../../storage/types.ts';
import { parseJoinToken } from '../../transport/handshake/join-token.ts';
import { agentKeyOf } from '../../transport/handshake/proof.ts';
import type { Credential, JoinToken } from '../../transport/types.ts';
import { loadAgentKey, loadSecret, stageAgentKey, stageSecret } from '../records/join-records.ts';
import type { ResolvedOptions } from '../options/options.ts';
import {
  checkSecrets,
  lacksListMark,
  secretCredential,
  secretsIn,
  textOf,
  type SecretCredential,
} from '../options/secrets.ts';

/** Keys of four accepted secrets, before and after a change. */
const MAX_AGENT_KEYS = 8;

export class Credentials {
  readonly #store: Store;
  readonly #option: ResolvedOptions['secret'];
  readonly #log: (level: 'info' | 'warn' | 'error', fields: object, message: string) => void;
  readonly #token: JoinToken | null;
  /** Secrets of `#option` when it was read last. */
  #given: readonly string[] | null = null;
  #credential: SecretCredential | null = null;
  /** Why the option could not be read again; reported once. */
  #problem: string | null = null;
  readonly #listeners: (() => void)[] = [];

  /** Throws ERR_BAD_TOKEN. */
  constructor(
    store: Store,
    { secret, joinToken, name, logger }: Pick<ResolvedOptions, 'secret' | 'joinToken' | 'name' | 'logger'>,
  ) {
    this.#store = store;
    this.#option = secret;
    this.#log = (level, fields, message) => logger[level]({ node: name, ...fields }, message);
    this.#token = joinToken === null ? null : parseJoinToken(cleanText(joinToken).text);
    if (secret === null) return;
    const given = textsOf(secret());
    this.#use(given);
    if (given.some(lacksListMark)) {
      this.#log('warn', {}, 'the secret has several lines, and counts as one: a list has a first line of its own');
    }
  }

  /**
   * The secret for a joining node; null if there is none yet. It is sent as it was given, because
   * the receiver cleans it, and a second cleaning could remove another pair of quotes.
   */
  get secret(): string | null {
    const credential = this.#current();
    const text = this.#given?.[0] ?? loadSecret(this.#store);
    const isPlain = text !== null && secretsIn(text)[0] === cleanText(text).text;
    return isPlain ? text : (credential?.secret ?? null);
  }

  /** The secret that join tokens are made with. */
  get tokenSecret(): string | null {
    return this.#current()?.secret ?? null;
  }

  /** Secrets that this node accepts. The first one signs tokens. */
  get secrets(): readonly string[] {
    this.#current();
    const stored = loadSecret(this.#store);
    return [...new Set((this.#given ?? (stored === null ? [] : [stored])).flatMap(secretsIn))];
  }

  /** True if the node ignores what its option gives now. A restart would not. */
  get isReplacementRefused(): boolean {
    this.#current();
    return this.#problem !== null;
  }

  /**
   * True if the node keeps the secret or the agent key that it has received. Members tell it of a
   * new one.
   */
  get isReceived(): boolean {
    return this.#given === null;
  }

  /**
   * Returns the credential for a handshake. It can change, since a joining node receives the
   * secret, and since the option is read again.
   */
  current(): Credential {
    const credential = this.#current();
    if (credential !== null) return credential;
    const stored = loadAgentKey(this.#store);
    if (stored !== null) {
      const [agentKey = '', ...others] = stored.split('\n');
      return others.length === 0 ? { agentKey } : { agentKey, others };
    }
    return this.#token === null ? null : { token: this.#token };
  }

  #current(): SecretCredential | null {
    if (this.#option !== null) this.#readAgain(this.#option);
    if (this.#credential !== null) return this.#credential;
    const stored = loadSecret(this.#store);
    if (stored === null) return null;
    const credential = secretCredential(stored);
    // A member sends a new secret cleaned, so quotes around a stored secret may be part of it.
    const hasQuotes = credential.others === undefined && cleanText(stored).removed.includes('quotes');
    return hasQuotes ? { ...credential, others: [stored] } : credential;
  }

  /** Reads the option again. The last secrets stay valid if that fails. */
  #readAgain(option: () => string | readonly string[]): void {
    try {
      const given = option();
      checkSecrets(given);
      const texts = textsOf(given);
      if (isSame(texts, this.#given)) return void (this.#problem = null);
      const before = this.#given?.flatMap(secretsIn) ?? [];
      const secrets = texts.flatMap(secretsIn);
      if (before.length > 0 && !before.some((secret) => secrets.includes(secret))) {
        const message =
          'no former secret is left, so the other nodes could not connect: keep one until all nodes have the new one' +
          (texts.some(lacksListMark) ? '; several secrets need the first line of a list' : '');
        throw new KvorumError('ERR_CONFIG', message);
      }
      this.#use(texts);
      this.#problem = null;
      this.#log('info', { secrets: this.secrets.length }, 'secret read again');
      this.#notify();
    } catch (error) {
      const problem = messageOf(error);
      if (problem === this.#problem) return;
      this.#problem = problem;
      this.#log('error', {}, `reading the secret again failed, the former one stays valid: ${problem}`);
    }
  }

  /** Calls the listener each time this node has got another secret. */
  onRead(listener: () => void): void {
    this.#listeners.push(listener);
  }

  #notify(): void {
    for (const listener of this.#listeners) listener();
  }

  #use(given: readonly string[]): void {
    this.#given = [...given];
    this.#credential = secretCredential(given);
  }

  /**
   * Replaces the secret, which an agent of 0.1.0 has stored, by the agent key. Returns true if
   * there was one.
   */
  forgetSecret(): boolean {
    const secret = loadSecret(this.#store);
    if (secret === null) return false;
    stageAgentKey(this.#store, agentKeyOf(secretCredential(secret).secret));
    return true;
  }

  /**
   * Keeps the secrets that the members accept, or the agent keys made of them, in place of those
   * that this node has received before. Returns true if it changes what is stored.
   */
  receive(update: { readonly secrets: readonly string[] } | { readonly agentKeys: readonly string[] }): boolean {
    if (!this.isReceived) return false;
    if ('secrets' in update) {
      const stored = loadSecret(this.#store);
      if (stored === null || isSameSet(secretsIn(stored), update.secrets)) return false;
      const text = textOf(update.secrets);
      // The former secret stays valid until the members have a single one again.
      if (text === null) return false;
      stageSecret(this.#store, text);
    } else {
      const stored = loadAgentKey(this.#store)?.split('\n');
      if (stored === undefined || update.agentKeys.every((key) => stored.includes(key))) return false;
      // An agent cannot tell a member from another agent that claims to be one. So it keeps the
      // former keys, and a wrong one does not lock it out.
      const keys = [...new Set([...update.agentKeys, ...stored])];
      stageAgentKey(this.#store, keys.slice(0, MAX_AGENT_KEYS).join('\n'));
    }
    this.#log('info', {}, 'received the new secret of the cluster');
    this.#notify();
    return true;
  }

  /** Throws ERR_CONFIG if the node has no credential to join a cluster with. */
  assertAny(): void {
    if (this.current() !== null) return;
    throw new KvorumError('ERR_CONFIG', 'to join a cluster a node needs its secret, or a join token');
  }
}

function textsOf(given: string | readonly string[]): readonly string[] {
  return typeof given === 'string' ? [given] : given;
}

function isSameSet(one: readonly string[], other: readonly string[]): boolean {
  return one.length === other.length && one.every((text) => other.includes(text));
}

function isSame(one: readonly string[], other: readonly string[] | null): boolean {
  return one.length === other?.length && one.every((text, index) => text === other[index]);
}

/** `node.members`: validates arguments and requests membership changes from the leader. */
import { peerIdFromString } from '@libp2p/peer-id';
import { DEFAULT_JOIN_TOKEN_MS, MAX_JOIN_TOKEN_MS, MIN_TTL_MS } from '../../api/limits.ts';
import { UNMEASURED } from '../../api/members.ts';
import { invalid, KvorumError } from '../../errors.ts';
import { createJoinToken } from '../../transport/handshake/join-token.ts';
import { memberId } from '../../transport/libp2p/peer-id.ts';
import { checkTimeout } from '../api/argument-checks.ts';
import { unexpected } from '../api/command-results.ts';
import type { CallOptions } from '../../api/calls.ts';
import type { Newcomer } from './change-plan.ts';
import type { MemberChanged, MemberOperation } from './member-frames.ts';
import type {
  JoinToken,
  JoinTokenOptions,
  MemberAnswer,
  MemberInfo,
  Members,
  NewMember,
  UpgradeAnswer,
} from '../../api/members.ts';
import { Observation } from '../api/observation.ts';
import { isAddress, isName } from '../options/options.ts';
import { isJoinRole } from '../peers/hello-fields.ts';

export interface MemberApiOptions {
  call(operation: MemberOperation, timeoutMs: number, signal?: AbortSignal): Promise<MemberChanged>;
  /** Rejects before there is a list. */
  list(): Promise<readonly MemberInfo[]>;
  /** The list of `list`, at once. */
  current(): readonly MemberInfo[];
  /** Calls `changed` when the list may have changed, until the returned function is called. */
  subscribe(changed: () => void): () => void;
  /** Aborted when the node closes. */
  readonly closed: AbortSignal;
  /** Null for a cluster of one without a secret. */
  secret(): string | null;
  clusterId(): string;
  wallTime(): number;
  /** Uniform in [0, 1). */
  random(): number;
}

const MAX_TEXT = 128;
const NONCE_BYTES = 16;

export class MemberApi implements Members {
  readonly #options: MemberApiOptions;

  constructor(options: MemberApiOptions) {
    this.#options = options;
  }

  async add(member: NewMember, options?: CallOptions): Promise<MemberAnswer> {
    return answered(await this.#call({ type: 'add', member: checkMember(member) }, options));
  }

  async promote(member: string, options?: CallOptions): Promise<MemberAnswer> {
    return answered(await this.#call({ type: 'promote', member: checkText('member', member) }, options));
  }

  async demote(member: string, options?: CallOptions): Promise<MemberAnswer> {
    return answered(await this.#call({ type: 'demote', member: checkText('member', member) }, options));
  }

  async replace(member: string, by: string, options?: CallOptions): Promise<MemberAnswer> {
    const operation = { type: 'replace', member: checkText('member', member), by: checkText('by', by) } as const;
    return answered(await this.#call(operation, options));
  }

  async remove(member: string, options?: CallOptions): Promise<{ readonly removed: boolean }> {
    const { changed } = await this.#call({ type: 'remove', member: checkText('member', member) }, options);
    return { removed: changed };
  }

  async upgrade(options?: CallOptions): Promise<UpgradeAnswer> {
    const { changed, featureLevel } = await this.#call({ type: 'upgrade' }, options);
    if (featureLevel === undefined) throw unexpected();
    return { featureLevel, changed };
  }

  async list({ signal }: CallOptions = {}): Promise<readonly MemberInfo[]> {
    signal?.throwIfAborted();
    return await this.#options.list();
  }

  watch({ signal }: { readonly signal?: AbortSignal } = {}): Observation<readonly MemberInfo[]> {
    const { closed } = this.#options;
    return new Observation<readonly MemberInfo[]>({
      begin: async () => void (await this.#options.list()),
      read: () => this.#options.current(),
      text: textOfMembers,
      subscribe: (changed) => this.#options.subscribe(changed),
      signals: signal === undefined ? [closed] : [signal, closed],
    });
  }

  // oxlint-disable-next-line typescript/require-await -- what it throws is a rejection
  async createToken({ ttlMs = DEFAULT_JOIN_TOKEN_MS, role }: JoinTokenOptions = {}): Promise<JoinToken> {
    const options = this.#options;
    if (!Number.isInteger(ttlMs) || ttlMs < MIN_TTL_MS || ttlMs > MAX_JOIN_TOKEN_MS) {
      throw invalid(`ttlMs must be a whole number from ${MIN_TTL_MS} to ${MAX_JOIN_TOKEN_MS}, not ${String(ttlMs)}`);
    }
    if (role !== undefined && !isJoinRole(role))
      throw invalid(`role must be voter, learner or agent, not ${String(role)}`);
    const key = options.secret();
    if (key === null) {
      throw new KvorumError('ERR_FORBIDDEN', 'a cluster without a secret has no peers: nobody can join it');
    }
    const cluster = options.clusterId();
    if (cluster === '') throw new KvorumError('ERR_NO_LEADER', 'the node has not joined its cluster yet');
    const expiresMs = Math.floor(options.wallTime()) + ttlMs;
    // The nonce distinguishes two tokens and is not secret: the key is derived from the cluster
    // secret.
    const nonce = Uint8Array.from({ length: NONCE_BYTES }, () => Math.floor(options.random() * 256));
    const token = createJoinToken({ secret: key, clusterId: cluster, expiresMs, role: role ?? null, nonce });
    return { token, expiresMs };
  }

  async #call(operation: MemberOperation, options: CallOptions = {}): Promise<MemberChanged> {
    return await this.#options.call(operation, checkTimeout(options.timeoutMs), options.signal);
  }
}

/** Text by which two lists are compared. */
export function textOfMembers(members: readonly MemberInfo[]): string {
  return JSON.stringify(members.map((member) => ({ ...member, ...UNMEASURED })));
}

function answered({ id, name, role }: MemberChanged): MemberAnswer {
  return { id, name, role };
}

function checkText(what: string, value: unknown): string {
  if (typeof value === 'string' && value !== '' && value.length <= MAX_TEXT) return value;
  throw invalid(`${what} must be the id or name of a member`);
}

function checkMember({ name, peerId, address, role = 'voter', replaces }: NewMember): Newcomer {
  if (typeof name !== 'string' || !isName(name)) {
    throw invalid(`name must be 1 to 63 letters, digits, '-', '_' or '.', not ${JSON.stringify(name)}`);
  }
  if (typeof address !== 'string' || !isAddress(address, false)) {
    throw invalid(`address must be HOST:PORT, not ${JSON.stringify(address)}`);
  }
  if (role !== 'voter' && role !== 'learner') throw invalid(`role must be voter or learner, not ${String(role)}`);
  const replaced = replaces === undefined ? null : checkText('replaces', replaces);
  return { id: idOf(peerId), name, peerId, address, role, replaces: replaced };
}

function idOf(peerId: unknown): string {
  try {
    if (typeof peerId === 'string' && peerId.length <= MAX_TEXT) return memberId(peerIdFromString(peerId));
  } catch (cause) {
    throw new KvorumError('ERR_INVALID_ARGUMENT', `peerId is no libp2p peer id: ${JSON.stringify(peerId)}`, { cause });
  }
  throw invalid('peerId must be a libp2p peer id, as the node shows when it starts');
}

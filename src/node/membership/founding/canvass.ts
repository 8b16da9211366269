/**
 * Canvass finds out whether `kvorum found` may found a cluster, before its node adds any member.
 *
 * Two commands at once must not each get half of the instances. So a founder needs the pledges of
 * a majority of `voters`, and of most addresses in `join`. An instance gives only one (pledge.ts).
 * The founder looks first, and asks for pledges only if no instance objects. If two founders have
 * both got some, the one with the larger id gives its pledges back.
 *
 * With all pledges, the founder lets the instances end the mark of a final backup. Only one cluster
 * can claim such a backup (final-mark.ts), so a resumption needs no majority of `voters`.
 */
import { KvorumError } from '../../../errors.ts';
import type { NodeId } from '../../../raft/types.ts';
import { describeDialFailure, type DialFailure } from '../../../transport/dial-failure.ts';
import type { Hello, Peer, PeerEvent, Transport } from '../../../transport/types.ts';
import { AddressTable, failureOf, type AddressRow } from '../../peers/address-table.ts';
import type { Environment } from '../../platform/env.ts';
import type { Resumption } from '../../platform/platform.ts';
import { fieldsOf } from '../../peers/hello-fields.ts';
import { voteOptionsOf } from '../votes/vote-frames.ts';
import { decodePledgeAnswer, encodePledgeRequest, type PledgeAnswer, type PledgeRequest } from './founding-frames.ts';
import { foundFromBackup } from './pledge.ts';

export interface CanvassOptions {
  readonly env: Environment;
  readonly id: NodeId;
  readonly addresses: readonly string[];
  readonly signal: AbortSignal | undefined;
  readonly log: (message: string) => void;
  readonly resumption: Resumption | undefined;
}

export const ASK_EVERY_MS = 100;
export const LOG_EVERY_MS = 2000;
/** Attempts to give the pledges back, before a founder that has failed ends. */
const RELEASE_ATTEMPTS = 20;
export const UNANSWERED = 'not all instances have answered yet';

export class Canvass {
  readonly #options: CanvassOptions;
  #table: AddressTable | null = null;
  /** Answers of the current round. */
  readonly #answers = new Map<NodeId, PledgeAnswer>();
  /**
   * Instances that restore the final backup. Such an instance closes its peer port for the claim,
   * and would count as lost just before it opens the port with a cluster of its own.
   */
  readonly #resuming = new Set<NodeId>();
  #request: PledgeRequest;
  #conflict: KvorumError | null = null;

  constructor(options: CanvassOptions) {
    this.#options = options;
    this.#request = { round: 0, isBinding: false, isFounding: false, resumption: options.resumption };
  }

  /**
   * Resolves when the cluster may be founded. Rejects with ERR_BOOTSTRAP_CONFLICT,
   * ERR_WRONG_SECRET, or with ERR_TIMEOUT at the signal. The details of a conflict have the
   * `clusterId` of the instances.
   */
  async run(transport: Transport): Promise<void> {
    const { addresses, env, log, signal } = this.#options;
    const table = (this.#table = new AddressTable({ env, transport: () => transport, takesAll: true }));
    table.dial(addresses);
    try {
      for (let [logged, loggedMs] = ['', env.now()]; ; await this.#ask(transport)) {
        if (this.#conflict !== null) throw this.#conflict;
        const reason = table.isResolved ? this.#step(transport) : 'the names in join are not resolved yet';
        if (reason === null && signal?.aborted !== true) return;
        if (signal?.aborted === true)
          throw new KvorumError('ERR_TIMEOUT', `nothing was founded: ${reason ?? 'the command was stopped'}`, {
            outcome: 'none',
          });
        if (reason === null || reason === logged || env.now() - loggedMs < LOG_EVERY_MS) continue;
        [logged, loggedMs] = [reason, env.now()];
        log(`waiting to found the cluster: ${reason}`);
      }
    } catch (error) {
      this.#bind(false);
      const isReleased = (): boolean =>
        this.#request.round === 0 || this.#instances(transport).every(({ id }) => this.#answers.has(id));
      for (let attempt = 0; attempt < RELEASE_ATTEMPTS && !isReleased(); attempt++) await this.#ask(transport);
      throw error;
    } finally {
      table.dial([]);
    }
  }

  /** Takes the Hello of each peer that has proved the secret, and belongs to a cluster. */
  metCluster({ address, clusterId, name }: Hello): void {
    this.#conflict ??= conflict(
      `${name} at ${address} belongs to cluster ${clusterId}. If that cluster has lost its majority for good, save ` +
        'its state with `kvorum snapshot save --stale`, replace all instances by empty ones, and found from that file',
      { clusterId },
    );
  }

  dialled(address: string, id: NodeId | null, failure: DialFailure | null): void {
    this.#table?.dialled(address, id, failure);
  }

  peer(event: PeerEvent): void {
    if (event.type !== 'refused') return void this.#answers.delete(event.peer.id);
    const { address, code, message } = event;
    if (this.#table?.refused(event) === true && code === 'ERR_WRONG_SECRET')
      this.#conflict ??= new KvorumError(code, `nothing was founded: ${address}: ${message}`);
  }

  /** Throws for a malformed frame. */
  frame(from: NodeId, bytes: Uint8Array): void {
    const answer = decodePledgeAnswer(bytes);
    if (answer.round === this.#request.round) this.#answers.set(from, answer);
    if (answer.isRestoring) this.#resuming.add(from);
    else this.#resuming.delete(from);
    if (answer.refusal !== null) this.#conflict ??= conflict(answer.refusal);
    if (answer.backups === null && answer.objection === null && this.#options.resumption !== undefined)
      this.#conflict ??= conflict('an instance lacks the option backup, so it cannot claim the final backup');
    if (answer.backups !== null && this.#options.resumption === undefined)
      this.#conflict ??= new KvorumError('ERR_BOOTSTRAP_CONFLICT', foundFromBackup(answer.backups));
  }

  /** Returns why the cluster cannot be founded yet, or null. */
  #step(transport: Transport): string | null {
    const { id: ownId } = this.#options;
    const instances = this.#instances(transport);
    const shortage =
      this.#resuming.size > 0
        ? 'an instance resumes from the final backup'
        : shortageOf(transport, this.#table!.rows, this.#options.resumption !== undefined);
    if (shortage !== null) {
      this.#bind(false);
      return shortage;
    }
    const answers = instances.map(({ id, name }) => ({ name, ...this.#answers.get(id) }));
    const objecting = answers.find(({ objection }) => typeof objection === 'string');
    const taken = answers.filter(({ pledgedTo }) => typeof pledgedTo === 'string' && pledgedTo !== ownId);
    if (objecting !== undefined || taken.some(({ pledgedTo }) => pledgedTo! < ownId)) this.#bind(false);
    if (objecting !== undefined) return `${objecting.name}: ${objecting.objection}`;
    if (taken.length > 0) {
      const names = taken.map(({ name }) => name).join(', ');
      return `another \`kvorum found\` has reached ${names}. If that command has ended, restart these instances`;
    }
    if (answers.some(({ round }) => round === undefined)) return UNANSWERED;
    if (!this.#request.isBinding) this.#bind(true);
    else if (answers.every(({ pledgedTo }) => pledgedTo === ownId)) {
      if (this.#request.isFounding) return null;
      this.#bind(true, true);
    }
    const delayed = answers.find(({ delay }) => typeof delay === 'string');
    return delayed === undefined ? UNANSWERED : `${delayed.name}: ${delayed.delay}`;
  }

  #instances(transport: Transport): Peer[] {
    return instancesAt(transport, this.#table!.rows);
  }

  #bind(isBinding: boolean, isFounding = false): void {
    if (isBinding === this.#request.isBinding && isFounding === this.#request.isFounding) return;
    this.#request = { ...this.#request, round: this.#request.round + 1, isBinding, isFounding };
    this.#answers.clear();
  }

  #ask(transport: Transport): Promise<void> {
    for (const { id } of this.#instances(transport)) transport.send(id, 'client', encodePledgeRequest(this.#request));
    return new Promise((resolve) => this.#options.env.after(ASK_EVERY_MS, resolve));
  }
}

/** Returns the waiting instances at these addresses. */
export function instancesAt(transport: Transport, rows: readonly AddressRow[]): Peer[] {
  const ids = new Set(rows.map(({ id }) => id));
  return transport.peers().filter(({ id, hello }) => ids.has(id) && voteOptionsOf(hello).voters !== null);
}

/** Returns why the linked instances are too few, or why an address may hide a cluster. */
export function shortageOf(transport: Transport, rows: readonly AddressRow[], isResuming: boolean): string | null {
  const instances = instancesAt(transport, rows);
  const silent: string[] = [];
  for (const row of rows) {
    const [{ address, id, refusal }, failure] = [row, failureOf(row)];
    if (failure !== null) {
      if (failure !== 'self') silent.push(`${address}: ${describeDialFailure(failure)}`);
      continue;
    }
    const peer = id === undefined ? undefined : transport.peer(id);
    if (peer === undefined) return `${address}: ${refusal?.message ?? 'no answer yet'}`;
    if (!instances.includes(peer)) return `${peer.name} at ${address} lacks the option voters`;
  }
  const wanted = new Set(instances.map(({ hello }) => voteOptionsOf(hello).voters!));
  if (wanted.size > 1) return `the instances want different numbers of voters: ${[...wanted].join(' and ')}`;
  const [voters = 0] = wanted;
  const candidates = instances.filter(({ hello }) => fieldsOf(hello).join === 'voter').length;
  if (2 * candidates > (isResuming ? 0 : voters) && instances.length > silent.length) return null;
  const least = isResuming ? 'one' : `a majority of ${voters === 0 ? 'the' : voters} voters`;
  const needed = `${least}, and most addresses, must answer`;
  return [`${candidates} instances could vote, but ${needed}`, ...silent].join('; ');
}

export function conflict(reason: string, details = {}): KvorumError {
  return new KvorumError('ERR_BOOTSTRAP_CONFLICT', `nothing was founded, because ${reason}`, { details });
}

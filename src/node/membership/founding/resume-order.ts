/**
 * ResumeOrder is the work of `kvorum found --if-needed`: it waits until the instances have a
 * cluster that serves. If they have none, it orders one instance to resume (resumer.ts).
 *
 * The command holds no data and no pledge, so it may be stopped or repeated at any moment.
 */
import { KvorumError } from '../../../errors.ts';
import type { NodeId } from '../../../raft/types.ts';
import type { DialFailure } from '../../../transport/dial-failure.ts';
import type { Hello, Peer, PeerEvent, Transport } from '../../../transport/types.ts';
import type { Resumed } from '../../backup/mark-guard.ts';
import { AddressTable, failureOf } from '../../peers/address-table.ts';
import { fieldsOf } from '../../peers/hello-fields.ts';
import { versionsOf } from '../../types/versions.ts';
import {
  ASK_EVERY_MS,
  conflict,
  instancesAt,
  LOG_EVERY_MS,
  shortageOf,
  UNANSWERED,
  type CanvassOptions,
} from './canvass.ts';
import { decodePledgeAnswer, encodePledgeRequest, type PledgeAnswer } from './founding-frames.ts';

/** Pause before a member is dialled again. Only a handshake tells whether it serves. */
const REDIAL_MS = 250;
/** Wait for a silent instance, whose peer port is closed while it claims the backup. */
const CLAIM_MS = 15_000;

/** The instances have a cluster that serves. */
export interface Serving {
  readonly clusterId: string;
  /** Set if the instance `name` has made that cluster at the order of this command. */
  readonly resumed: (Resumed & { readonly name: string }) | null;
}

/** The command must restore the backup itself, for these instances. */
export interface Unable {
  readonly place: string;
  /** Highest level that all of them support. */
  readonly featureLevel: number;
}

export class ResumeOrder {
  readonly #options: CanvassOptions;
  #table: AddressTable | null = null;
  #transport: Transport | null = null;
  /** Last Hello of each member. */
  readonly #members = new Map<NodeId, Hello>();
  readonly #answers = new Map<NodeId, PledgeAnswer>();
  /** Changes with the state of any address, so that no refusal from before that counts. */
  #round = { number: 0, addresses: '', sinceMs: 0 };
  #chosen: NodeId | null = null;
  #hasOrdered = false;
  #restoringMs = -Infinity;
  #error: KvorumError | null = null;

  constructor(options: CanvassOptions) {
    this.#options = options;
  }

  /**
   * Rejects with ERR_BOOTSTRAP_CONFLICT if a person must decide, with ERR_WRONG_SECRET, with the
   * error of a restore, or with ERR_TIMEOUT. The time of a restore does not count for the timeout.
   */
  async run(transport: Transport): Promise<Serving | Unable> {
    const { addresses, env, log, resumption, signal } = this.#options;
    const table = (this.#table = new AddressTable({ env, transport: () => transport, takesAll: true }));
    let endMs = env.now() + (resumption?.timeoutMs ?? Infinity);
    this.#transport = transport;
    table.dial(addresses);
    try {
      for (let [logged, loggedMs] = ['', env.now()]; ;) {
        if (this.#error !== null) throw this.#error;
        const [nowMs, isLate] = [env.now(), env.now() >= endMs];
        const step = this.#serving() ?? (table.isResolved ? this.#step(transport, isLate) : 'join is not resolved yet');
        if (typeof step !== 'string') return step;
        if (isLate || signal?.aborted === true)
          throw new KvorumError(
            'ERR_TIMEOUT',
            `no cluster serves yet: ${step}`,
            this.#hasOrdered ? {} : { outcome: 'none' },
          );
        if (step !== logged && nowMs - loggedMs >= LOG_EVERY_MS) {
          [logged, loggedMs] = [step, nowMs];
          log(`waiting to found the cluster: ${step}`);
        }
        await new Promise<void>((resolve) => env.after(ASK_EVERY_MS, resolve));
        if (this.#restoringMs >= nowMs) endMs += env.now() - nowMs;
      }
    } finally {
      this.#transport = null;
      table.dial([]);
    }
  }

  /** Takes the Hello of each peer that has proved the secret, and belongs to a cluster. */
  metCluster(hello: Hello): void {
    this.#members.set(hello.id, hello);
  }

  dialled(address: string, id: NodeId | null, failure: DialFailure | null): void {
    if (this.#table?.dialled(address, id, failure) !== true || id !== null || failure !== null) return;
    this.#options.env.after(REDIAL_MS, () => {
      if (this.#table!.rows.find((row) => row.address === address)?.result !== 'refused') return;
      this.#transport?.disconnect(address);
      this.#transport?.connect(address);
    });
  }

  peer(event: PeerEvent): void {
    if (event.type !== 'refused') return void this.#answers.delete(event.peer.id);
    const { address, code, message } = event;
    if (this.#table?.refused(event) === true && code === 'ERR_WRONG_SECRET')
      this.#error ??= new KvorumError(code, `nothing was founded: ${address}: ${message}`);
  }

  /** Throws for a malformed frame. */
  frame(from: NodeId, bytes: Uint8Array): void {
    const answer = decodePledgeAnswer(bytes);
    if (answer.round === this.#round.number) this.#answers.set(from, answer);
    if (answer.isRestoring) this.#restoringMs = this.#options.env.now();
  }

  #serving(): Serving | null {
    const members = [...this.#members.values()];
    const { clusterId = null } = members.find((hello) => fieldsOf(hello).isServing) ?? {};
    if (clusterId === null) return null;
    const first = members.find((hello) => hello.clusterId === clusterId && resumedIn(hello) !== null);
    return { clusterId, resumed: this.#hasOrdered && first ? { ...resumedIn(first)!, name: first.name } : null };
  }

  /** Asks the instances. Returns why the command waits. */
  #step(transport: Transport, isLate: boolean): Unable | string {
    const [nowMs, { rows }] = [this.#options.env.now(), this.#table!];
    const addresses = rows.map((row) => `${row.address} ${row.id ?? failureOf(row) === null}`).join();
    if (addresses !== this.#round.addresses) {
      this.#round = { number: this.#round.number + 1, addresses, sinceMs: nowMs };
      this.#answers.clear();
    }
    const member = rows.find(
      ({ refusal, result }) => result === 'refused' && this.#members.has(refusal?.hello?.id ?? ''),
    );
    if (member !== undefined) {
      const { clusterId, name } = member.refusal!.hello!;
      return `${name} at ${member.address} belongs to cluster ${clusterId}, but starts, closes, or has no leader`;
    }
    const instances = instancesAt(transport, rows);
    const shortage = shortageOf(transport, rows, true);
    if (shortage !== null) return shortage;
    const step = this.#choose(
      instances,
      isLate || rows.length === instances.length || nowMs - this.#round.sinceMs > CLAIM_MS,
    );
    for (const { id } of instances) {
      const request = { round: this.#round.number, isBinding: false, isFounding: false, isOrder: id === this.#chosen };
      transport.send(id, 'client', encodePledgeRequest({ ...request, resumption: { backup: null } }));
    }
    return step;
  }

  /** `isComplete`: no silent instance can be about to resume, so a refusal is final. */
  #choose(instances: readonly Peer[], isComplete: boolean): Unable | string {
    const { env, resumption } = this.#options;
    const before = this.#chosen;
    this.#chosen = null;
    if (instances.some(({ id }) => !this.#answers.has(id))) return UNANSWERED;
    const answers = instances.map((peer) => ({ ...peer, ...this.#answers.get(peer.id)! }));
    const restoring = answers.find(({ isRestoring }) => isRestoring);
    if (restoring !== undefined) return `${restoring.name} restores the final backup`;
    const objecting = answers.find(({ objection }) => objection !== null);
    if (objecting !== undefined) return `${objecting.name}: ${objecting.objection}`;
    const taken = answers.filter(({ pledgedTo }) => pledgedTo !== null).map(({ name }) => name);
    if (taken.length > 0)
      return `another \`kvorum found\` has reached ${taken.join(', ')}. If that command has ended, restart these instances`;
    const place = commonPlace(answers);
    if (resumption?.restoresItself === true)
      return { place, featureLevel: Math.min(...answers.map(({ hello }) => versionsOf(hello).featureLevel)) };
    if (!isComplete && env.now() - this.#restoringMs < CLAIM_MS) return 'an instance claims the final backup';
    // Commands that run at the same time choose the same instance.
    const candidates = answers.filter(({ hello }) => fieldsOf(hello).join === 'voter');
    const { delay, id, name, refusal, refusalCode } = candidates.reduce((best, one) => (one.id < best.id ? one : best));
    if (refusal !== null && isComplete && id === before)
      throw refusalCode === 'ERR_BOOTSTRAP_CONFLICT' ? conflict(refusal) : new KvorumError(refusalCode, refusal);
    [this.#chosen, this.#hasOrdered] = [id, true];
    return `${name}: ${refusal ?? delay ?? 'it looks for the final backup'}`;
  }
}

/** Returns the place of backups. Throws unless all instances have the same. */
function commonPlace(answers: readonly (Peer & PledgeAnswer)[]): string {
  const advice = 'Run `kvorum found [BACKUP]` without --if-needed';
  const places = answers.map(({ backups, name }) => {
    if (backups === null) throw conflict(`${name} lacks the option backup, so it has no final backup. ${advice}`);
    return backups;
  });
  const [place, other] = new Set(places);
  if (other !== undefined) throw conflict(`the instances have different places for backups: ${place} and ${other}`);
  return place!;
}

function resumedIn({ clusterId, extra }: Hello): Resumed | null {
  const resumed = extra['resumed'] as Resumed | null | undefined;
  return resumed?.clusterId === clusterId && Number.isFinite(resumed.time) ? resumed : null;
}

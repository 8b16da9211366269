/**
 * Replays the committed log entry by entry through a state machine that never restarts, applies no
 * batches and gets no snapshot. Its results are the reference for the answers of clients and the
 * state of replicas. Other tests check the machine itself (log-rules.ts, and the models of test/kv
 * and test/lock).
 */
import { byteString } from '../../src/storage/bytes.ts';
import { decodeCommand, type DecodedCommand } from '../../src/machine/command.ts';
import { Machine } from '../../src/machine/machine.ts';
import type { CommandResult, Effect } from '../../src/machine/types.ts';
import type { Entry } from '../../src/raft/types.ts';

export interface Step {
  readonly index: number;
  /** Number from which the ids of leases and the tokens of this entry are made. */
  readonly number: number;
  readonly term: number;
  /** Virtual milliseconds at which the first replica applied the entry. */
  readonly at: number;
  readonly command: DecodedCommand;
  readonly result: CommandResult;
  readonly effects: readonly Effect[];
  /** Revision of the state after the entry. */
  readonly revision: number;
  readonly compactedRevision: number;
  /** State-machine time. */
  readonly time: number;
}

export interface ReplayOptions {
  /** Entries by index; index 0 is not used. */
  readonly committed: readonly (Entry | undefined)[];
  readonly committedAt: readonly (number | undefined)[];
  /** Digests that replicas computed of their state, by index. */
  readonly digests: ReadonlyMap<number, string>;
  /** Called after each command, with the machine in its state at that index. */
  readonly visit: (step: Step, machine: Machine) => void;
}

export class Replay {
  readonly machine: Machine;
  readonly #records = new Map<string, { readonly key: Uint8Array; readonly value: Uint8Array }>();

  /** Throws if a replica had another state at the same index. */
  constructor({ committed, committedAt, digests, visit }: ReplayOptions) {
    const records = this.#records;
    const put = (key: Uint8Array, value: Uint8Array): void =>
      void records.set(byteString(key), { key: key.slice(), value: value.slice() });
    const erase = (key: Uint8Array): void => void records.delete(byteString(key));
    const get = (key: Uint8Array): Uint8Array | undefined => records.get(byteString(key))?.value;
    const machine = new Machine({ get, put, append: put, delete: erase, erase });
    this.machine = machine;
    machine.restored();
    for (let index = 1; index < committed.length; index++) {
      const entry = committed[index];
      if (entry === undefined) throw new Error(`nobody ever applied entry ${index}`);
      const result = machine.apply(entry);
      const effects = machine.takeEffects();
      const told = digests.get(index);
      if (told !== undefined && told !== machine.digest()) {
        throw new Error(`the state after entry ${index} is ${told} on a replica, ${machine.digest()} by the log`);
      }
      if (entry.kind !== 'command' || result === null) continue;
      visit(
        {
          index,
          number: machine.appliedNumber,
          term: entry.term,
          at: committedAt[index] ?? 0,
          command: decodeCommand(entry.data),
          result,
          effects,
          revision: machine.revision,
          compactedRevision: machine.kv.compactedRevision,
          time: machine.time,
        },
        machine,
      );
    }
    machine.writeMeta();
  }

  /** All stored records of the state, in order, in hexadecimal. */
  records(): readonly string[] {
    return [...this.#records]
      .toSorted(([a], [b]) => (a < b ? -1 : 1))
      .map(([, { key, value }]) => recordText(key, value));
  }
}

export function recordText(key: Uint8Array, value: Uint8Array): string {
  return `${Buffer.from(key).toString('hex')}=${Buffer.from(value).toString('hex')}`;
}

/**
 * NodeStates numbers the states of single nodes, and remembers the result of each input. Few of
 * them make up many states of a cluster. A core cannot be copied, so its inputs are played again.
 */
import { hash } from 'node:crypto';
import type { Entry, Message, NodeId } from '../../../src/raft/types.ts';
import { isEntry, labelOf, TinyHost, type Image, type Input } from './tiny-host.ts';

/** An input of which equal ones are the same object. */
export interface Event {
  readonly number: number;
  readonly input: Input;
  readonly text: string;
}

export type Packet = Event & { readonly input: { readonly message: Message } };

export interface NodeState {
  readonly number: number;
  readonly id: NodeId;
  readonly isLeader: boolean;
  readonly isWriting: boolean;
  readonly term: number;
  readonly commit: number;
  readonly log: readonly Entry[];
  readonly diskLog: readonly Entry[];
  /** `textOf` the committed entries. */
  readonly committed: string;
  /** Equal for states that differ only in timers, votes and progress. */
  readonly kind: number;
  readonly diskKind: number;
  readonly origin: { readonly state: NodeState; readonly event: Event } | null;
  readonly results: Map<Event, Result>;
}

interface Result {
  readonly state: NodeState;
  readonly sent: readonly Packet[];
  readonly readIndex: number | null;
}

export function textOf(log: readonly Entry[]): string {
  return log.map((entry) => `${labelOf(entry)} `).join('');
}

export function cached<K, V>(map: Map<K, V>, key: K, make: (number: number) => V): V {
  return map.get(key) ?? map.set(key, make(map.size)).get(key)!;
}

const events = new Map<string, Event>();

export function eventOf(input: Input): Event {
  const text = JSON.stringify(input, (_, value: unknown) => (isEntry(value) ? labelOf(value) : value));
  return cached(events, text, (number) => ({ number, input, text }));
}

export class NodeStates {
  readonly #disk: Image;
  readonly #compacts: boolean;
  readonly #states = new Map<string, NodeState>();
  readonly #kinds = new Map<string, number>();

  constructor(disk: Image, compacts: boolean) {
    this.#disk = disk;
    this.#compacts = compacts;
  }

  first(id: NodeId): NodeState {
    return this.#stateOf(this.hostOf({ id, origin: null }), null);
  }

  after(state: NodeState, event: Event): Result {
    return cached(state.results, event, () => {
      const host = this.hostOf(state);
      host.take(event.input);
      const sent = host.sent.map((message) => eventOf({ type: 'step', message }) as Packet);
      return { state: this.#stateOf(host, { state, event }), sent, readIndex: host.readIndex };
    });
  }

  hostOf({ id, origin }: Pick<NodeState, 'id' | 'origin'>): TinyHost {
    if (origin === null) return new TinyHost(id, this.#disk, this.#compacts);
    const host = this.hostOf(origin.state);
    host.take(origin.event.input);
    [host.sent, host.readIndex] = [[], null];
    return host;
  }

  #stateOf(host: TinyHost, origin: NodeState['origin']): NodeState {
    return cached(this.#states, hash('sha1', host.fingerprint(), 'base64'), (number) => {
      const { id, role, term, commit, configurationCommitted } = host.core.status();
      const [isLeader, log, diskLog] = [role === 'leader', host.staged.log, host.disk.log];
      return {
        number,
        id,
        isLeader,
        term,
        commit,
        log,
        diskLog,
        origin,
        isWriting: host.writes.length > 0,
        committed: textOf(log.slice(0, commit)),
        kind: cached(this.#kinds, `${id} ${isLeader} ${term} ${configurationCommitted} ${textOf(log)}`, Number),
        diskKind: cached(this.#kinds, textOf(diskLog), Number),
        results: new Map(),
      };
    });
  }
}

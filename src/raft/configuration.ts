/**
 * Configurations: their encoding in a log entry, and the list of those in force along the log.
 *
 * A configuration takes effect when its entry is appended, not when it is committed (thesis §4.1).
 * If the entry is cut off the log, the previous configuration must take effect again; so there is a
 * list by index instead of a single value.
 */
import { invariant, KvorumError } from '../errors.ts';
import type { Configuration, Entry, IndexedConfiguration, NodeId } from './types.ts';

/**
 * Configuration of a new replica. It accepts a log from any leader, and neither campaigns nor
 * votes.
 */
export const EMPTY_CONFIGURATION: Configuration = {
  voters: [],
  votersOutgoing: [],
  learners: [],
  learnersNext: [],
  autoLeave: false,
};

export function isVoter(configuration: Configuration, id: NodeId): boolean {
  return configuration.voters.includes(id) || configuration.votersOutgoing.includes(id);
}

/** All members that get the log, each once: voters of both sets, then learners. */
export function members(configuration: Configuration): NodeId[] {
  const { voters, votersOutgoing, learners, learnersNext } = configuration;
  return [...new Set([...voters, ...votersOutgoing, ...learners, ...learnersNext])];
}

const VERSION = 1;

/**
 * Encodes the `data` of a `config` entry: a version byte, then JSON. The entries are rare and
 * small, so readable is better than compact.
 */
export function encodeConfiguration(configuration: Configuration): Uint8Array {
  const { voters, votersOutgoing, learners, learnersNext, autoLeave, context } = configuration;
  // Fixed order of properties: the same configuration gives the same bytes on every node.
  const json = JSON.stringify({ voters, votersOutgoing, learners, learnersNext, autoLeave, context });
  const text = new TextEncoder().encode(json);
  const data = new Uint8Array(text.length + 1);
  data[0] = VERSION;
  data.set(text, 1);
  return data;
}

function idsOf(value: unknown): NodeId[] | undefined {
  if (!Array.isArray(value)) return undefined;
  const ids: NodeId[] = [];
  for (const id of value) {
    if (typeof id !== 'string') return undefined;
    ids.push(id);
  }
  return new Set(ids).size === ids.length ? ids : undefined;
}

/**
 * @throws KvorumError ERR_DATA_VERSION for a newer format, ERR_CORRUPT if `data` is not a
 * configuration.
 */
export function decodeConfiguration(data: Uint8Array): Configuration {
  if (data.length === 0) throw new KvorumError('ERR_CORRUPT', 'A configuration entry is empty');
  if (data[0] !== VERSION) {
    throw new KvorumError('ERR_DATA_VERSION', `Configuration entry has format ${data[0]}; known is ${VERSION}`);
  }
  let value: unknown;
  try {
    value = JSON.parse(new TextDecoder('utf-8', { fatal: true }).decode(data.subarray(1)));
  } catch (cause) {
    throw new KvorumError('ERR_CORRUPT', 'A configuration entry is not valid JSON', { cause });
  }
  if (typeof value !== 'object' || value === null) {
    throw new KvorumError('ERR_CORRUPT', 'A configuration entry is not an object');
  }
  const record = value as Record<string, unknown>;
  const voters = idsOf(record['voters']);
  const votersOutgoing = idsOf(record['votersOutgoing']);
  const learners = idsOf(record['learners']);
  const learnersNext = idsOf(record['learnersNext']);
  const autoLeave = record['autoLeave'];
  if (!voters || !votersOutgoing || !learners || !learnersNext || typeof autoLeave !== 'boolean') {
    throw new KvorumError('ERR_CORRUPT', 'A configuration entry lacks a member list');
  }
  const configuration: Configuration = { voters, votersOutgoing, learners, learnersNext, autoLeave };
  return record['context'] === undefined ? configuration : { ...configuration, context: record['context'] };
}

/**
 * Configurations along the log, oldest first. Never empty: the first one is in force from the
 * beginning of the log.
 */
export class Configurations {
  #list: IndexedConfiguration[];
  /**
   * Copies of the last item's fields, since each tick reads them. If V8 deprecates the shape of a
   * long-lived item, V8 deoptimizes the readers of that item again and again.
   */
  #current: Configuration;
  #currentIndex: number;
  #changed = false;
  /** Members of all listed configurations; null until needed. */
  #members: Set<NodeId> | null = null;

  constructor(initial: readonly IndexedConfiguration[]) {
    for (let i = 1; i < initial.length; i++) {
      invariant(initial[i - 1]!.index < initial[i]!.index, 'Configurations are not in the order of their indexes');
    }
    this.#list = initial.length > 0 ? [...initial] : [{ index: 0, configuration: EMPTY_CONFIGURATION }];
    ({ configuration: this.#current, index: this.#currentIndex } = this.#list.at(-1)!);
  }

  /** Newest configuration in the log. It is in force whether or not it is committed. */
  get current(): Configuration {
    return this.#current;
  }

  get currentIndex(): number {
    return this.#currentIndex;
  }

  /** Whether any listed configuration has this member, in whatever part. */
  includes(id: NodeId): boolean {
    this.#members ??= new Set(this.#list.flatMap(({ configuration }) => members(configuration)));
    return this.#members.has(id);
  }

  /** Configuration before `current`; null if it is no longer stored. */
  get previous(): Configuration | null {
    return this.#list.at(-2)?.configuration ?? null;
  }

  /** Configuration in force at `index`: the newest one at or before it. */
  at(index: number): Configuration {
    for (let i = this.#list.length - 1; i >= 0; i--) {
      if (this.#list[i]!.index <= index) return this.#list[i]!.configuration;
    }
    // The oldest stored configuration covers earlier indexes only if it is that of the beginning of
    // the log.
    return this.#list[0]!.configuration;
  }

  /** Puts the configuration of `entry` in force. The entry was just appended. */
  append(entry: Entry): void {
    invariant(
      entry.index > this.currentIndex,
      `Configuration at ${entry.index} is not newer than ${this.currentIndex}`,
    );
    this.#list.push({ index: entry.index, configuration: decodeConfiguration(entry.data) });
    this.#noteChange();
  }

  /**
   * Drops the configurations from index `from` on, since the log was cut there. Returns whether
   * there were any.
   */
  truncate(from: number): boolean {
    let length = this.#list.length;
    while (length > 1 && this.#list[length - 1]!.index >= from) length--;
    if (length === this.#list.length) return false;
    this.#list.length = length;
    this.#noteChange();
    return true;
  }

  /** Starts anew with the configuration of a snapshot that replaced the log. */
  reset(index: number, configuration: Configuration): void {
    this.#list = [{ index, configuration }];
    this.#noteChange();
  }

  /**
   * Drops the configurations that are not needed after a compaction up to `index`. The one in force
   * there stays, and so do all later ones.
   */
  compact(index: number): void {
    let drop = 0;
    while (drop + 1 < this.#list.length && this.#list[drop + 1]!.index <= index) drop++;
    if (drop === 0) return;
    this.#list.splice(0, drop);
    this.#noteChange();
  }

  #noteChange(): void {
    ({ configuration: this.#current, index: this.#currentIndex } = this.#list.at(-1)!);
    this.#changed = true;
    this.#members = null;
  }

  get changed(): boolean {
    return this.#changed;
  }

  /** Returns the whole list if it changed since the last call, else null. */
  takeChanged(): readonly IndexedConfiguration[] | null {
    if (!this.#changed) return null;
    this.#changed = false;
    return [...this.#list];
  }
}

/**
 * Publications are the records that this node publishes itself, with the time of the next
 * publication. Owners keep their records alive (§2.5) by republishing them after a third of their
 * lifetime.
 */
import { idText } from './id.ts';
import type { DhtId, RecordKind } from './types.ts';

export interface Publication {
  readonly kind: RecordKind;
  readonly key: DhtId;
  readonly value: Uint8Array;
  readonly seq: number;
  readonly ttlMs: number;
  dueMs: number;
}

export class Publications {
  readonly #limit: number;
  readonly #published = new Map<string, Publication>();

  constructor(limit: number) {
    this.#limit = limit;
  }

  get size(): number {
    return this.#published.size;
  }

  get(kind: RecordKind, key: DhtId): Publication | undefined {
    return this.#published.get(nameOf(kind, key));
  }

  /** Adds or replaces a publication. Returns false if there are too many. */
  set(publication: Publication): boolean {
    const name = nameOf(publication.kind, publication.key);
    if (this.#published.size >= this.#limit && !this.#published.has(name)) return false;
    this.#published.set(name, publication);
    return true;
  }

  delete(kind: RecordKind, key: DhtId): boolean {
    return this.#published.delete(nameOf(kind, key));
  }

  /** Gives all publications another `seq`, and makes them due. */
  renumber(seq: number, nowMs: number): void {
    for (const [name, publication] of this.#published) this.#published.set(name, { ...publication, seq, dueMs: nowMs });
  }

  due(nowMs: number): readonly Publication[] {
    const due: Publication[] = [];
    for (const publication of this.#published.values()) if (publication.dueMs <= nowMs) due.push(publication);
    return due;
  }
}

function nameOf(kind: RecordKind, key: DhtId): string {
  return `${kind} ${idText(key)}`;
}

/**
 * A model of PostgreSQL on simulated time: fences, isolation levels, and commits that outlast their
 * connection.
 */
import { FENCE_SQL, type EntityOptions } from '../../../src/client/index.ts';
import type { Random, SimCluster } from '../../../src/testing/index.ts';
import type { LinkedClient } from './lock-link.ts';

interface Connection {
  query(text: string, values?: unknown[]): Promise<{ rows: unknown[] }>;
  release(): void;
}

export class ModelDatabase {
  readonly rows = new Map<string, number[]>();
  readonly #cluster: SimCluster;
  readonly #random: Random;
  readonly #claims = new Map<number, number>();

  constructor(cluster: SimCluster, random: Random) {
    this.#cluster = cluster;
    this.#random = random;
  }

  table(link: LinkedClient['link']): EntityOptions<number[], Connection> {
    return {
      db: { connect: async () => this.#connect(link) },
      load: async (connection, id) => (await connection.query('load', [id])).rows[0] as number[] | undefined,
      save: (connection, id, list) => connection.query('save', [id, list]),
    };
  }

  /** Changes a row in one statement, without the fence. */
  write(id: string, change: (list: number[]) => number[]): number[] {
    return this.rows.set(id, change([...(this.rows.get(id) ?? [])])).get(id)!;
  }

  #connect(link: LinkedClient['link']): Connection {
    let isCurrent = (): boolean => false;
    let saved: [string, number[]] | null = null;
    let snapshot: ReadonlyMap<string, number[]> | null = null;
    const isInConflict = (): boolean =>
      saved !== null && (snapshot ?? this.rows).get(saved[0]) !== this.rows.get(saved[0]);
    // A claim has ended the transactions of earlier holders.
    const commit = (): unknown => isCurrent() && !isInConflict() && (saved === null || this.rows.set(...saved));
    const execute = (text: string, values: unknown[]): unknown[] => {
      const [id, shard, token] = values as [string, number, number];
      if (text === FENCE_SQL.postgres.claim) this.#claims.set(shard, Math.max(token, this.#claims.get(shard) ?? 0));
      if (text.includes('kvorum_fence')) {
        if (token === undefined) return [{ token: this.#claims.get(shard) }];
        isCurrent = () => this.#claims.get(shard) === token;
        return isCurrent() ? [{ token }] : [];
      }
      if (text === 'begin isolation level repeatable read') snapshot = new Map(this.rows);
      if (text === 'save') saved = values as [string, number[]];
      if (text !== 'commit') return text === 'load' ? [(snapshot ?? this.rows).get(id)] : [];
      if (isInConflict()) throw Object.assign(new Error('could not serialize access'), { code: '40001' });
      if (link.losesAnswers || this.#random.chance(0.03))
        this.#cluster.time.schedule(this.#random.float() * 40, commit);
      else if (commit()) return [];
      throw new Error('Connection terminated unexpectedly');
    };
    const travel = (): Promise<void> => new Promise((resolve) => void link.after(this.#random.float() * 2, resolve));
    return {
      async query(text, values = []) {
        await travel();
        const rows = execute(text, values);
        await travel();
        return { rows };
      },
      release: () => undefined,
    };
  }
}

/**
 * ReadFloor has the lowest revision at which the owner of a shard may read a member's own state,
 * which saves the round trip of a linearizable read (ADR 0115).
 *
 * A watch event proves that its revision is committed, but the event may come late. For example,
 * an order starts at revision 10, a scan finds it, and its step `charge` is stored at 12. Then the
 * event of revision 10 arrives. A member that has only applied 11 shows an order that has not
 * begun, and `charge` would run again.
 *
 * The rule: the owner reads at or after every event, read and commit that it has had under its
 * grant. If it may lack the revision of a commit, it reads linearizably. That is the case while a
 * commit is under way. It is also the case after a takeover, a failed commit or a gap of a watch,
 * until a linearizable read has ended.
 *
 * A local read may lack the newer writes of other processes. So use it only where a watch event
 * follows each such write, and never to conclude that nothing was written until now.
 */
import type { Client, ReadOptions, Shard } from '../client/index.ts';

/** Options of a read. Empty for a linearizable read. */
export type LocalRead = Pick<ReadOptions, 'minRevision'>;

interface AtRevision {
  readonly revision: number;
}

export class ReadFloor {
  /** Only grows. If the cluster goes back, no member has this revision, and so no read is local. */
  #revision = 0;
  /** `#revision` covers all commits that have ended. At first, it lacks those of earlier owners. */
  #isComplete = false;
  #resets = 0;
  #openCommits = 0;

  /** Called with the revision of each event, before the owner acts on the event. */
  raise(revision: number): void {
    this.#revision = Math.max(this.#revision, revision);
  }

  /** The next read must have all writes until now, whose revisions the owner does not know. */
  reset(): void {
    this.#isComplete = false;
    this.#resets++;
  }

  /** Notes a commit that was just sent, and returns the same promise. */
  track<T extends AtRevision>(commit: Promise<T>): Promise<T> {
    this.#openCommits++;
    void commit.then(
      ({ revision }) => {
        this.#openCommits--;
        this.raise(revision);
      },
      () => {
        this.#openCommits--;
        this.reset();
      },
    );
    return commit;
  }

  /** Returns the options for a read that is sent now. */
  options(client: Client): LocalRead {
    return this.#isComplete && this.#openCommits === 0 ? localRead(client, this.#revision) : {};
  }

  /** Calls `read` with these options. */
  async read<T extends AtRevision>(client: Client, read: (options: LocalRead) => Promise<T>): Promise<T> {
    const options = this.options(client);
    if (options.minRevision === undefined) return await this.readLatest(() => read(options));
    const result = await read(options);
    this.raise(result.revision);
    return result;
  }

  /** Calls `read`, which must be linearizable. It resolves with null if it has read nothing. */
  async readLatest<T extends AtRevision | null>(read: () => Promise<T>): Promise<T> {
    const resets = this.#resets;
    const result = await read();
    if (result === null) return result;
    this.raise(result.revision);
    // A read that began before a reset may lack the write that has caused the reset.
    if (resets === this.#resets) this.#isComplete = true;
    return result;
  }
}

/** Each grant has a `Shard` of its own, so no floor survives a handoff or a restore. */
const floors = new WeakMap<Shard, ReadFloor>();

/** Returns the floor that all parts of a service share for the grant of a shard. */
export function floorOf(shard: Shard): ReadFloor {
  return floors.getOrInsertComputed(shard, () => new ReadFloor());
}

/** Returns the options of a local read. `kvorum-client` 0.10.0 would warn of an unknown option. */
export function localRead(client: Partial<Client>, minRevision: number): LocalRead {
  return client.codecForKit === undefined ? {} : { minRevision };
}

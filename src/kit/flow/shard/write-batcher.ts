/**
 * Combines the writes of many runs into few commits. A write begins at once if few are under way.
 * The other writes wait, and then share a commit. Unless they fill a commit, they also wait for a
 * large commit to end, for its copy in the database, and for its runs to write again.
 */
import { MAX_TXN_OPERATIONS } from '../../../api/client-limits.ts';
import type { Operation, Shard } from '../../../client/index.ts';
import { ownedShard } from '../../cells/cell-shard.ts';
import { floorOf } from '../../read-floor.ts';
import type { KitContext } from '../../types.ts';
import type { JournalCopies } from '../copies/journal-copies.ts';
import { writeOwned, type OwnedWriteOptions } from './owned-writes.ts';

/** Makes the operations of a write. It is called again if they have to be sent again. */
type MakeOperations = () => readonly Operation[] | Promise<readonly Operation[]>;

type Copies = Pick<JournalCopies, 'pending'>;

interface WaitingWrite {
  readonly shard: Shard;
  readonly make: MakeOperations;
  readonly operations: readonly Operation[];
  readonly options: OwnedWriteOptions;
  readonly resolve: (isWritten: boolean) => void;
}

/** Number of commits at the same time. More of them would contain less, and cost more. */
const MAX_COMMITS = 2;
/** Minimum number of writes in a large commit. Fewer runs gain less than a wait for them costs. */
const LARGE_FROM_WRITES = 4;
/** Time for the runs of a large commit to write again: the shortest timer. */
const RETURN_MS = 1;
/** Size of the values in a shared commit, in characters. */
const MAX_LENGTH = 256 * 1024;
/** After this time, each write is repeated on its own. */
const TIMEOUT = '5s';

export class WriteBatcher {
  readonly #context: KitContext;
  readonly #copies: Copies | undefined;
  #waiting: WaitingWrite[] = [];
  #waitingOperations = 0;
  #waitingLength = 0;
  #commits = 0;
  /** Large commits that are under way, or whose runs may still return. */
  #largeCommits = 0;

  constructor(context: KitContext, copies?: Copies) {
    this.#context = context;
    this.#copies = copies;
  }

  /**
   * Writes as the owner of the shard, until the outcome is certain. Resolves with false if the
   * shard was lost.
   */
  async write(shard: Shard, make: MakeOperations, options: OwnedWriteOptions = {}): Promise<boolean> {
    let operations: readonly Operation[];
    try {
      operations = await make();
    } catch {
      return await writeOwned(this.#context, shard, make, options);
    }
    return await new Promise((resolve) => {
      this.#waiting.push({ shard, make, operations, options, resolve });
      this.#waitingOperations += operations.length;
      this.#waitingLength += lengthOf(operations);
      this.#commitNext();
    });
  }

  #commitNext(): void {
    while (this.#isCommitDue) void this.#commit(this.#takeBatch());
  }

  get #isCommitDue(): boolean {
    if (this.#commits >= MAX_COMMITS || this.#waiting.length === 0) return false;
    return (
      this.#largeCommits === 0 || this.#waitingOperations >= MAX_TXN_OPERATIONS || this.#waitingLength >= MAX_LENGTH
    );
  }

  #takeBatch(): readonly WaitingWrite[] {
    let operations = 0;
    let length = 0;
    let count = 0;
    for (const write of this.#waiting) {
      operations += write.operations.length;
      length += lengthOf(write.operations);
      if (count > 0 && (operations > MAX_TXN_OPERATIONS || length > MAX_LENGTH)) break;
      count++;
      this.#waitingOperations -= write.operations.length;
      this.#waitingLength -= lengthOf(write.operations);
    }
    return this.#waiting.splice(0, count);
  }

  async #commit(writes: readonly WaitingWrite[]): Promise<void> {
    const isLarge = writes.length >= LARGE_FROM_WRITES;
    this.#commits++;
    if (isLarge) this.#largeCommits++;
    const isWritten = await this.#tryTogether(writes);
    this.#commits--;
    if (isLarge) this.#endLargeSoon();
    this.#commitNext();
    for (const { shard, make, options, resolve } of writes) {
      // One of the shards may have been lost, and the others have to be written all the same.
      if (isWritten) resolve(true);
      else void writeOwned(this.#context, shard, make, options).then(resolve);
    }
  }

  #endLargeSoon(): void {
    const end = (): void => {
      this.#largeCommits--;
      this.#commitNext();
    };
    this.#context.environment.after(RETURN_MS, () => {
      const copied = this.#copies?.pending ?? null;
      if (copied === null) end();
      // The runs return in the same turn as their copy.
      else void copied.then(() => process.nextTick(end));
    });
  }

  async #tryTogether(writes: readonly WaitingWrite[]): Promise<boolean> {
    const shards = new Set(writes.map(({ shard }) => shard));
    const then = writes.flatMap(({ operations }) => operations);
    try {
      const guards = [...shards].map((shard) => ownedShard(shard));
      const conditions = [...guards, ...writes.flatMap(({ options }) => options.once ?? [])];
      const commit = this.#context.client.txn({ if: conditions, then }, { timeout: TIMEOUT });
      for (const shard of shards) void floorOf(shard).track(commit);
      return (await commit).succeeded;
    } catch {
      // Each write is repeated, and reports its own error.
      return false;
    }
  }
}

function lengthOf(operations: readonly Operation[]): number {
  return operations.reduce((sum, operation) => sum + (operation.type === 'put' ? operation.value.length : 0), 0);
}

/** RequestReader reads the requests of operators for one run, also while the run is loading. */
import type { Journal } from '../stored/journal.ts';
import type { KitContext } from '../../types.ts';
import type { ReceivedRequest, RepairInbox } from './repair-inbox.ts';

interface InboxOwner {
  readonly context: KitContext;
  readonly repairs: RepairInbox;
}

interface RequestedRun {
  readonly flow: { readonly name: string };
  readonly id: string;
  readonly hasLeft: boolean;
}

export class RequestReader {
  /** Key of the run. */
  readonly key: string;
  readonly unanswered = new Set<ReceivedRequest>();
  /** Unanswered requests that do not wait for the end of an attempt, the oldest first. */
  waiting: readonly ReceivedRequest[] = [];
  readonly #owner: InboxOwner;
  readonly #run: RequestedRun;
  /** Keys of the requests that were read. */
  readonly #read = new Set<string>();

  constructor(owner: InboxOwner, run: RequestedRun) {
    this.#owner = owner;
    this.#run = run;
    this.key = owner.context.keys.run(run.flow.name, run.id);
  }

  get hasAny(): boolean {
    return this.#owner.repairs.of(this.key) !== undefined;
  }

  /**
   * Reads the new requests, and answers those for runs that have ended. `journal`: the run as it
   * was read at `revision`, or null if there was none.
   */
  async read(journal: Journal | null, revision: number): Promise<void> {
    const { repairs } = this.#owner;
    for (const key of repairs.of(this.key) ?? []) {
      if (this.#read.has(key)) continue;
      const request = await repairs.read(this.key, key);
      if (this.#run.hasLeft) return;
      if (request === null) continue;
      const { createRevision = request.revision } = request;
      if (createRevision === journal?.createRevision) {
        this.unanswered.add(request);
        this.waiting = [...this.waiting, request].toSorted((a, b) => a.revision - b.revision);
      } else if (createRevision <= revision) this.#answerLate(request);
      // Otherwise the request is for the next run of this id.
      this.#read.add(key);
    }
  }

  /** Answers a request whose run has ended. */
  #answerLate(request: ReceivedRequest): void {
    const { repairs } = this.#owner;
    if (request.action === 'continue' || request.action === 'restart') return repairs.drop(this.key, request);
    const name = { flow: this.#run.flow.name, id: this.#run.id };
    repairs.refuse(name, request, { code: 'ERR_RUN_FINISHED', message: 'it has ended before the request arrived' });
  }
}

/**
 * SnapshotInstaller takes a received snapshot through the decision of the core, the switch on disk,
 * and the load of its state machine.
 *
 * A repair is read back and verified before the core learns of it. So the old state is deleted only
 * when the new one is known to be good.
 */
import { invariant, KvorumError } from '../../errors.ts';
import type { Machine } from '../../machine/machine.ts';
import type { NodeId, RaftCore, Ready } from '../../raft/types.ts';
import type { ReplicaStore } from '../../storage/types.ts';
import type { StateTrust } from './repair/state-trust.ts';
import { describeDamage, readSteps, verified } from './repair/verified-snapshot.ts';
import type { ReceivedSnapshot } from './snapshots.ts';

export interface SnapshotInstallerOptions {
  readonly id: NodeId;
  readonly core: RaftCore;
  readonly store: ReplicaStore;
  readonly trust: StateTrust;
  /** Index up to which the state machine in use has applied entries. */
  readonly appliedIndex: () => number;
  /** Resolves when a step of background work may run. */
  readonly turn: () => Promise<void>;
  /** Runs an input of the core, and asks the loop for a turn. */
  readonly input: (action: () => void) => void;
  readonly load: () => Promise<Machine>;
  readonly loaded: (machine: Machine) => void;
  readonly repairFailed: (error: unknown) => void;
  /** An error after which this node must stop. */
  readonly failed: (error: unknown) => void;
}

export class SnapshotInstaller {
  readonly #options: SnapshotInstallerOptions;
  #phase: 'idle' | 'verifying' | 'deciding' | 'loading' = 'idle';
  /** Null while idle. */
  #received: ReceivedSnapshot | null = null;
  #replacements = 0;
  #isClosed = false;

  constructor(options: SnapshotInstallerOptions) {
    this.#options = options;
  }

  /** A received snapshot waits for its decision. Another transfer would replace its records. */
  get isUndecided(): boolean {
    return this.#phase === 'verifying' || this.#phase === 'deciding';
  }

  get isLoading(): boolean {
    return this.#phase === 'loading';
  }

  get isRepairing(): boolean {
    return this.#received?.isRepair === true;
  }

  /** Number of snapshots that may have begun to replace the files of the state, in this process. */
  get replacements(): number {
    return this.#replacements;
  }

  received(snapshot: ReceivedSnapshot): void {
    if (this.#isClosed || this.#phase !== 'idle') return snapshot.receiver.discard();
    this.#received = snapshot;
    if (snapshot.isRepair) return void this.#repair(snapshot);
    this.#phase = 'deciding';
    const { core, id: to, input } = this.#options;
    const { from, term, meta } = snapshot;
    input(() => core.step({ type: 'InstallSnapshot', from, to, term, snapshot: meta }));
  }

  async #repair({ meta, receiver, term }: ReceivedSnapshot): Promise<void> {
    const { appliedIndex, core, input, repairFailed, trust, turn } = this.#options;
    this.#phase = 'verifying';
    try {
      const stored = verified(receiver.open());
      try {
        for await (const _ of readSteps(stored)) await turn();
      } finally {
        stored.close();
      }
    } catch (error) {
      if (this.#isClosed) return;
      this.#drop();
      return repairFailed(error);
    }
    if (this.#isClosed) return;
    this.#phase = 'deciding';
    // If the snapshot is refused, the member asks for another one.
    input(() => trust.mark !== null && meta.index >= appliedIndex() && core.restore(meta, term));
  }

  /**
   * Stages the snapshot of a Ready, which must be committed with a sync. Returns the action for the
   * end of that write.
   */
  install({ snapshot, restored }: Pick<Ready, 'snapshot' | 'restored'>): () => void {
    const meta = (snapshot ?? restored)!;
    const received = this.#received;
    invariant(
      this.#phase === 'deciding' && received?.meta.index === meta.index && received.meta.term === meta.term,
      'the core switches to a snapshot that was not received',
    );
    if (received.isRepair || this.#options.store.state.flushed.index === 0) this.#replacements++;
    received.receiver.stageInstall(meta);
    if (snapshot !== null) this.#options.store.log.reset(meta.index, meta.term);
    this.#phase = 'loading';
    if (received.isRepair) this.#options.trust.replacing();
    return () => void this.#load(received).catch((error: unknown) => this.#options.failed(error));
  }

  async #load({ isRepair }: ReceivedSnapshot): Promise<void> {
    const { load, loaded, trust } = this.#options;
    let machine: Machine;
    try {
      machine = await load();
    } catch (error) {
      // The budget closes with the node, which then has no use for the state.
      if (this.#isClosed || KvorumError.is(error, 'ERR_CLOSED')) return;
      if (!KvorumError.is(error, 'ERR_CORRUPT')) throw error;
      if (isRepair) {
        trust.notRepaired(describeDamage(error));
        this.#options.repairFailed(error);
      } else trust.lost(describeDamage(error));
      return this.#end();
    }
    if (this.#isClosed) return;
    this.#end();
    loaded(machine);
    if (isRepair) trust.repaired();
  }

  /** Drops a snapshot that the core has refused. Its decision comes with the next Ready. */
  afterTurn(): void {
    if (this.#phase === 'deciding' && !this.#options.core.hasReady()) this.#drop();
  }

  #drop(): void {
    this.#received?.receiver.discard();
    this.#end();
  }

  #end(): void {
    this.#phase = 'idle';
    this.#received = null;
  }

  close(): void {
    this.#isClosed = true;
  }
}

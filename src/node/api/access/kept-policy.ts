/**
 * KeptPolicy has a copy of the access policy beside the log. A member that has lost its state still
 * serves its metrics and its view of the cluster, and decides by this copy who may see them.
 */
import { AccessRules, type AccessRecord } from '../../../machine/access/policy.ts';
import type { NodeRecords } from '../../../storage/types.ts';
import { loadCaughtUpAt, stageCaughtUpAt } from '../../records/join-records.ts';
import type { Replica } from '../../replica/replica.ts';
import type { MemberPart } from '../../types/member-part.ts';

const RECORD = 'access/kept';

interface Kept {
  readonly revision: number;
  /** JSON, since the names of principals are keys of objects, which msgpack may change. */
  readonly record: string;
}

export interface KeptPolicyOptions {
  readonly replica: Pick<Replica, 'machine' | 'trust' | 'loading' | 'caughtUp'>;
  readonly records: NodeRecords;
  /** Something was staged for the next commit of the store, which need not be synced. */
  readonly staged: () => void;
}

export class KeptPolicy implements MemberPart {
  readonly #options: KeptPolicyOptions;
  #kept: Kept | undefined;
  #rules: AccessRules | null = null;
  #caughtUpAt: number | null;

  constructor(options: KeptPolicyOptions) {
    this.#options = options;
    this.#kept = options.records.get(RECORD) as Kept | undefined;
    this.#caughtUpAt = loadCaughtUpAt(options.records);
  }

  /**
   * False until a member that has joined has caught up once, whatever restarts come between. Its
   * state replays the past of the cluster until then, in which everything may have been allowed.
   */
  get isKnown(): boolean {
    const { caughtUp, machine, trust } = this.#options.replica;
    if (this.#caughtUpAt === null) return caughtUp;
    return machine.appliedIndex >= this.#caughtUpAt || !trust.isUsable;
  }

  /** Returns the policy of the state, or the copy while the state cannot be used. */
  rules(): AccessRules | null {
    const { replica } = this.#options;
    if (replica.trust.isUsable || this.#kept === undefined) return replica.machine.access;
    return (this.#rules ??= new AccessRules(JSON.parse(this.#kept.record) as AccessRecord));
  }

  /** Renews the copy if the policy has changed. Called periodically. */
  tick(): void {
    const { records, replica, staged } = this.#options;
    const { machine } = replica;
    if (!this.isKnown) return;
    if (this.#caughtUpAt === null) {
      stageCaughtUpAt(records, (this.#caughtUpAt = machine.appliedIndex));
      staged();
    }
    const revision = machine.accessRevision;
    if (revision === (this.#kept?.revision ?? 0) || replica.trust.mark !== null || replica.loading) return;
    const { access } = machine;
    this.#kept = access === null ? undefined : { revision, record: JSON.stringify(access.record) };
    this.#rules = null;
    records.set(RECORD, this.#kept);
    staged();
  }
}

/** Members of the fake node: a table that accepts every change at once. */
import { KvorumError } from '../../../src/errors.ts';
import type {
  CallOptions,
  JoinToken,
  JoinTokenOptions,
  MemberAnswer,
  MemberInfo,
  Members,
  NewMember,
  UpgradeAnswer,
} from '../../../src/api/kvorum-node.ts';
import { textOfMembers } from '../../../src/node/membership/member-api.ts';
import { Observation } from '../../../src/node/api/observation.ts';
import type { Enter } from './fake-node.ts';

const NOW = 1_800_000_000_000;
const HOUR_MS = 3_600_000;

export class FakeMembers implements Members {
  /** Aborted when the node closes. */
  readonly closed = new AbortController();
  readonly #watchers = new Set<() => void>();
  readonly #enter: Enter;
  readonly #members: MemberInfo[];
  #nextId = 102;

  constructor(enter: Enter, first: MemberInfo) {
    this.#enter = enter;
    this.#members = [first];
  }

  get current(): readonly MemberInfo[] {
    return this.#members;
  }

  list(options?: CallOptions): Promise<readonly MemberInfo[]> {
    return this.#call('members.list', [], options, () => [...this.#members]);
  }

  watch(options: { readonly signal?: AbortSignal } = {}): Observation<readonly MemberInfo[]> {
    return new Observation<readonly MemberInfo[]>({
      begin: async () => void (await this.list(options)),
      read: () => [...this.#members],
      text: textOfMembers,
      subscribe: (changed) => {
        this.#watchers.add(changed);
        return () => this.#watchers.delete(changed);
      },
      signals: options.signal === undefined ? [this.closed.signal] : [options.signal, this.closed.signal],
    });
  }

  /** Changes what the node reports of another member. */
  show(name: string, change: Partial<MemberInfo>): void {
    const found = this.#find(name);
    this.#members[this.#members.indexOf(found)] = { ...found, ...change };
    for (const changed of this.#watchers) changed();
  }

  add(member: NewMember, options?: CallOptions): Promise<MemberAnswer> {
    return this.#call('members.add', [member], options, () => {
      const { name, peerId, address } = member;
      const added: MemberInfo = {
        id: String(this.#nextId++),
        name,
        peerId,
        role: 'learner',
        addresses: [address],
        http: null,
        pid: null,
        health: 'suspect',
        matchIndex: null,
        appliedIndex: null,
        metadata: null,
        incarnation: null,
        version: null,
        featureLevel: null,
        protocols: null,
      };
      this.#members.push(added);
      return answerOf(added);
    });
  }

  promote(member: string, options?: CallOptions): Promise<MemberAnswer> {
    return this.#call('members.promote', [member], options, () => answerOf(this.#become(this.#find(member), 'voter')));
  }

  demote(member: string, options?: CallOptions): Promise<MemberAnswer> {
    return this.#call('members.demote', [member], options, () => answerOf(this.#become(this.#find(member), 'learner')));
  }

  replace(member: string, by: string, options?: CallOptions): Promise<MemberAnswer> {
    return this.#call('members.replace', [member, by], options, () => {
      const [old, other] = [this.#find(member), this.#find(by)];
      this.#drop(old);
      return answerOf(this.#become(other, 'voter'));
    });
  }

  remove(member: string, options?: CallOptions): Promise<{ readonly removed: boolean }> {
    return this.#call('members.remove', [member], options, () => {
      const found = this.#members.find(({ id, name }) => id === member || name === member);
      if (found === undefined) return { removed: false };
      this.#drop(found);
      return { removed: true };
    });
  }

  upgrade(options?: CallOptions): Promise<UpgradeAnswer> {
    return this.#call('members.upgrade', [], options, () => ({ featureLevel: 3, changed: true }));
  }

  createToken(options: JoinTokenOptions = {}): Promise<JoinToken> {
    const { ttlMs = HOUR_MS, role = 'any' } = options;
    return this.#call('members.createToken', [], options, () => ({ token: `kvt-${role}`, expiresMs: NOW + ttlMs }));
  }

  async #call<T>(method: string, args: unknown[], options: CallOptions | undefined, answer: () => T): Promise<T> {
    const scripted = await this.#enter(method, args, options ?? {});
    return scripted === undefined ? answer() : (scripted as T);
  }

  #find(member: string): MemberInfo {
    const found = this.#members.find(({ id, name }) => id === member || name === member);
    if (found === undefined) throw new KvorumError('ERR_NOT_FOUND', `there is no member "${member}"`);
    return found;
  }

  #become(member: MemberInfo, role: 'voter' | 'learner'): MemberInfo {
    const changed = { ...member, role };
    this.#members[this.#members.indexOf(member)] = changed;
    return changed;
  }

  #drop(member: MemberInfo): void {
    this.#members.splice(this.#members.indexOf(member), 1);
  }
}

function answerOf({ id, name, role }: MemberInfo): MemberAnswer {
  return { id, name, role: role === 'voter' ? 'voter' : 'learner' };
}

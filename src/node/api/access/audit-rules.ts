/**
 * Audit rule of each call: when it is recorded, and the key or name that it is about. The types
 * demand a row for each call. Values are never taken from the arguments.
 */
import type { KeySpan, TxnAnswer, TxnRequest, TxnRequestStep, WatchOptions } from '../../../api/coordination.ts';
import type { NodeAccess, PolicyEdit } from '../../../api/access.ts';
import {
  GROUP_CALLS,
  type ArgumentKind,
  type ArgumentTypes,
  type CallGroups,
  type CallSpec,
  type DirectCall,
} from '../../../api/call-table.ts';
import type { LeaseRequest, NestedOutcome, NestedStep, NestedTxn } from '../../../api/etcd-calls.ts';
import type { Key, ListOptions } from '../../../api/kvorum-node.ts';
import { keyToBytes } from '../../../kv/keys.ts';
import { allSteps, hasTooManyOperations, isReadOnly } from '../../../kv/nested/check.ts';
import type { KeyRange } from '../../../kv/types.ts';

/**
 * `always`: each call is recorded, whatever its outcome. `writes`: only if the audit log has all
 * writes. `refusals`: only if the call is refused, as with all others.
 */
export type RecordedWhen = 'always' | 'writes' | 'refusals';

export interface AuditRule {
  readonly recorded: RecordedWhen | ((...args: never[]) => RecordedWhen);
  /** Fields with the key, the range, the name or the id. `answer`: null for a failed call. */
  readonly subject: (args: readonly never[], answer: never) => object;
}

const NOTHING = {};

export const DIRECT_AUDIT: { readonly [K in DirectCall]: AuditRule } = {
  put: { recorded: 'writes', subject: ([key]: readonly Key[]) => ({ key: textOfKey(key!) }) },
  get: { recorded: 'refusals', subject: ([key]: readonly Key[]) => ({ key: textOfKey(key!) }) },
  delete: { recorded: 'writes', subject: ([key]: readonly Key[]) => ({ key: textOfKey(key!) }) },
  deleteRange: { recorded: 'always', subject: ([span]: readonly KeySpan[]) => textOfSpan(span!) },
  list: { recorded: 'refusals', subject: ([options]: readonly ListOptions[]) => textOfSpan(options ?? {}) },
  txn: { recorded: recordedOfTxn, subject: subjectOfTxn },
  nestedTxn: { recorded: recordedOfNested, subject: subjectOfNested },
  leaseGrantAs: { recorded: 'writes', subject: ([request]: readonly LeaseRequest[]) => ({ lease: request!.id }) },
  leaseKeys: { recorded: 'refusals', subject: ([lease]: readonly string[]) => ({ lease }) },
  hashHistory: { recorded: 'refusals', subject: () => NOTHING },
  watch: { recorded: 'refusals', subject: ([options]: readonly WatchOptions[]) => textOfSpan(options ?? {}) },
  compact: { recorded: 'writes', subject: ([upTo]: readonly number[]) => ({ upTo }) },
  snapshot: { recorded: 'always', subject: () => NOTHING },
  confirmBackup: { recorded: 'always', subject: () => NOTHING },
  findings: { recorded: 'refusals', subject: () => NOTHING },
  checkDisk: { recorded: 'refusals', subject: () => NOTHING },
  cluster: { recorded: 'refusals', subject: () => NOTHING },
  head: { recorded: 'refusals', subject: () => NOTHING },
  transferLeadership: {
    recorded: 'always',
    subject: ([to]: readonly (string | undefined)[]) => ({ name: to ?? null }),
  },
};

/** Renewals are no writes. They are repeated every few seconds for as long as a service runs. */
const GROUP_RECORDED: {
  readonly [G in keyof CallGroups]: { readonly [M in keyof CallGroups[G]]: RecordedWhen };
} = {
  leases: { grant: 'writes', renew: 'refusals', revoke: 'always', get: 'refusals', list: 'refusals' },
  locks: {
    acquire: 'writes',
    renew: 'refusals',
    release: 'writes',
    get: 'refusals',
    list: 'refusals',
    break: 'always',
    breakHolder: 'always',
  },
  elections: { campaign: 'writes', proclaim: 'writes', resign: 'writes', get: 'refusals', observe: 'refusals' },
  barriers: { enter: 'writes', get: 'refusals' },
  counters: { add: 'writes', get: 'refusals', delete: 'writes' },
  members: {
    add: 'always',
    promote: 'always',
    demote: 'always',
    replace: 'always',
    remove: 'always',
    createToken: 'always',
    list: 'refusals',
    watch: 'refusals',
    upgrade: 'always',
  },
  dht: { get: 'refusals', put: 'writes', providers: 'refusals', lookup: 'refusals' },
  shards: {
    create: 'writes',
    configure: 'writes',
    delete: 'writes',
    list: 'refusals',
    get: 'refusals',
    watch: 'refusals',
    join: 'writes',
    sync: 'refusals',
    leave: 'writes',
    move: 'writes',
  },
  inspect: {
    stats: 'refusals',
    events: 'refusals',
    versions: 'refusals',
    revisionAt: 'refusals',
    locks: 'refusals',
    leases: 'refusals',
    counters: 'refusals',
    shardLoads: 'refusals',
    shardHistory: 'refusals',
    usage: 'refusals',
  },
};

/** Access calls that a caller can make. The others ask for its own permissions. */
export const ACCESS_AUDIT = {
  get: { recorded: 'refusals', subject: () => NOTHING },
  apply: { recorded: 'always', subject: () => NOTHING },
  edit: { recorded: 'always', subject: ([edit]: readonly PolicyEdit[]) => edit!.subject },
  logIn: {
    recorded: 'always',
    subject: ([name]: readonly string[], answer: { readonly id: string } | null) => ({ name, id: answer?.id ?? null }),
  },
  createToken: {
    recorded: 'always',
    subject: ([name]: readonly string[], answer: { readonly id: string } | null) => ({ name, id: answer?.id ?? null }),
  },
  revoke: {
    recorded: 'always',
    subject: ([token]: readonly string[], answer: { readonly id: string } | null) => ({ id: answer?.id ?? token }),
  },
} as const satisfies { readonly [K in keyof NodeAccess]?: AuditRule };

/** Arguments that name something. All others are left out, because they may have values. */
const NAMES: { readonly [K in ArgumentKind]?: (argument: ArgumentTypes[K]) => object } = {
  name: (name) => ({ name }),
  member: (name) => ({ name }),
  space: (name) => ({ name }),
  lease: (lease) => ({ lease }),
  by: (by) => ({ by }),
  key: (key) => ({ key }),
  kvKey: (key) => ({ key: textOfKey(key) }),
  newMember: ({ name, peerId }) => ({ name, peerId }),
  target: (target) => ({ key: typeof target === 'string' ? target : target.node }),
  shardMove: ({ shard, to }) => ({ shard, to }),
};

export function groupAudit(group: keyof CallGroups, method: string): AuditRule {
  const { takes } = (GROUP_CALLS[group] as Readonly<Record<string, CallSpec>>)[method]!;
  const kinds: readonly ArgumentKind[] = takes;
  return {
    recorded: (GROUP_RECORDED[group] as Readonly<Record<string, RecordedWhen>>)[method]!,
    subject: (args) =>
      Object.assign(
        {},
        ...kinds.map((kind, at) => (NAMES[kind] as ((argument: unknown) => object) | undefined)?.(args[at])),
      ) as object,
  };
}

function recordedOfTxn({ then = [], else: otherwise = [] }: TxnRequest): RecordedWhen {
  const steps = [...then, ...otherwise];
  if (steps.some((step) => 'delete' in step && !('key' in step.delete))) return 'always';
  if (steps.some((step) => 'put' in step && isKitRequest(step.put.key))) return 'always';
  return steps.some(isChange) ? 'writes' : 'refusals';
}

/** Keys with which operators request the repair of a run, or of a parked event, of `kvorum/kit`. */
const KIT_REQUEST = /kit\/s\/[^/]+\/(?:w\/\d+\/\+Infinity|q\/\d+)\//u;

function isKitRequest(key: Key): boolean {
  return KIT_REQUEST.test(textOfKey(key));
}

/** Changes of the branch that has run, or of both if that is not known. */
function subjectOfTxn([request]: readonly TxnRequest[], answer: TxnAnswer | null): object {
  const { then = [], else: otherwise = [] } = request!;
  const steps = answer === null ? [...then, ...otherwise] : answer.succeeded ? then : otherwise;
  return {
    changes: steps.filter(isChange).map((step) => {
      if ('put' in step) return { put: textOfKey(step.put.key) };
      if ('add' in step) return { put: textOfKey(step.add.key) };
      return { delete: 'key' in step.delete ? textOfKey(step.delete.key) : textOfSpan(step.delete) };
    }),
  };
}

function isChange(step: TxnRequestStep): step is Exclude<TxnRequestStep, { get: unknown } | { range: unknown }> {
  return 'put' in step || 'add' in step || 'delete' in step;
}

function recordedOfNested(txn: NestedTxn): RecordedWhen {
  if (hasTooManyOperations(txn) || isReadOnly(txn)) return 'refusals';
  return allSteps(txn).some((step) => step.type === 'delete' && !isOneKey(step)) ? 'always' : 'writes';
}

/** Changes of the branches that have run, or of all if that is not known. */
function subjectOfNested([txn]: readonly NestedTxn[], answer: NestedOutcome | null): object {
  const changes = (answer === null ? allSteps(txn!) : stepsOf(txn!, answer)).flatMap((step): object[] => {
    if (step.type === 'put') return [{ put: textOfKey(keyToBytes(step.key)) }];
    if (step.type !== 'delete') return [];
    const [start, end] = [keyToBytes(step.start), step.end === null ? null : keyToBytes(step.end)];
    return [{ delete: isOneKey(step) ? textOfKey(start) : textOfSpan({ start, end }) }];
  });
  return { changes };
}

function stepsOf({ then, otherwise }: NestedTxn, { succeeded, responses }: NestedOutcome): readonly NestedStep[] {
  return (succeeded ? then : otherwise).flatMap((step, at) =>
    step.type === 'txn' ? stepsOf(step, responses[at] as NestedOutcome) : [step],
  );
}

function isOneKey({ start, end }: KeyRange): boolean {
  return end === `${start}\0`;
}

const utf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/** Returns a key as text. A key that is no UTF-8 becomes `base64:` and its bytes. */
function textOfKey(key: Key): string {
  if (typeof key === 'string') return key;
  try {
    return utf8.decode(key);
  } catch {
    return `base64:${Buffer.from(key).toString('base64')}`;
  }
}

/** `cursor` of a list is left out. Its range is in the reason of a refusal. */
function textOfSpan(span: {
  readonly key?: Key | undefined;
  readonly prefix?: Key | undefined;
  readonly start?: Key | undefined;
  readonly end?: Key | null | undefined;
}): object {
  const fields = (['key', 'prefix', 'start', 'end'] as const).flatMap((name) => {
    const key = span[name];
    return key === undefined ? [] : [[name, key === null ? null : textOfKey(key)] as const];
  });
  return Object.fromEntries(fields);
}

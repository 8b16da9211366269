/**
 * Evaluates a nested transaction without changing the store, in the order of etcd: all conditions,
 * then the checks of the chosen puts, then those of the chosen ranges, then the steps.
 */
import { compareBytes } from '../../base/bytes.ts';
import { KvorumError, type ErrorCode } from '../../errors.ts';
import { deletableRanges } from '../keys.ts';
import { Sorter, workOfRecord, type Sliced } from '../slices.ts';
import { satisfies } from '../txn.ts';
import type { ByteKey, CommandRefusal, KeyEntry, KvEntry, TxnContext } from '../types.ts';
import { FAULT_MESSAGES, faultOfNested } from './check.ts';
import { Draft, type DraftSource, type DraftVersion, type DraftWrite } from './draft.ts';
import type {
  NestedDelete,
  NestedFault,
  NestedOutcome,
  NestedPut,
  NestedRange,
  NestedResponse,
  NestedTxn,
  NestedTxnResult,
  RangeCompare,
} from './types.ts';

/** Result of a transaction, and the writes that make it true. */
export interface Evaluation {
  readonly result: NestedTxnResult | CommandRefusal;
  readonly writes: readonly DraftWrite[];
}

type Leaf = NestedPut | NestedDelete | NestedRange;

/** Branch that the conditions have chosen, with the chosen branches of its inner transactions. */
interface Path {
  readonly type: 'txn';
  readonly succeeded: boolean;
  readonly steps: readonly (Leaf | Path)[];
}

/** Errors that refuse the transaction. Any other, such as a damaged record, stops the replica. */
const REFUSALS: ReadonlySet<ErrorCode> = new Set([
  'ERR_INVALID_ARGUMENT',
  'ERR_LEASE_NOT_FOUND',
  'ERR_FUTURE_REVISION',
  'ERR_COMPACTED',
  'ERR_TOO_LARGE',
  'ERR_QUOTA',
]);

/** Work of comparing two leases, which parses both. */
const WORK_OF_LEASES = 8;

export function* evaluate(
  txn: NestedTxn,
  source: DraftSource,
  context: Pick<TxnContext, 'leaseExists'>,
): Sliced<Evaluation> {
  try {
    const fault = faultOfNested(txn);
    if (fault !== null) throw errorOfFault(fault);
    const draft = new Draft(source);
    const path = yield* choose(txn, draft);
    const leaves = leavesOf(path);
    for (const step of leaves) if (step.type === 'put') yield* checkPut(step, draft, context);
    for (const step of leaves) if (step.type === 'range' && step.revision !== 0) source.checkRevision(step.revision);
    const outcome = yield* run(path, draft);
    return { result: { ok: true, type: 'nestedTxn', revision: draft.revision, ...outcome }, writes: draft.writes };
  } catch (error) {
    if (!KvorumError.is(error) || !REFUSALS.has(error.code)) throw error;
    const { code, message, details } = error;
    return { result: { ok: false, code, revision: source.revision, message, details }, writes: [] };
  }
}

export function errorOfFault(fault: NestedFault): KvorumError {
  return new KvorumError('ERR_INVALID_ARGUMENT', FAULT_MESSAGES[fault], { details: { fault } });
}

function* choose(txn: NestedTxn, draft: Draft): Sliced<Path> {
  let succeeded = true;
  for (const compare of txn.compare) {
    succeeded &&= yield* holds(compare, draft);
    if (draft.meter.endsStep(workOfRecord(0))) yield;
  }
  const steps: (Leaf | Path)[] = [];
  for (const step of succeeded ? txn.then : txn.otherwise) {
    steps.push(step.type === 'txn' ? yield* choose(step, draft) : step);
  }
  return { type: 'txn', succeeded, steps };
}

function leavesOf({ steps }: Path, leaves: Leaf[] = []): readonly Leaf[] {
  for (const step of steps) {
    if (step.type === 'txn') leavesOf(step, leaves);
    else leaves.push(step);
  }
  return leaves;
}

function* holds(compare: RangeCompare, draft: Draft): Sliced<boolean> {
  const { versions } = yield* draft.select(compare);
  // Parsing a lease is slow, and neighbouring keys mostly have the same one.
  let last: { readonly lease: string | null; readonly order: number } | null = null;
  const isMet = (version: DraftVersion | null): boolean => {
    switch (compare.target) {
      case 'value':
        return version !== null && satisfies(compareBytes(draft.read(version).value, compare.value), compare.operator);
      case 'lease': {
        const lease = version?.lease ?? null;
        if (last === null || last.lease !== lease) {
          draft.meter.total += WORK_OF_LEASES;
          last = { lease, order: compareLeases(lease, compare.value) };
        }
        return satisfies(last.order, compare.operator);
      }
      default:
        return satisfies((version?.[compare.target] ?? 0) - compare.value, compare.operator);
    }
  };
  return versions.length === 0 ? isMet(null) : yield* draft.meter.each(versions, isMet);
}

function compareLeases(a: string | null, b: string | null): number {
  return a === b ? 0 : Number(BigInt.asIntN(64, BigInt(a ?? 0)) - BigInt.asIntN(64, BigInt(b ?? 0)));
}

function* checkPut(
  { key, lease, keepValue, keepLease }: NestedPut,
  draft: Draft,
  context: Pick<TxnContext, 'leaseExists'>,
): Sliced<void> {
  if ((keepValue || keepLease) && (yield* versionOf(key, draft)) === null) throw errorOfFault('keyNotFound');
  if (keepLease || lease === null || context.leaseExists(lease)) return;
  throw new KvorumError('ERR_LEASE_NOT_FOUND', `there is no lease ${lease} (any more)`, { details: { lease } });
}

function* versionOf(key: ByteKey, draft: Draft): Sliced<DraftVersion | null> {
  return (yield* draft.select({ start: key, end: `${key}\0` })).versions[0] ?? null;
}

function* run({ succeeded, steps }: Path, draft: Draft): Sliced<NestedOutcome> {
  const responses: NestedResponse[] = [];
  for (const step of steps) {
    if (step.type === 'txn') responses.push({ type: 'txn', ...(yield* run(step, draft)) });
    else if (step.type === 'put') responses.push(yield* runPut(step, draft));
    else responses.push(yield* step.type === 'delete' ? runDelete(step, draft) : runRange(step, draft));
    if (draft.meter.endsStep(workOfRecord(0))) yield;
  }
  return { succeeded, responses };
}

function* runPut(step: NestedPut, draft: Draft): Sliced<NestedResponse> {
  const { key, keepValue, keepLease } = step;
  const before = yield* versionOf(key, draft);
  // An earlier step may have deleted the key.
  if (before === null && (keepValue || keepLease)) throw errorOfFault('keyNotFound');
  const prev = step.prev && before !== null ? draft.answer(before) : null;
  const kept = keepValue && before !== null ? draft.read(before) : null;
  const [value, contentType] = [kept?.value ?? step.value, kept?.contentType ?? null];
  draft.put({ key, value, contentType, lease: keepLease ? (before?.lease ?? null) : step.lease }, before);
  return { type: 'put', revision: draft.revision, prev };
}

function* runDelete(step: NestedDelete, draft: Draft): Sliced<NestedResponse> {
  let versions: DraftVersion[] = [];
  for (const range of deletableRanges(step)) versions = versions.concat((yield* draft.select(range)).versions);
  const prev: KvEntry[] = [];
  if (step.prev) yield* draft.meter.each(versions, (version) => void prev.push(draft.answer(version)));
  yield* draft.meter.each(versions, ({ key }) => draft.delete(key));
  return { type: 'delete', revision: draft.revision, deleted: versions.length, prev };
}

function* runRange(step: NestedRange, draft: Draft): Sliced<NestedResponse> {
  const limit = step.limit === 0 ? Number.POSITIVE_INFINITY : step.limit;
  const { minModRevision, maxModRevision, minCreateRevision, maxCreateRevision, sortOrder, sortTarget } = step;
  const hasFilter = minModRevision > 0 || maxModRevision > 0 || minCreateRevision > 0 || maxCreateRevision > 0;
  const needsAll = hasFilter || sortOrder === 'descend' || (sortOrder === 'ascend' && sortTarget !== 'key');
  const selected = step.countOnly ? 0 : needsAll ? Number.POSITIVE_INFINITY : limit + 1;
  const { versions, count } = yield* draft.select(step, step.revision, selected);
  const matching: DraftVersion[] = [];
  yield* draft.meter.each(versions, (version) => {
    const isMatch =
      isWithin(version.modRevision, minModRevision, maxModRevision) &&
      isWithin(version.createRevision, minCreateRevision, maxCreateRevision);
    if (isMatch) matching.push(version);
  });
  const entries: (KvEntry | KeyEntry)[] = [];
  yield* draft.meter.each(yield* sorted(matching, step, limit, draft), (version) => {
    entries.push(step.keysOnly ? draft.answerKey(version) : draft.answer(version));
  });
  return { type: 'range', revision: draft.revision, entries, count, more: matching.length > limit };
}

function isWithin(revision: number, least: number, most: number): boolean {
  return revision >= least && (most === 0 || revision <= most);
}

/** Returns the first `limit` versions in the order of the step. `versions` are in key order. */
function* sorted(
  versions: readonly DraftVersion[],
  step: NestedRange,
  limit: number,
  draft: Draft,
): Sliced<readonly DraftVersion[]> {
  const { sortTarget, sortOrder } = step;
  const { meter } = draft;
  const sign = sortOrder === 'descend' ? -1 : 1;
  if (sortTarget === 'key') return sign === 1 ? versions.slice(0, limit) : versions.slice(-limit).reverse();
  // Sorting a key costs more than visiting it.
  draft.spend(versions.length);
  if (sortTarget !== 'value') {
    return yield* new Sorter<DraftVersion>(meter, (a, b) => sign * (a[sortTarget] - b[sortTarget]), limit).sort(
      versions,
    );
  }
  const byValue = ({ value: a }: KvEntry, { value: b }: KvEntry): number => {
    meter.total += Math.min(a.length, b.length) >> 5;
    return sign * compareBytes(a, b);
  };
  // One value at a time: a comparison can be long, and only `limit` values of a run are kept.
  const sorter = new Sorter(meter, byValue, limit);
  for (const version of versions) yield* sorter.add([draft.read(version)]);
  return yield* sorter.result();
}

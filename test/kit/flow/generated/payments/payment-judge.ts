/**
 * Judges a run by the books of the bank. It knows no journal, and none of the kit's rules.
 *
 * - Nothing is paid or refunded twice, and all requests of a step have one key.
 * - The flow gets a result only for a booked payment, and an error only for one that is not.
 * - A run that has not finished has refunded what it could, and lists what it could not.
 * - Nothing is refunded beside an irreversible payment, unless an operator has said so.
 */
import type { RunDescription } from '../../../../../src/kit/index.ts';
import { excused } from '../excuses.ts';
import { receiptOf } from './bank.ts';
import type { Account, Attempt, RunBooks, Till } from './bank.ts';
import type { OrderNode, Row } from './payment-plan.ts';

export interface Evidence {
  /** Null for a child that has never started. */
  endOf(books: RunBooks): RunDescription | null;
  /** Times of the commits of a transaction, or of its undo. */
  commitsOf(books: RunBooks, name: string, isUndo: boolean): readonly number[];
  /** Whether the owner was lost before it could store the outcome of this attempt. */
  isCutOff(attempt: Attempt): boolean;
}

/** An effect, and the times at which it was reversed. */
interface Effect {
  readonly name: string;
  /** Name in the description of the run. */
  readonly step: string;
  readonly isMade: boolean;
  /** Null without an undo. */
  readonly reversals: readonly number[] | null;
}

export function* faultsOf(books: RunBooks, evidence: Evidence): Iterable<string> {
  const end = evidence.endOf(books);
  for (const [name, account] of books.accounts) yield* accountFaults(books, name, account, evidence);
  if (end === null) {
    if (effectsOf(books, evidence).some(({ isMade }) => isMade)) yield 'the run has effects, but no end';
    return;
  }
  for (const { name, step, isMade, reversals } of effectsOf(books, evidence)) {
    const isWaived = books.waived.has(step);
    const isReversed = (reversals?.length ?? 0) > 0;
    if (isReversed && (end.state === 'finished' || isWaived || !isMade)) yield `${name} must not be refunded`;
    if (isReversed) yield* shipmentFaults(books, name, Math.min(...reversals!), evidence);
    if (!isMade || isReversed || end.state === 'finished') continue;
    if (reversals !== null && !isWaived && !books.madeByHand.has(step)) yield `${name} is lost: it has no refund`;
    else if (!isListed(end, step)) yield `${name} is lost: the ${end.state} run does not list it`;
  }
  for (const node of nodesOf(programOf(books))) {
    if (node.type === 'tx') {
      const counts = [false, true].map((isUndo) => evidence.commitsOf(books, node.name, isUndo).length);
      if (Math.max(...counts) > 1) yield `${node.name} is committed and undone ${counts.join(' and ')} times`;
      if (end.state === 'finished' && counts[0] === 0) yield `${node.name} is missing`;
    }
    if (node.type !== 'payment') continue;
    const isPaid = [node, node.otherCard].some((card) => isBooked(books.accounts.get(card?.name ?? '')?.charges));
    if (!isPaid && end.state === 'finished') yield `${node.name} is missing`;
  }
  for (const child of end.state === 'finished' ? [] : books.children) {
    // A child that has succeeded is an effect itself.
    if (evidence.endOf(child)?.state === 'finished' || !hasLastingEffect(child, evidence)) continue;
    if (!isListed(end, child.parent!.step)) yield `a restart would silently repeat an effect of ${child.id}`;
  }
}

/** Holds for each release: a provider that honours keys books once, since the key is the same. */
export function* keyFaults({ accounts }: RunBooks): Iterable<string> {
  for (const till of accounts.values().flatMap(({ charges, refunds }) => [charges ?? [], refunds ?? []].flat())) {
    const keys = new Set(till.requests.map(({ key }) => key));
    if (keys.size > 1) yield `${till.label} has the keys ${[...keys].join(', ')}`;
  }
}

function* accountFaults(books: RunBooks, name: string, account: Account, evidence: Evidence): Iterable<string> {
  const { node, charges, refunds, results, errors } = account;
  const isAtMostOnce = node.type === 'payment' && node.attempts === 1;
  for (const { label, call, requests, bookings, retries } of [charges ?? [], refunds ?? []].flat()) {
    const mayRepeat = call.client === 'keyless' && call.memoryHours === 0 && !isAtMostOnce;
    const earlier = bookings.toSorted((a, b) => a.at - b.at).slice(0, -1);
    const isExcused = mayRepeat && earlier.every(({ attempt }) => evidence.isCutOff(attempt));
    if (bookings.length > 1 && !excused('An owner is lost during a step without a key', isExcused))
      yield `${label} is booked ${bookings.length} times`;
    if (isAtMostOnce && requests.length > 1 + retries) yield `${label} is requested ${requests.length} times`;
  }
  if (node.type !== 'payment') return;
  // A crash may take back an error that the flow has not acted on.
  const hasActed = (books.accounts.get(node.otherCard?.name ?? '')?.charges?.requests.length ?? 0) > 0;
  if (isBooked(charges) && hasActed) yield `${name} is booked, but the flow has got ${[...errors].join(', ')}`;
  for (const result of results)
    if (!isBooked(charges) || result !== receiptOf(name)) yield `${name} has returned ${String(result)} wrongly`;
  if (books.order.isSelfHealing && errors.size > 0 && !node.isDeclined && !hasHadOperator(books, evidence))
    yield `${name} has failed, although it is not declined`;
}

function hasHadOperator(books: RunBooks, evidence: Evidence): boolean {
  return evidence.endOf(books)?.repairs.some(({ action }) => action === 'settle') === true;
}

/** A refund needs the consent of an operator if its run has shipped, or the parent that ends it. */
function* shipmentFaults(books: RunBooks, name: string, at: number, evidence: Evidence): Iterable<string> {
  if (at < books.releasedAt && hasShipped(books, evidence)) yield `${name} is refunded, although the run has shipped`;
  for (let run = books; run.parent !== null && evidence.endOf(run)?.state === 'cancelled'; run = run.parent.run) {
    if (run.isCancelledByHand) return;
    const parent = run.parent.run;
    // Open children are cancelled independently of each other.
    const isShipped = excused('Children are cancelled independently', hasShipment(parent));
    if (isShipped && at < parent.releasedAt) yield `${name} is refunded, although ${parent.id} has shipped`;
  }
}

function hasShipment({ accounts }: RunBooks): boolean {
  return accounts
    .values()
    .some(({ node, charges }) => node.type === 'payment' && node.isIrreversible && isBooked(charges));
}

/** The undo of a child that has succeeded reverses all that the child has done. */
export function hasShipped(books: RunBooks, evidence: Pick<Evidence, 'endOf'>): boolean {
  const isReversible = (child: RunBooks): boolean =>
    child.parent!.node.refund !== undefined && evidence.endOf(child)?.state === 'finished';
  return hasShipment(books) || books.children.some((child) => !isReversible(child) && hasShipped(child, evidence));
}

function hasLastingEffect(books: RunBooks, evidence: Evidence): boolean {
  const isLasting = ({ isMade, reversals }: Effect): boolean => isMade && (reversals?.length ?? 0) === 0;
  return (
    effectsOf(books, evidence).some(isLasting) ||
    books.children.some((child) => evidence.endOf(child)?.state !== 'finished' && hasLastingEffect(child, evidence))
  );
}

function effectsOf(books: RunBooks, evidence: Evidence): readonly Effect[] {
  const refundsOf = (name: string): number[] => books.accounts.get(name)?.refunds?.bookings.map(({ at }) => at) ?? [];
  const payments = [...books.accounts].flatMap(([name, { charges, refunds }]) =>
    charges === null ? [] : { name, step: name, isMade: isBooked(charges), reversals: refunds && refundsOf(name) },
  );
  const children = books.children.map((child) => ({
    name: child.id,
    step: child.parent!.step,
    isMade: evidence.endOf(child)?.state === 'finished',
    reversals: child.parent!.node.refund === undefined ? null : refundsOf(child.id),
  }));
  const transactions = nodesOf(programOf(books)).flatMap((node) => {
    if (node.type !== 'tx') return [];
    const { name, hasUndo } = node;
    const isMade = evidence.commitsOf(books, name, false).length > 0;
    return { name, step: name, isMade, reversals: hasUndo ? evidence.commitsOf(books, name, true) : null };
  });
  return [...payments, ...children, ...transactions];
}

function isListed({ lastingSteps = [] }: RunDescription, step: string): boolean {
  return lastingSteps.includes(step) || lastingSteps.includes('*');
}

function isBooked(till: Till | null | undefined): boolean {
  return (till?.bookings.length ?? 0) > 0;
}

function programOf(books: RunBooks): Row {
  const { parent, order } = books;
  if (parent === null) return order.program;
  return parent.node.programs[parent.run.children.filter((each) => each.parent!.node === parent.node).indexOf(books)]!;
}

function nodesOf(row: Row): readonly OrderNode[] {
  return row.flatMap((node) =>
    node.type === 'parallel' ? node.branches.flatMap(nodesOf) : node.type === 'deadline' ? nodesOf(node.row) : node,
  );
}

/** `client.transact`: checks the arguments, and hands the call to the transactor of the client. */
import { durationMs } from '../../base/duration-option.ts';
import { checkFunction, invalid } from '../../errors.ts';
import { checkNames } from '../calls/unknown-options.ts';
import type { ClientContext } from '../client-context.ts';
import { sharedState } from '../shared-state.ts';
import { builtin } from '../transport/builtin.ts';
import type { Attempt, TransactionRequest } from './attempt.ts';
import { enclosingTransaction } from './enclosing-transaction.ts';
import { recordOf } from './once-record.ts';
import type { KitWork, TransactOptions } from './transaction-types.ts';
import { Transactor } from './transactor.ts';

/** Prefix of the records of `once`, within the scope of the client. */
const RECORDS = 'once/';

const hooks = builtin('node:async_hooks');
/** Attempt whose function is the caller. Null in a browser. */
const attempts = sharedState('attempts', () => (hooks === undefined ? null : new hooks.AsyncLocalStorage<Attempt>()));
enclosingTransaction.refuseWrite = refuseWrite;

/** The scopes and codecs of a client share its transactor. */
const transactors = new WeakMap<ClientContext, Transactor>();

export function transact<T>(
  { root, scope }: ClientContext,
  work: KitWork<T>,
  { once, timeout, signal, ...others }: TransactOptions,
  records = RECORDS,
): Promise<T> {
  refuseWrite();
  // A misspelled `once` would let a repeated request take effect twice.
  checkNames('transact', others, { timeout: 1, signal: 1, once: 1 });
  checkFunction('work', work);
  const { caller } = root;
  if (caller.closing !== null) throw caller.closing;
  const record = recordOf(scope + records, once);
  const timeoutMs = timeout === undefined ? caller.options.timeoutMs : durationMs('timeout', timeout);
  const transactor = transactors.getOrInsertComputed(root, () => new Transactor(caller));
  const inContext = contextOfCaller();
  return transactor.run({ work, scope, record, inContext, timeoutMs, signal }) as Promise<T>;
}

function refuseWrite(): void {
  if (attempts?.getStore()?.isRunning !== true) return;
  throw invalid('a write inside transact() would be repeated with each attempt: use tx, or write afterwards');
}

/** Otherwise a later attempt would find the user of another request in an `AsyncLocalStorage`. */
function contextOfCaller(): TransactionRequest['inContext'] {
  if (hooks === undefined || attempts === null) return (_, call) => call();
  const resource = new hooks.AsyncResource('KvorumTransaction');
  return (attempt, call) => resource.runInAsyncScope(() => attempts.run(attempt, call));
}

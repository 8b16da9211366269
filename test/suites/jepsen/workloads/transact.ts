/**
 * Functions of `client.transact` that append to lists and read them, through `get` or `list`. Few
 * clients serve all callers, so transactions share commits. Every third one has an idempotency key,
 * and is sent through two clients at once. Each also counts its appends with `add`, and tries to
 * take one of a few seats. A function that reads all lists of a group checks both numbers. Some
 * functions that only read throw their lists, which count like a result.
 */
import { isDeepStrictEqual } from 'node:util';

import type { KeyTransaction } from '../../../../src/client/index.ts';
import { MEMBERS, performSteps, randomSteps, type Step } from '../../../client/generated/list-steps.ts';
import { LibraryClients, outcomeOf } from '../library-clients.ts';
import type { Invocation, LabNode, Outcome, Workload } from '../../../../src/lab/types.ts';
import { ContractError } from '../revision-log.ts';

const LIBRARY_CLIENTS = 3;
/** Seats of a group: fewer than its transactions. */
const SEATS = 20;

export function transact(): Workload {
  return new Functions();
}

class Functions implements Workload {
  readonly name = 'transact';
  readonly about =
    'functions that read, list, append and add on several keys, some of them repeated with an idempotency key';
  readonly model = 'txn';
  readonly operationsPerKey = 40;
  readonly keysAtOnce = 2;
  #library: LibraryClients | null = null;
  #elements = 0;
  #calls = 0;
  #repeated = 0;
  #attempts = 0;

  open(nodes: readonly LabNode[]): void {
    this.#library = new LibraryClients(nodes, LIBRARY_CLIENTS);
  }

  next: Workload['next'] = (chance, _, key) => ({
    op: 'txn',
    key,
    input: randomSteps(chance, key, () => ++this.#elements),
  });

  final = (key: string): Invocation => ({
    op: 'txn',
    key,
    input: MEMBERS.map((member): Step => ['r', `${key}/${member}`, null]),
  });

  async perform({ key, input }: Invocation, _: LabNode, signal: AbortSignal): Promise<Outcome> {
    const library = this.#library;
    if (library === null) throw new Error('unreachable: the workload was opened');
    const number = ++this.#calls;
    const once = number % 3 === 0 ? `call-${number}` : undefined;
    if (once !== undefined) this.#repeated++;
    const send = async (client: number): Promise<Outcome> => {
      try {
        const output = await library.of(client).transact(
          async (tx) => {
            this.#attempts++;
            const steps = await performSteps(tx, input as readonly Step[], number % 2 === 0);
            await (steps.length === MEMBERS.length ? checkNumbers(tx, key, steps) : count(tx, key, steps, number));
            const throws = once === undefined && number % 4 < 2 && steps.every(([kind]) => kind === 'r');
            if (throws) throw new RangeError('refused', { cause: steps });
            return steps;
          },
          { once, signal },
        );
        return { type: 'ok', output };
      } catch (error) {
        if (error instanceof ContractError) throw error;
        if (error instanceof RangeError) return { type: 'ok', output: error.cause };
        return outcomeOf(error, 'transact', signal);
      }
    };
    const outcomes = await Promise.all((once === undefined ? [0] : [0, 1]).map((other) => send((number >> 1) + other)));
    const [first, second] = outcomes.filter(({ type }) => type === 'ok');
    if (second !== undefined && !isDeepStrictEqual(first, second)) {
      throw new ContractError(`${once} has two results: ${JSON.stringify([first, second])}`);
    }
    return first ?? outcomes.find(({ type }) => type === 'unknown') ?? outcomes[0]!;
  }

  figures(): string {
    return `${this.#calls} transactions, ${this.#repeated} of them sent twice, in ${this.#attempts} attempts`;
  }

  async close(): Promise<void> {
    await this.#library?.close();
  }
}

async function count(tx: KeyTransaction, group: string, steps: readonly Step[], call: number): Promise<void> {
  const appends = steps.filter(([kind]) => kind === 'append').length;
  if (appends === 0) return;
  await tx.add(`${group}-appends`, appends);
  if (await tx.add(`${group}-seats`, 1, { max: SEATS })) tx.put(`${group}-seated/${call}`, true);
}

async function checkNumbers(tx: KeyTransaction, group: string, reads: readonly Step[]): Promise<void> {
  const elements = reads.flatMap(([, , list]) => list ?? []).length;
  const seated = (await tx.list({ prefix: `${group}-seated/`, limit: SEATS + 1 })).length;
  const [appends, seats] = [(await tx.get(`${group}-appends`)) ?? 0, (await tx.get(`${group}-seats`)) ?? 0];
  if (appends === elements && seats === seated && seated <= SEATS) return;
  throw new ContractError(`${group} counts ${JSON.stringify({ appends, seats })}, but has ${elements} and ${seated}`);
}

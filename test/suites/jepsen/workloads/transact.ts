/**
 * Functions of `client.transact` that append to lists and read them, through `get` or `list`. Few
 * clients serve all callers, so transactions share commits. Every third one has an idempotency key,
 * and is sent through two clients at once.
 */
import { isDeepStrictEqual } from 'node:util';

import { MEMBERS, performSteps, randomSteps, type Step } from '../../../client/generated/list-steps.ts';
import { LibraryClients, outcomeOf } from '../library-clients.ts';
import type { Invocation, LabNode, Outcome, Workload } from '../../../../src/lab/types.ts';
import { ContractError } from '../revision-log.ts';

const LIBRARY_CLIENTS = 3;

export function transact(): Workload {
  return new Functions();
}

class Functions implements Workload {
  readonly name = 'transact';
  readonly about =
    'functions that read, list and append on several keys, some of them repeated with an idempotency key';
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

  async perform({ input }: Invocation, _: LabNode, signal: AbortSignal): Promise<Outcome> {
    const library = this.#library;
    if (library === null) throw new Error('unreachable: the workload was opened');
    const number = ++this.#calls;
    const once = number % 3 === 0 ? `call-${number}` : undefined;
    if (once !== undefined) this.#repeated++;
    const send = async (client: number): Promise<Outcome> => {
      try {
        const output = await library.of(client).transact(
          (tx) => {
            this.#attempts++;
            return performSteps(tx, input as readonly Step[], number % 2 === 0);
          },
          { once, signal },
        );
        return { type: 'ok', output };
      } catch (error) {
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

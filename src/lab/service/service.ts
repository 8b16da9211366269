/** Service is the load balancer in front of the instances of a user's program. */
import { AsyncLocalStorage } from 'node:async_hooks';

import { KvorumError } from '../../errors.ts';
import type { LabService } from '../lab-api.ts';
import type { Instance } from './instance.ts';

const MAX_ERROR_CHARACTERS = 200;
/** Time limit of a call outside of an operation, as in the final check. */
const CALL_TIMEOUT_MS = 30_000;

/** The operation that a client is performing. */
export interface OperationContext {
  readonly client: number;
  readonly signal: AbortSignal;
  /** Name of the instance that it was last sent to. */
  instance: string | null;
}

export const currentOperation = new AsyncLocalStorage<OperationContext>();

export class Service implements LabService {
  readonly name: string;
  readonly instances: readonly Instance[];
  #turn = 0;

  constructor(name: string, instances: readonly Instance[]) {
    this.name = name;
    this.instances = instances;
  }

  url(): string {
    const operation = currentOperation.getStore();
    const home = (operation?.client ?? this.#turn++) % this.instances.length;
    const inOrder = [...this.instances.slice(home), ...this.instances.slice(0, home)];
    const instance = inOrder.find(({ isServing }) => isServing) ?? inOrder[0]!;
    if (operation !== undefined) operation.instance = instance.name;
    return instance.front.url;
  }

  async call(
    method: string,
    path: string,
    body?: unknown,
    headers: Readonly<Record<string, string>> = {},
  ): Promise<unknown> {
    const all = new Headers(headers);
    if (body !== undefined && !all.has('content-type')) all.set('content-type', 'application/json');
    const response = await fetch(`${this.url()}${path.startsWith('/') ? '' : '/'}${path}`, {
      method: method.toUpperCase(),
      headers: all,
      body: body === undefined ? null : JSON.stringify(body),
      signal: currentOperation.getStore()?.signal ?? AbortSignal.timeout(CALL_TIMEOUT_MS),
    });
    const text = await response.text();
    if (!response.ok) {
      const { status } = response;
      const message = `${this.name} answered ${status}: ${text.trim().slice(0, MAX_ERROR_CHARACTERS)}`;
      throw new KvorumError('ERR_HTTP_RESPONSE', message, { outcome: 'unknown', details: { status, body: text } });
    }
    try {
      return text === '' ? null : (JSON.parse(text) as unknown);
    } catch {
      return text;
    }
  }
}

/** HTTP clients of a service, with the state of their circuit breakers on all instances. */
import { durationMs } from '../../base/duration-option.ts';
import type { Picker, SchemaResult, StandardSchema } from '../../client/index.ts';
import { invalidArgument, KvorumError } from '../../errors.ts';
import { checkPart } from '../keys.ts';
import type { Settings } from '../setting/settings.ts';
import type { KitContext, ServicePart } from '../types.ts';
import { BreakerRecord } from './breaker-record.ts';
import { CircuitBreaker } from './circuit-breaker.ts';
import { checkClientOptions, HttpClient, type HttpClientOptions } from './http-client.ts';

/**
 * A circuit breaker that is open in one instance, and so keeps that instance from sending calls.
 */
export interface OpenBreaker {
  /** Name of the HTTP client. */
  readonly client: string;
  /** Name of the instance in the shard space. */
  readonly instance: string;
  /** Milliseconds since 1970. */
  readonly since: number;
}

/** Value of the setting `breaker.CLIENT`. */
type BreakerMode = 'auto' | 'open';

const MODE_RULES = {
  version: 1,
  vendor: 'kvorum',
  validate: (value: unknown): SchemaResult<BreakerMode> =>
    value === 'auto' || value === 'open' ? { value } : { issues: [{ message: 'must be "auto" or "open"' }] },
  jsonSchema: { input: () => ({ enum: ['auto', 'open'] }) },
} as const;
const MODE: StandardSchema<BreakerMode> = { '~standard': MODE_RULES };

export class HttpClients implements ServicePart {
  readonly #context: KitContext;
  readonly #settings: Settings;
  readonly #clients = new Map<string, HttpClient>();
  readonly #records: BreakerRecord[] = [];
  readonly #pickers = new Map<string, Picker>();

  constructor(context: KitContext, settings: Settings) {
    this.#context = context;
    this.#settings = settings;
  }

  create(name: string, options: HttpClientOptions): HttpClient {
    checkPart('name', name);
    if (this.#clients.has(name)) {
      throw invalidArgument('name', `the service has an HTTP client ${JSON.stringify(name)} already`);
    }
    checkClientOptions(options);
    const { failures = 5, resetAfter = '10s' } = options.breaker ?? {};
    if (!Number.isSafeInteger(failures) || failures < 1) {
      throw new KvorumError('ERR_INVALID_ARGUMENT', 'breaker.failures must be an integer of at least 1', {
        details: { option: 'breaker.failures' },
      });
    }
    const record = new BreakerRecord(this.#context, name);
    const breaker = new CircuitBreaker(this.#context.environment, {
      name,
      failures,
      resetMs: durationMs('breaker.resetAfter', resetAfter),
      onChange: (isOpen) => {
        this.#context.metrics.breakers.set({ client: name }, Number(isOpen));
        record.set(isOpen);
      },
    });
    const client = new HttpClient(this.#context, name, options, { breaker, pick: () => this.#pick(name) });
    const mode = this.#settings.get(`breaker.${encodeURIComponent(name)}`, MODE, 'auto');
    mode.onChange((value) => breaker.force(value === 'open'));
    this.#context.metrics.breakers.set({ client: name }, 0);
    this.#records.push(record);
    this.#clients.set(name, client);
    return client;
  }

  /** Open breakers of all instances. */
  async openBreakers(): Promise<readonly OpenBreaker[]> {
    const { client, keys } = this.#context;
    const open: OpenBreaker[] = [];
    for await (const { key, value } of client.entries({ prefix: keys.breakers })) {
      const [name = '', instance = ''] = key.slice(keys.breakers.length).split('/').map(decodeURIComponent);
      open.push({ client: name, instance, since: (JSON.parse(value) as { readonly since: number }).since });
    }
    return open;
  }

  async stop(): Promise<void> {
    await Promise.all([...this.#pickers.values()].map((picker) => picker.close()));
    await Promise.all(this.#records.map((record) => record.close()));
  }

  #pick(name: string): Picker {
    const picker = this.#pickers.get(name) ?? this.#context.client.services.pick(name);
    this.#pickers.set(name, picker);
    return picker;
  }
}

/**
 * Publishes the service instances of this node: one provider record for each service, with all of
 * its instances, until the last one is gone.
 */
import { Buffer } from 'node:buffer';
import { KvorumError } from '../../errors.ts';
import type { Environment } from '../platform/env.ts';
import type { Logger } from '../../api/kvorum-node.ts';
import type { DhtDriver } from './driver.ts';
import { MAX_BODY_BYTES } from './named-value.ts';

export interface ServicePublisherOptions {
  readonly env: Pick<Environment, 'after' | 'now'>;
  readonly driver: Pick<DhtDriver, 'publish' | 'retract'>;
  readonly logger: Logger;
}

/** Description of an instance: a JSON object. */
export type InstanceFields = Readonly<Record<string, unknown>>;

/** Changes within this time are published together, since health checks can flap. */
const SETTLE_MS = 500;
/** Pause between two publications of a service. Each takes a search and twenty messages. */
const REST_MS = 5000;
const MAX_SERVICES = 256;
const MAX_INSTANCES = 256;

interface Hosted {
  readonly instances: Map<string, InstanceFields>;
  /** Ends the wait before a publication; null: published. */
  cancel: (() => void) | null;
  published: boolean;
  /** Earliest time of the next publication. */
  readyMs: number;
}

export class ServicePublisher {
  readonly #options: ServicePublisherOptions;
  readonly #services = new Map<string, Hosted>();
  #closed = false;

  constructor(options: ServicePublisherOptions) {
    this.#options = options;
  }

  /** Number of services with an instance on this node. */
  get size(): number {
    return this.#services.size;
  }

  /**
   * Sets the description of an instance; null removes it. Throws ERR_OVERLOADED above the limit of
   * services.
   */
  host(service: string, instance: string, fields: InstanceFields | null): void {
    if (this.#closed) return;
    const hosted = this.#services.get(service) ?? newHosted();
    if (fields === null) {
      if (!hosted.instances.delete(instance)) return;
    } else {
      const isNew = !hosted.instances.has(instance);
      const isFull = hosted.instances.size >= MAX_INSTANCES || (isNew && this.#isFull(service));
      if (isNew && isFull) throw new KvorumError('ERR_OVERLOADED', 'this node hosts more than it can tell of');
      hosted.instances.set(instance, fields);
    }
    this.#publishSoon(service, hosted);
  }

  /** Withdraws a record of the service that a killed process of this node may have left. */
  withdrawUnlessHosted(service: string): void {
    if (this.#closed) return;
    const hosted = this.#services.get(service) ?? newHosted();
    hosted.published = true;
    if (hosted.instances.size === 0) this.#publishSoon(service, hosted);
  }

  #publishSoon(service: string, hosted: Hosted): void {
    this.#services.set(service, hosted);
    const { env } = this.#options;
    hosted.cancel ??= env.after(Math.max(SETTLE_MS, hosted.readyMs - env.now()), () => {
      hosted.cancel = null;
      hosted.readyMs = env.now() + REST_MS;
      this.#publish(service, hosted).catch((error: unknown) => {
        this.#failed(service, error);
        // The core repeats a publication by itself, but no withdrawal.
        if (KvorumError.is(error, 'ERR_OVERLOADED')) this.withdrawUnlessHosted(service);
      });
    });
  }

  /**
   * Withdraws all records within `timeoutMs`. `keepsRemote`: remote instances stay, since they go
   * on running, and there may be no next leader to publish them.
   */
  async leave(timeoutMs: number, { keepsRemote = false } = {}): Promise<void> {
    const published = [...this.#services].filter(([, hosted]) => hosted.published);
    this.close();
    const { driver, env } = this.#options;
    const ended = new AbortController();
    const cancel = env.after(timeoutMs, () => ended.abort());
    const query = { timeoutMs: Math.ceil(timeoutMs / 4), signal: ended.signal };
    // Only a few at a time. The others are not shown once gossip knows that this node has left.
    const retracting = published.slice(0, 32).map(([service, { instances }]) => {
      const name = `service/${service}`;
      const staying = new Map([...instances].filter(([, fields]) => keepsRemote && isRemote(fields)));
      if (staying.size === 0) return driver.retract(name, query);
      return driver.publish('provide', { name, body: bodyOf(staying), republish: false }, query);
    });
    for (const result of await Promise.allSettled(retracting)) {
      if (result.status === 'rejected' && !ended.signal.aborted) this.#failed('', result.reason);
    }
    cancel();
  }

  close(): void {
    this.#closed = true;
    for (const { cancel } of this.#services.values()) cancel?.();
    this.#services.clear();
  }

  #isFull(service: string): boolean {
    return this.#services.size >= MAX_SERVICES && !this.#services.has(service);
  }

  async #publish(service: string, hosted: Hosted): Promise<void> {
    const { driver } = this.#options;
    const name = `service/${service}`;
    if (hosted.instances.size > 0) {
      hosted.published = true;
      await driver.publish('provide', { name, body: bodyOf(hosted.instances), republish: true });
      return;
    }
    this.#services.delete(service);
    if (hosted.published) await driver.retract(name);
  }

  #failed(service: string, error: unknown): void {
    if (KvorumError.is(error, 'ERR_CLOSED')) return;
    this.#options.logger.warn({ service, err: error }, 'the DHT could not be told which instances this node hosts');
  }
}

function newHosted(): Hosted {
  return { instances: new Map(), cancel: null, published: false, readyMs: 0 };
}

/** A remote instance was registered over the network, and runs beside no node. */
function isRemote(fields: unknown): boolean {
  return (fields as InstanceFields | null)?.['node'] === null;
}

/** Returns true if the body of a provider record lists a remote instance. Never throws. */
export function hasRemoteInstance(body: Uint8Array): boolean {
  try {
    const list: unknown = JSON.parse(Buffer.from(body).toString('utf8'));
    return Array.isArray(list) && list.some(isRemote);
  } catch {
    // The body is empty after a withdrawal, and another node may have written anything.
    return false;
  }
}

/**
 * Returns a JSON list of as many instances as a record holds, without their metadata if it would be
 * too large.
 */
function bodyOf(instances: ReadonlyMap<string, InstanceFields>): Uint8Array {
  let list = [...instances].map(([instance, fields]) => ({ ...fields, instance }));
  let body = Buffer.from(JSON.stringify(list), 'utf8');
  if (body.length > MAX_BODY_BYTES) {
    list = list.map((fields) => ({ ...fields, metadata: {} }));
    body = Buffer.from(JSON.stringify(list), 'utf8');
  }
  while (body.length > MAX_BODY_BYTES && list.length > 0) {
    list = list.slice(0, -1);
    body = Buffer.from(JSON.stringify(list), 'utf8');
  }
  return body;
}

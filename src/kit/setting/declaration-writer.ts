/** DeclarationWriter keeps the declarations of this instance in the cluster up to date. */
import { Backoff } from '../../base/backoff.ts';
import { pause } from '../../base/environment.ts';
import { isTransient } from '../../base/retry.ts';
import { put, text } from '../../client/index.ts';
import { KvorumError } from '../../errors.ts';
import { inBackground } from '../background-context.ts';
import type { KitContext } from '../types.ts';
import { STANDBY_NAME } from '../keys.ts';
import { readDeclaration } from './declarations.ts';
import type { InstanceDeclaration, LiveSetting, ServiceDeclaration } from './declarations.ts';

export interface Declared {
  readonly version: string | null;
  readonly flows: readonly string[];
  readonly settings: readonly LiveSetting[];
}

/** Values that were written last, and the lease that the instance had then. */
interface Written {
  readonly lease: string;
  readonly service: string;
  readonly instance: string;
}

export class DeclarationWriter {
  readonly #context: KitContext;
  readonly #declared: () => Declared;
  readonly #stopped = new AbortController();
  #written: Written | null = null;
  #writing: Promise<void> | null = null;
  #isDue = false;
  #hasBegun = false;

  constructor(context: KitContext, declared: () => Declared) {
    this.#context = context;
    this.#declared = declared;
  }

  /** Writes for the first time. Rejects only if the cluster does not answer. */
  async begin(): Promise<void> {
    const isWritten = await this.#write().catch((error: unknown) => {
      if (KvorumError.is(error, 'ERR_LEASE_NOT_FOUND')) return false;
      throw error;
    });
    this.#hasBegun = true;
    if (!isWritten || this.#isDue) this.update();
  }

  /** Writes in the background, if anything has changed. */
  update(): void {
    this.#isDue = true;
    if (this.#hasBegun) this.#writing ??= inBackground(() => this.#follow());
  }

  /** Writes again if the instance has a new lease: its key has ended with the old lease. */
  checkLease(): void {
    if (this.#written !== null && this.#written.lease !== this.#context.instance?.lease) this.update();
  }

  async stop(): Promise<void> {
    this.#stopped.abort();
    await this.#writing;
  }

  /** Never rejects. */
  async #follow(): Promise<void> {
    const { environment } = this.#context;
    const { signal } = this.#stopped;
    const backoff = new Backoff(environment);
    // Changes of one turn share a write.
    await Promise.resolve();
    while (this.#isDue && !signal.aborted) {
      this.#isDue = false;
      // `#write` rejects only while the cluster does not answer, or the instance joins again.
      if (await this.#write().catch(() => false)) continue;
      this.#isDue = true;
      await pause(environment, backoff.next(), signal);
    }
    this.#writing = null;
  }

  /** Resolves with false if the instance has not joined. Reports errors that a retry cannot end. */
  async #write(): Promise<boolean> {
    const { instance: joined, keys } = this.#context;
    if (joined === null) return false;
    const { lease, name } = joined;
    const { signal } = this.#stopped;
    // An instance that may stand by must not hide the flows of the workers.
    const mayStandBy = name.startsWith(STANDBY_NAME) && this.#declared().flows.length === 0;
    const stored = mayStandBy ? await readDeclaration(this.#context.client, this.#context.service, signal) : null;
    const { version, flows: own, settings } = this.#declared();
    const flows = own.length > 0 ? own : (stored?.flows ?? []);
    const declared = settings.map(({ outdated: _outdated, answer: _answer, ...setting }) => setting);
    const service = JSON.stringify({ version, flows, settings: declared } satisfies ServiceDeclaration);
    const instance = JSON.stringify({ instance: name, lease, version, settings } satisfies InstanceDeclaration);
    const before = this.#written?.lease === lease ? this.#written : null;
    const then = [
      ...(before?.service === service ? [] : [put(keys.declaration, service)]),
      ...(before?.instance === instance || settings.length === 0
        ? []
        : [put(keys.instanceDeclarations + lease, instance, { lease })]),
    ];
    try {
      if (then.length > 0) await this.#context.client.with(text).txn({ then }, { signal });
    } catch (error) {
      if (signal.aborted) return true;
      if (KvorumError.is(error) && (isTransient(error) || error.code === 'ERR_LEASE_NOT_FOUND')) throw error;
      // A full store must not keep the instance from starting: only instances can end runs.
      this.#context.report(error, { part: 'declaration of flows and settings' });
    }
    this.#written = { lease, service, instance };
    return true;
  }
}

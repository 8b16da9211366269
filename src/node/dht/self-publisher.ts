/**
 * Publishes the records of this node: `node/<id>`, and that it has a replica. The core repeats them
 * until the node ends.
 */
import { KvorumError } from '../../errors.ts';
import type { NodeCard } from '../../api/dht.ts';
import { GROUP } from '../../raft/types.ts';
import type { Environment } from '../platform/env.ts';
import type { Logger } from '../../api/kvorum-node.ts';
import { encodeNodeRecord } from './node-record.ts';
import type { DhtDriver, QueryOutcome } from './driver.ts';

export interface SelfPublisherOptions {
  readonly env: Pick<Environment, 'after' | 'random'>;
  readonly driver: DhtDriver;
  /** Number of known peers. */
  readonly peers: () => number;
  /** This process answers in time. */
  readonly isWell: () => boolean;
  readonly logger: Logger;
  /** Current description of this node. */
  readonly card: () => NodeCard;
  /** Whether the node has a replica of the group. */
  readonly provides: () => boolean;
}

/** Changes within this time are published together. */
const SETTLE_MS = 200;
/**
 * Delay of records that only few nodes need. To publish one opens links to twenty to forty nodes.
 * So nodes without a replica that start together spread this over a second each, and wait while
 * they are slow. With few peers there is no delay, since all are linked anyway.
 */
const SPREAD_MS = 1000;
const FEW_PEERS = 20;
const PUT_OFF_MS = 5000;
const MAX_PUT_OFFS = 60;
/**
 * Pause after no node has stored the record. After several failures the core retries by itself,
 * once a minute.
 */
const RETRY_MS = 5000;
const MAX_RETRIES = 6;

export class SelfPublisher {
  readonly #options: SelfPublisherOptions;
  /** Last published description, as text. */
  #publishedText = '';
  #isProvider = false;
  #cancel: (() => void) | null = null;
  /** The record waits for its turn among many nodes, or until this process is healthy. */
  #isPutOff = false;
  #retries = 0;
  #left = false;

  constructor(options: SelfPublisherOptions) {
    this.#options = options;
  }

  /** The description of this node may have changed. */
  changed(): void {
    if (this.#left || this.#text() === this.#publishedText) return;
    if (this.#cancel !== null) {
      if (!this.#isUrgent || !this.#isPutOff) return;
      this.#cancel();
    }
    this.#retries = 0;
    this.#publishAfter(SETTLE_MS);
  }

  /**
   * Withdraws the record of the replica. The record `node/<id>` stays, for those who look for the
   * node. Resolves when the others know, or after the timeout: the record expires within half an
   * hour anyway.
   */
  async leave(timeoutMs: number): Promise<void> {
    this.close();
    if (!this.#isProvider) return;
    this.#isProvider = false;
    const { driver, env } = this.#options;
    const ended = new AbortController();
    const cancel = env.after(timeoutMs, () => ended.abort());
    try {
      // Slow nodes are not waited for.
      await driver.retract(this.#groupName, { timeoutMs: Math.ceil(timeoutMs / 4), signal: ended.signal });
    } catch (error) {
      if (!ended.signal.aborted) this.#failed(error);
    } finally {
      cancel();
    }
  }

  close(): void {
    this.#left = true;
    this.#cancel?.();
    this.#cancel = null;
  }

  get #groupName(): string {
    return `group/${GROUP}`;
  }

  #text(): string {
    const { card, provides } = this.#options;
    return JSON.stringify([card(), provides()]);
  }

  #publishAfter(delayMs: number): void {
    this.#isPutOff = false;
    this.#cancel = this.#options.env.after(delayMs, () => this.#publishOr(0));
  }

  /** Gaining or losing a replica is published at once. */
  get #isUrgent(): boolean {
    return this.#isProvider || this.#options.provides();
  }

  /** Publishes, or puts it off for the `putOffs`-th time. */
  #publishOr(putOffs: number): void {
    const { env, isWell, peers } = this.#options;
    if (this.#isUrgent || putOffs >= MAX_PUT_OFFS) return this.#publishNow();
    // A new node knows only few peers, and not yet whether it is healthy.
    const others = putOffs === 1 ? Math.max(0, peers() - FEW_PEERS) : 0;
    if (putOffs > 0 && others === 0 && isWell()) return this.#publishNow();
    const delayMs = others === 0 ? PUT_OFF_MS : env.random() * others * SPREAD_MS;
    this.#isPutOff = true;
    this.#cancel = env.after(delayMs, () => this.#publishOr(putOffs + 1));
  }

  #publishNow(): void {
    this.#cancel = null;
    this.#isPutOff = false;
    this.#publishedText = this.#text();
    this.#publish().then(
      (findings) => {
        if (findings.some(({ result }) => result.outcome === 'alone')) this.#retry();
      },
      (error: unknown) => this.#failed(error),
    );
  }

  #publish(): Promise<QueryOutcome[]> {
    const { card, driver, provides } = this.#options;
    const own = card();
    const body = encodeNodeRecord(own);
    const publishing = [driver.publish('put', { name: `node/${own.id}`, body, republish: true })];
    if (provides()) publishing.push(driver.publish('provide', { name: this.#groupName, body, republish: true }));
    else if (this.#isProvider) publishing.push(driver.retract(this.#groupName));
    this.#isProvider = provides();
    return Promise.all(publishing);
  }

  #failed(error: unknown): void {
    if (KvorumError.is(error, 'ERR_CLOSED')) return;
    const { logger } = this.#options;
    logger.warn({ err: error }, 'what this node says of itself could not be published in the DHT');
    this.#retry();
  }

  #retry(): void {
    if (this.#left || this.#cancel !== null || this.#retries >= MAX_RETRIES) return;
    this.#retries++;
    this.#publishAfter(RETRY_MS);
  }
}

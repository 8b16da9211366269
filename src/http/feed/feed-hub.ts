/** Topics of the feeds of one node, and how each of them gets its state. */
import { performance } from 'node:perf_hooks';
import { clearInterval, clearTimeout, setInterval, setTimeout } from 'node:timers';
import { SERVICES_PREFIX } from '../../client/services/instance.ts';
import type { KvEntry } from '../../kv/types.ts';
import { withoutOwners } from '../../node/inspect/lock-summaries.ts';
import { textOfMembers } from '../../node/membership/member-api.ts';
import { runAs } from '../../node/platform/caller.ts';
import type { Watch } from '../../api/coordination.ts';
import type { ClusterInfo, ClusterStats, Key, KvorumNode } from '../../api/kvorum-node.ts';
import { entryJson, keyValue } from '../request/entry-json.ts';
import { RecentEvents } from './recent-events.ts';
import { listServices } from './service-list.ts';
import { Topic, type OpenTopic } from './topics.ts';

const CLUSTER_MS = 250;
const KEY_PAUSE_MS = 100;
/** Part of the time that reading a topic may take: one twentieth. */
const PAUSE_FACTOR = 20;
const SECOND_MS = 1000;
/** Pause before a watch that has failed is opened again. */
const RETRY_MS = 1000;
const MAX_LOCKS = 20;
const MAX_SERVICES = 1000;
/** Larger values are not sent. */
const MAX_VALUE_BYTES = 64 * 1024;

const STALE = { consistency: 'stale' } as const;

export interface FullStats {
  readonly json: string;
  /** Names of the members. */
  readonly members: string;
}

export class FeedHub {
  readonly events: RecentEvents;
  readonly #node: KvorumNode;
  readonly #topics = new Map<string, Topic>();
  readonly #listeners = new Set<() => void>();
  /** Names of the members in the last state of the topic `stats`. */
  #reporting = '';

  constructor(node: KvorumNode) {
    this.#node = node;
    this.events = new RecentEvents(node, () => this.#changed());
  }

  /** Calls `wake` once when there may be something to send. */
  onChange(wake: () => void): void {
    this.#listeners.add(wake);
  }

  forget(wake: () => void): void {
    this.#listeners.delete(wake);
  }

  /** Returns a topic, which the caller owes a `release`. `key`: set for the topic of a key. */
  join(name: string, key: Key | null): Topic {
    let topic = this.#topics.get(name);
    if (topic === undefined || topic.refusal !== null) {
      topic = new Topic(key === null ? this.#opener(name) : this.#key(key), () => this.#changed());
      this.#topics.set(name, topic);
    }
    topic.join();
    return topic;
  }

  release(name: string, topic: Topic): void {
    topic.leave();
    if (!topic.isUsed && this.#topics.get(name) === topic) this.#topics.delete(name);
  }

  /**
   * Makes a small read that needs the permission of a topic, and rejects as that read. A refusal
   * also ends the streams that have the topic. `stats` and `events` are read for each new stream.
   */
  async probe(name: string, key: Key | null): Promise<void> {
    const options = { ...STALE, timeoutMs: SECOND_MS };
    try {
      if (key !== null) await this.#node.get(key, options);
      else if (name === 'services') await this.#node.list({ ...options, prefix: SERVICES_PREFIX, limit: 1 });
      else if (name === 'locks') await this.#node.inspect.locks({ ...options, limit: 1 });
    } catch (error) {
      this.#topics.get(name)?.failed(error);
      throw error;
    }
  }

  /** Load of the members with all series. A stream needs it at its start, and for new members. */
  async stats(): Promise<FullStats> {
    const stats = await runAs(null, () => this.#node.inspect.stats());
    return { json: JSON.stringify(stats), members: namesOf(stats) };
  }

  /** True if the topic `stats` has members whose series this stream lacks. */
  lacksSeries({ members }: FullStats): boolean {
    return this.#reporting !== '' && this.#reporting !== members;
  }

  #changed(): void {
    const listeners = [...this.#listeners];
    this.#listeners.clear();
    for (const wake of listeners) wake();
  }

  #opener(name: string): OpenTopic {
    switch (name) {
      case 'cluster':
        return (publish) =>
          every(CLUSTER_MS, () => {
            const cluster = this.#node.cluster();
            publish(() => JSON.stringify(cluster), textOfCluster(cluster));
          });
      case 'stats':
        return (publish, failed) =>
          poll(failed, async () => {
            const latest = await this.#node.inspect.stats({ series: false, status: false });
            this.#reporting = namesOf(latest);
            publish(() => JSON.stringify(latest));
          });
      case 'locks':
        return (publish, failed) =>
          poll(failed, async () => {
            // Each healthy election with a candidate has a waiter.
            const contended = { sort: 'waiting', exclude: 'election' } as const;
            const { locks, totals } = await this.#node.inspect.locks({ ...STALE, ...contended, limit: MAX_LOCKS });
            // Not every reader may see the owners.
            publish(() => JSON.stringify({ totals, locks: locks.map(withoutOwners) }));
          });
      default:
        return this.#services();
    }
  }

  #services(): OpenTopic {
    return (publish, failed) =>
      this.#watching({ prefix: SERVICES_PREFIX }, SECOND_MS, failed, async () => {
        const page = await listServices(this.#node, null, MAX_SERVICES, STALE);
        publish(() => JSON.stringify(page), JSON.stringify(page.services));
        return page.revision;
      });
  }

  #key(key: Key): OpenTopic {
    return (publish, failed) =>
      this.#watching({ key }, KEY_PAUSE_MS, failed, async () => {
        const { entry, revision } = await this.#node.get(key, STALE);
        publish(() => keyStateJson(key, entry, revision), String(entry?.modRevision ?? 0));
        return revision;
      });
  }

  /**
   * Calls `read` at once and after each change, at most once in `pauseMs`. It returns the revision
   * that it has seen. After a failure everything begins again.
   */
  #watching(
    span: { readonly prefix: Key } | { readonly key: Key },
    pauseMs: number,
    failed: (error: unknown) => void,
    read: () => Promise<number>,
  ): () => void {
    let watch: Watch | null = null;
    const controller = new AbortController();
    const { signal } = controller;
    const run = async (): Promise<void> => {
      let seen = await read();
      if (signal.aborted) return;
      watch = await this.#node.watch({ ...span, from: seen + 1, signal });
      if (signal.aborted) return;
      for await (const { events, revision } of watch) {
        if (events.length === 0 || revision <= seen) continue;
        const startedAt = performance.now();
        seen = await read();
        await pause(Math.max(pauseMs, PAUSE_FACTOR * (performance.now() - startedAt)), signal);
      }
    };
    const loop = async (): Promise<void> => {
      while (!signal.aborted) {
        // A node without a snapshot of its own yet, or a watch whose revisions were compacted.
        await run().catch(failed);
        watch?.close();
        await pause(RETRY_MS, signal);
      }
    };
    void loop();
    return () => {
      controller.abort();
      watch?.close();
    };
  }
}

const hubs = new WeakMap<KvorumNode, FeedHub>();

export function feedHubOf(node: KvorumNode): FeedHub {
  return hubs.getOrInsertComputed(node, () => new FeedHub(node));
}

function namesOf({ members }: ClusterStats): string {
  return JSON.stringify(members.map(({ name }) => name));
}

/** Text by which two states are compared. Progress and measured values are in the topic `stats`. */
function textOfCluster({
  name,
  leader,
  term,
  featureLevel,
  leaderSinceMs,
  wantedVoters,
  members,
}: ClusterInfo): string {
  return JSON.stringify([name, leader, term, featureLevel, leaderSinceMs, wantedVoters, textOfMembers(members)]);
}

function keyStateJson(key: Key, entry: KvEntry | null, revision: number): string {
  const name = JSON.stringify(keyValue(Buffer.from(key as string).toString('latin1')));
  if (entry === null) return `{"key":${name},"entry":null,"revision":${revision}}`;
  const { contentType: _, value, ...rest } = entry;
  const isLarge = value.length > MAX_VALUE_BYTES;
  const json = entryJson(isLarge ? { ...rest, size: value.length } : entry);
  return `{"key":${name},"entry":${json},"revision":${revision}${isLarge ? ',"truncated":true' : ''}}`;
}

function every(intervalMs: number, task: () => void): () => void {
  const timer = setInterval(task, intervalMs).unref();
  task();
  return () => clearInterval(timer);
}

/** Runs `task` every second. A failed run is repeated with the next one. */
function poll(failed: (error: unknown) => void, task: () => Promise<void>): () => void {
  let isRunning = false;
  return every(SECOND_MS, () => {
    if (isRunning) return;
    isRunning = true;
    void task()
      .catch(failed)
      .finally(() => {
        isRunning = false;
      });
  });
}

function pause(ms: number, signal: AbortSignal): Promise<void> {
  if (signal.aborted) return Promise.resolve();
  return new Promise((resolve) => {
    const end = (): void => {
      clearTimeout(timer);
      signal.removeEventListener('abort', end);
      resolve();
    };
    const timer = setTimeout(end, ms).unref();
    signal.addEventListener('abort', end);
  });
}

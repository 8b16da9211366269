/**
 * Limits the entries that each topic has in the cluster. A slow subscriber then fills the outbox of
 * the producer, not the memory of the nodes.
 */
import { KvorumError } from '../../errors.ts';
import { retentionOf } from '../topic/event-entry.ts';
import { addOwnTopic } from '../topic/publisher/own-topics.ts';
import { keepLatest, readRegistration, REGISTRATION_MS, registerTopic } from '../topic/publisher/topic-registration.ts';
import type { RegisteredTopic } from '../topic/publisher/topic-registration.ts';
import { countWaiting, MAX_TOPIC_ENTRIES } from '../topic/publisher/waiting-entries.ts';
import type { Retention } from '../topic/topic.ts';
import type { KitContext } from '../types.ts';
import type { OutboxRow } from './outbox.ts';

/**
 * Entries above the limit that are put again into a restored cluster. They keep their positions, so
 * all that the service publishes later would wait for them.
 */
const MAX_REPEATED = 500_000;
/** Interval at which the relay looks whether a full topic has room. */
export const LOOK_MS = 1000;
/**
 * Time after which a full topic is reported, and a topic without a publisher. A short peak of
 * events and a transfer, which takes 15 s, need no attention.
 */
const REPORT_MS = 60_000;
/** Time before the end of a room from which a commit renews the room, so that no event waits. */
const RENEWAL_MS = 3000;

interface Room {
  /** Entries that may be added. */
  entries: number;
  /** Time at which the entries are counted, and the registration is read, again. */
  readonly until: number;
  isRenewing?: true;
}

export class TopicCapacity {
  readonly #context: KitContext;
  readonly #rooms = new Map<string, Room>();
  readonly #registrations = new Map<string, RegisteredTopic>();
  /** Highest position of an event that another service has published before a transfer. */
  #last = 0;
  /** Topics that were reported because also repeated events wait for them. */
  readonly #overfull = new Set<string>();
  /** Topics of other services that were reported. */
  readonly #foreign = new Set<string>();
  /** Topics that `#isMixed` has reported. */
  readonly #mixed = new Set<string>();
  /** Full topics whose rows wait, with the time of the next look. */
  readonly #held = new Map<string, number>();
  /** Topics with waiting rows that the cluster does not know, as `#fullSince`. */
  readonly #unknownSince = new Map<string, number>();
  /** Full topics, with the time since then. Infinity: it was reported. */
  readonly #fullSince = new Map<string, number>();
  /** Topics that belong to no service during a transfer, as `#fullSince`. */
  readonly #transferredSince = new Map<string, number>();

  constructor(context: KitContext) {
    this.#context = context;
  }

  /** Begins with the topics whose rows wait in the outbox. */
  restart(held: readonly string[]): void {
    this.#rooms.clear();
    this.#held.clear();
    for (const topic of held) this.#held.set(topic, 0);
  }

  /** Returns whether the topic certainly takes new rows now, without a call to the cluster. */
  isKnownFree(topic: string): boolean {
    return !this.#held.has(topic) && this.#knownRoom(topic) > 0;
  }

  /** New events need a larger position. */
  get last(): number {
    return this.#last;
  }

  /** Returns whether the events of the topic may share entries. */
  isShared(topic: string): boolean {
    return this.#rooms.has(topic) && this.#registrations.get(topic)?.retention === 'processed';
  }

  /**
   * Returns the revision of the registration by which the service publishes the topic. Returns null
   * if the topic belongs to another service.
   */
  revisionOf(topic: string): number | null {
    const registration = this.#registrations.get(topic);
    return registration?.service === this.#context.service ? registration.revision : null;
  }

  /** Returns whether also events that have a position must wait. Reports when that begins. */
  async isOverfull(topic: string, retention: Retention): Promise<boolean> {
    const isOverfull = (await this.#room(topic, retention)) < -MAX_REPEATED;
    if (!isOverfull) this.#overfull.delete(topic);
    else if (!this.#overfull.has(topic)) {
      this.#overfull.add(topic);
      const message =
        `the topic ${topic} has reached twice its limit, so all that ${this.#context.service} publishes waits: ` +
        '`kvorum kit subscribers` shows the slow one';
      this.#context.report(new KvorumError('ERR_OVERLOADED', message), { part: 'relay' });
    }
    return isOverfull;
  }

  /** Returns whether new rows of the topic must wait, behind those that wait already. */
  async isHeld(topic: string, retention: Retention): Promise<boolean> {
    if (this.#held.has(topic)) return true;
    if ((await this.#room(topic, retention)) > 0) return false;
    this.hold(topic);
    return true;
  }

  /** Rows of the topic wait from now on. */
  hold(topic: string): void {
    this.#held.set(topic, this.#context.environment.now() + LOOK_MS);
  }

  /** Returns the topics with waiting rows that have room again. */
  async heldWithRoom(): Promise<string[]> {
    const topics: string[] = [];
    for (const [topic, nextLook] of this.#held) {
      const now = this.#context.environment.now();
      if (now < nextLook) continue;
      // The first event stores another retention before it is published.
      if ((await this.#room(topic, 'processed', true)) > 0) topics.push(topic);
      else this.#held.set(topic, now + LOOK_MS);
    }
    return topics;
  }

  /** No row of the topic waits any more. */
  release(topic: string): void {
    this.#held.delete(topic);
  }

  /** Stores that topics keep their newest events, if one of these events is the first to say so. */
  async keepLatest(rows: readonly OutboxRow[]): Promise<void> {
    for (const row of rows) {
      if (row.topic === null || retentionOf(row) === 'processed') continue;
      const registration = this.#registrations.get(row.topic);
      if (registration === undefined || registration.retention === 'latest') continue;
      const changed = await keepLatest(this.#context, row.topic);
      if (changed !== null) this.#registrations.set(row.topic, changed);
    }
  }

  /** `entries` were added. */
  count(topic: string, entries: number): void {
    const room = this.#rooms.get(topic);
    if (room === undefined) return;
    room.entries -= entries;
    if (room.isRenewing || this.#context.environment.now() < room.until - RENEWAL_MS) return;
    room.isRenewing = true;
    // After a failure the room ends. `#room` then repeats the reads, and the relay reports errors.
    this.#renew(topic, room).catch(() => undefined);
  }

  /** Counts the entries again. Leaves every change of the registration to `#room`. */
  async #renew(topic: string, room: Room): Promise<void> {
    const { client, environment } = this.#context;
    const until = environment.now() + REGISTRATION_MS;
    const known = this.#registrations.get(topic)!;
    const entriesBefore = room.entries;
    const [found, waiting] = await Promise.all([
      readRegistration(client, topic),
      countWaiting(client, topic, known.retention, MAX_TOPIC_ENTRIES),
      addOwnTopic(this.#context, topic),
    ]);
    const isSame =
      found?.service === known.service && found.revision === known.revision && found.retention === known.retention;
    if (!isSame || this.#rooms.get(topic) !== room || this.#registrations.get(topic) !== known) return;
    this.#last = Math.max(this.#last, found.last);
    // The count may lack the entries that were added meanwhile.
    const added = entriesBefore - room.entries;
    this.#rooms.set(topic, { entries: MAX_TOPIC_ENTRIES - waiting - added, until });
  }

  /** Returns 0 if the topic must be counted. */
  #knownRoom(topic: string): number {
    const room = this.#rooms.get(topic);
    return room === undefined || this.#context.environment.now() >= room.until ? 0 : room.entries;
  }

  /**
   * Registers a new topic. Returns 0 if the topic belongs to another service. `isWaiting`: its rows
   * wait already. Such rows register no topic: if the cluster is new, the topic may belong to a
   * service that is still down.
   */
  async #room(topic: string, retention: Retention, isWaiting = false): Promise<number> {
    const known = this.#knownRoom(topic);
    if (known > 0) return known;
    const { environment, service } = this.#context;
    const until = environment.now() + REGISTRATION_MS;
    if (await this.#isMixed(topic)) return 0;
    const [registration] = await Promise.all([
      registerTopic(this.#context, topic, { retention, mayBeNew: !isWaiting }),
      addOwnTopic(this.#context, topic),
    ]);
    if (registration === null) {
      this.#reportUnknown(topic);
      return 0;
    }
    this.#registrations.set(topic, registration);
    this.#unknownSince.delete(topic);
    if (registration.service === '') {
      this.#reportTransfer(topic);
      return 0;
    }
    this.#transferredSince.delete(topic);
    if (registration.service !== service) {
      this.#reportForeign(topic, registration.service);
      return 0;
    }
    this.#foreign.delete(topic);
    this.#last = Math.max(this.#last, registration.last);
    // Other instances only delete events, so the topic has at least this room until it is used.
    const { client } = this.#context;
    const waiting = await countWaiting(client, topic, registration.retention, MAX_TOPIC_ENTRIES);
    const entries = MAX_TOPIC_ENTRIES - waiting;
    this.#rooms.set(topic, { entries, until });
    if (entries > 0) this.#fullSince.delete(topic);
    else this.#reportFull(topic);
    return entries;
  }

  /** Returns whether only some of the services of the topic run on cells. Reports that once. */
  async #isMixed(topic: string): Promise<boolean> {
    const error = (await this.#context.checkTopic?.(topic)) ?? null;
    if (error === null) this.#mixed.delete(topic);
    else if (!this.#mixed.has(topic)) {
      this.#mixed.add(topic);
      this.#context.report(error, { part: 'relay' });
    }
    return error !== null;
  }

  #reportForeign(topic: string, publisher: string): void {
    if (this.#foreign.has(topic)) return;
    this.#foreign.add(topic);
    const { service } = this.#context;
    const message =
      `the topic ${topic} belongs to the service ${publisher}, so events of ${service} wait in the outbox: use a ` +
      `topic of your own. If ${publisher} no longer publishes it: \`kvorum kit transfer ${topic} ${service}\``;
    this.#context.report(new KvorumError('ERR_CONFIG', message), { part: 'relay' });
  }

  #reportUnknown(topic: string): void {
    if (!this.#isReportDue(this.#unknownSince, topic)) return;
    const { service } = this.#context;
    const message =
      `the cluster has lost the publisher of the topic ${topic}, so events of ${service} wait in the outbox: start ` +
      `that publisher. If the topic belongs to ${service}, add it to the option \`publishes\``;
    this.#context.report(new KvorumError('ERR_CONFIG', message), { part: 'relay' });
  }

  #reportTransfer(topic: string): void {
    if (!this.#isReportDue(this.#transferredSince, topic)) return;
    const message =
      `the topic ${topic} belongs to no service, so its events wait in the outbox: its transfer was interrupted. ` +
      `Repeat it, with the service that publishes the topic from now on: \`kvorum kit transfer ${topic} SERVICE\``;
    this.#context.report(new KvorumError('ERR_CONFIG', message), { part: 'relay' });
  }

  /** Returns true once, when the state of the topic has lasted for `REPORT_MS`. */
  #isReportDue(begins: Map<string, number>, topic: string): boolean {
    const now = this.#context.environment.now();
    const since = begins.get(topic) ?? now;
    const isDue = now - since >= REPORT_MS;
    begins.set(topic, isDue ? Infinity : since);
    return isDue;
  }

  #reportFull(topic: string): void {
    if (!this.#isReportDue(this.#fullSince, topic)) return;
    const error = new KvorumError(
      'ERR_OVERLOADED',
      `the topic ${topic} is full, so its new events wait in the outbox: \`kvorum kit subscribers\` shows the slow one`,
    );
    this.#context.report(error, { part: 'relay' });
  }
}

/**
 * After an outage, a deadline and the child that it races are both overdue. The child may have its
 * message, and only need to run. So the deadline gives busy descendants as much time as it is late
 * itself, and no more: a child may hang, or retry for hours.
 */
import { isTransient } from '../../../base/retry.ts';
import { text } from '../../../client/index.ts';
import { KvorumError } from '../../../errors.ts';
import { nameInCell } from '../../cells/cell-place.ts';
import { shardOf } from '../../keys.ts';
import { unpublishedMessages } from '../../tx/outbox.ts';
import type { KitContext } from '../../types.ts';
import { recoveredShards } from '../copies/marks.ts';
import { NOW } from '../requests/requests.ts';
import { Journal } from '../stored/journal.ts';
import type { OwnedRun } from '../run/run-types.ts';
import { CallKeys, indexOfKey, type ChildSlot } from '../stored/child-keys.ts';
import { contextOf } from './child-requests.ts';

interface GracingRun extends OwnedRun {
  report(error: unknown): void;
}

/** Shortest and longest pause between two looks. The end of a call wakes the run anyway. */
const MIN_PAUSE_MS = 1000;
const MAX_PAUSE_MS = 60_000;
const PAGE = 48;

export class ChildGrace {
  /** End of the grace, and time of the next look, in milliseconds since 1970. */
  readonly until: number;
  lookAt = -Infinity;
  readonly #context: KitContext;
  readonly #run: GracingRun;
  readonly #due: number;
  #pauseMs = MIN_PAUSE_MS;
  /** Prefix of the slots of a call → index of its first child that was not found at rest. */
  readonly #cursors = new Map<string, number>();
  /** Cell → whether the database has work for one of its shards, as of this look. */
  readonly #backlogs = new Map<KitContext, (shard: number) => boolean>();

  /** `until`: as an earlier load of the run has stored it. */
  constructor(context: KitContext, run: GracingRun, due: number, until: number | undefined) {
    this.#context = context;
    this.#run = run;
    this.#due = due;
    this.until = until ?? 2 * this.#now - due;
  }

  get #now(): number {
    return Math.floor(this.#context.environment.wallNow());
  }

  /** Resolves with true if the deadline has to wait until `lookAt`. Never rejects. */
  async holds(): Promise<boolean> {
    this.#backlogs.clear();
    const isBusy = await this.#hasBusyChild(this.#context, this.#run.journal).catch((error: unknown) => {
      // The cell of a child, or the database, may be away.
      const isExpected = KvorumError.is(error) && isTransient(error);
      if (!isExpected && !this.#run.hasLeft && this.#context.database?.isUnavailable(error) !== true)
        this.#run.report(error);
      return true;
    });
    this.lookAt = Math.min(this.until, this.#now + this.#pauseMs);
    this.#pauseMs = Math.min(MAX_PAUSE_MS, 2 * this.#pauseMs);
    return isBusy && this.#now < this.until;
  }

  async #hasBusyChild({ client }: KitContext, { key, entries }: Journal): Promise<boolean> {
    for (const { children } of entries.values()) {
      if (children === undefined || children.succeeded !== undefined) continue;
      const keys = new CallKeys(key, children.call);
      for (let first = this.#cursors.get(keys.slots) ?? 0; first < children.slotted; first += PAGE) {
        if (this.#now >= this.until) return true;
        const page = await client.list({ start: keys.slot(first), end: keys.slot(first + PAGE), limit: PAGE });
        for (const slot of page.entries) {
          const { id } = JSON.parse(slot.value) as ChildSlot;
          const cell = contextOf(this.#context, id);
          this.#cursors.set(keys.slots, indexOfKey(slot.key));
          if (this.#now >= this.until || (await this.#run.inCell(cell, this.#isBusy(cell, children.flow, id))))
            return true;
        }
      }
    }
    return false;
  }

  /** Follows the way that work takes: database, timers, journal, descendants, and back up. */
  async #isBusy(cell: KitContext, flow: string, id: string): Promise<boolean> {
    if ((await this.#backlogOf(cell))(shardOf(id))) return true;
    const before = await this.#stateOf(cell, flow, id);
    if (typeof before === 'boolean') return before;
    if (await this.#hasBusyChild(cell, before)) return true;
    const after = await this.#stateOf(cell, flow, id);
    return typeof after === 'boolean' ? after : after.lastOrder !== before.lastOrder;
  }

  /** Resolves with whether a run is busy, or with its journal if that depends on its children. */
  async #stateOf({ client, keys }: KitContext, flow: string, id: string): Promise<boolean | Journal> {
    const timers = await client.keys({ prefix: keys.timer(NOW, flow, id, ''), limit: 1 });
    const { journal } = await Journal.read(client, keys.run(flow, id));
    if (journal === null || journal.halt !== null) return false;
    const { entries, record, end } = journal;
    if (timers.entries.length > 0 || end !== null || record.failure !== undefined) return true;
    // Any other due timer is that of a wait. The run keeps it while it executes the next steps.
    const open = [...entries.values()].filter(({ order }) => order === undefined);
    const hasStep =
      open.some(({ type }) => type === 'step' || type === 'tx') ||
      [...entries.values()].some(({ next = [] }) => next.some((name) => !entries.has(name)));
    if (open.length === 0 || hasStep || open.some(({ due = Infinity }) => due <= this.#due)) return true;
    return open.some(({ children }) => children !== undefined) && journal;
  }

  /** A shard may have messages in the outbox, or copies that its owner has not put back yet. */
  async #backlogOf(context: KitContext): Promise<(shard: number) => boolean> {
    const { cell, client, database, keys, service } = context;
    if (database === null) return () => false;
    if (!this.#backlogs.has(context)) {
      const recovered = await recoveredShards(context);
      const published = Number((await client.with(text).get(keys.published))?.value ?? 0);
      const messages = await unpublishedMessages(database, nameInCell(service, cell), published);
      this.#backlogs.set(context, (shard) => messages.has(shard) || !recovered.has(shard));
    }
    return this.#backlogs.get(context)!;
  }
}

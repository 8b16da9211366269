/**
 * SharedPlaces takes and gives up this instance's places of a flow with `concurrency.total`.
 *
 * The share of an instance is a key under the lease of its shards. So the places of a dead instance
 * are free in the commit that frees its shards. Each write is conditional on all keys of the flow,
 * so the sum of the shares never exceeds the total.
 *
 * Invariant: the instance uses no more places than its key may have. A write with an unknown
 * outcome may apply later, so only the success of a write raises `#certain`.
 */
import { put, range, unchanged, type Entry } from '../../../client/index.ts';
import { onBehalfOf } from '../../../client/txn.ts';
import { KvorumError } from '../../../errors.ts';
import { inBackground } from '../../background-context.ts';
import { followPrefix, type PrefixWatch } from '../../follow-prefix.ts';
import { isOutage, keepTrying } from '../../keep-trying.ts';
import type { KitContext } from '../../types.ts';
import { nextShare, usablePlaces, type PlaceDemand, type PlaceShare, type PlaceView } from './place-rules.ts';

export interface PlaceUser {
  demand(): PlaceDemand;
  /** Returns the id of the run that would get the next place. */
  nextId(): string | undefined;
  /** Gives the usable places to runs, before it returns. */
  admit(): void;
}

/** Largest number of instances that a read returns. */
const MAX_INSTANCES = 1000;

export class SharedPlaces {
  readonly #context: KitContext;
  readonly #flow: string;
  readonly #total: number;
  readonly #user: PlaceUser;
  readonly #prefix: string;
  readonly #watch: PrefixWatch;
  readonly #stop = new AbortController();
  /** Key → share at `#revision`, in the order of their last writes. */
  #shares = new Map<string, PlaceShare>();
  #revision = 0;
  /** Own key at the last read, or null after an error. A new lease may be of a new cluster. */
  #readFor: string | null = null;
  /** Revision of the last change that the watch has reported since that read began. */
  #changedAt = 0;
  #certain = { key: '', held: 0 };
  /** New places serve one run each before they go on, or a single place would only go round. */
  #areNew = false;
  #running: Promise<void> | null = null;

  constructor(context: KitContext, flow: string, total: number, user: PlaceUser) {
    this.#context = context;
    this.#flow = flow;
    this.#total = total;
    this.#user = user;
    this.#prefix = context.keys.places(flow);
    const take = ({ revision }: { readonly revision: number }): void => {
      this.#changedAt = revision;
      this.review();
    };
    this.#watch = followPrefix(context, { prefix: this.#prefix, part: `flow ${flow}`, take });
    void this.#watch.ready();
  }

  /** Number of runs that may have a place now. */
  get limit(): number {
    const certain = this.#certainPlaces;
    return this.#areNew ? certain : Math.min(certain, usablePlaces(this.#view, this.#user.demand()));
  }

  /** The demand or the shares have changed. */
  review(): void {
    if (this.#running !== null || this.#stop.signal.aborted || !this.#hasWork) return;
    const isExpected = (error: unknown): boolean =>
      isOutage(error) || KvorumError.is(error, 'ERR_LEASE_NOT_FOUND') || KvorumError.is(error, 'ERR_QUOTA');
    const options = { part: `flow ${this.#flow}`, signal: this.#stop.signal, isExpected };
    this.#running = inBackground(async () => {
      // One write serves all runs that become due together.
      await Promise.resolve();
      await keepTrying(this.#context, options, () => this.#adjust());
      this.#running = null;
      this.review();
    });
  }

  async stop(): Promise<void> {
    this.#stop.abort();
    await Promise.all([this.#running, this.#watch.stop()]);
  }

  get #key(): string {
    return this.#prefix + (this.#context.instance?.lease ?? '');
  }

  get #certainPlaces(): number {
    return this.#certain.key === this.#key ? this.#certain.held : 0;
  }

  get #view(): PlaceView {
    const stored = this.#shares.get(this.#key);
    const own = stored ?? { held: 0, isWaiting: false, total: this.#total };
    return { own, shares: stored === undefined ? [...this.#shares.values(), own] : [...this.#shares.values()] };
  }

  get #isStale(): boolean {
    return this.#readFor !== this.#key || this.#changedAt > this.#revision;
  }

  get #hasWork(): boolean {
    return this.#isStale || this.#dueShare() !== null;
  }

  /** Returns null if the key has the right share, and no earlier write can change it. */
  #dueShare(): PlaceShare | null {
    const view = this.#view;
    const share = nextShare(view, this.#user.demand());
    const { held, isWaiting } = view.own;
    return share.held === held && share.isWaiting === isWaiting && held === this.#certainPlaces ? null : share;
  }

  async #adjust(): Promise<boolean> {
    // The first shards may come before the join has ended.
    if (this.#context.instance === null) return false;
    try {
      while (this.#hasWork) await (this.#isStale ? this.#read() : this.#write(this.#dueShare()!));
      return true;
    } catch (error) {
      this.#readFor = null;
      throw error;
    }
  }

  async #read(): Promise<void> {
    [this.#readFor, this.#changedAt] = [this.#key, 0];
    const span = { prefix: this.#prefix, limit: MAX_INSTANCES };
    const { entries, revision } = await this.#context.client.list({ ...span, signal: this.#stop.signal });
    this.#learn(entries, revision);
  }

  async #write(share: PlaceShare): Promise<void> {
    const { client, keys, instance } = this.#context;
    const [key, prefix, before] = [this.#key, this.#prefix, this.#certainPlaces];
    this.#certain = { key, held: Math.min(before, share.held) };
    const nextId = this.#user.nextId();
    // A full store takes the write in the name of the run, whose end makes room.
    const caller = nextId === undefined ? [] : [onBehalfOf(keys.run(this.#flow, nextId))];
    const result = await client.txn(
      {
        if: [unchanged({ prefix }, this.#revision), ...caller],
        then: [put(key, JSON.stringify(share), { lease: instance!.lease })],
        else: [range({ prefix, limit: MAX_INSTANCES })],
      },
      { signal: this.#stop.signal },
    );
    if (!result.succeeded) {
      this.#certain = { key, held: before };
      return this.#learn(result.responses[0].entries, result.revision);
    }
    this.#shares.delete(key);
    this.#shares.set(key, share);
    this.#revision = result.revision;
    this.#certain = { key, held: share.held };
    this.#areNew = share.held > before;
    this.#user.admit();
    this.#areNew = false;
  }

  #learn(entries: readonly Entry[], revision: number): void {
    const inOrder = entries.toSorted((a, b) => a.modRevision - b.modRevision);
    this.#shares = new Map(inOrder.map(({ key, value }) => [key, JSON.parse(value) as PlaceShare]));
    this.#revision = revision;
    this.#user.admit();
  }
}

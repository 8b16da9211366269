/**
 * Connects the gossip core to time, network, disk and identity, for nodes and agents.
 *
 *     const gossip = new GossipDriver({ env, identity, clusterId, name, role, links, store, … });
 *     gossip.start(contacts);
 *     gossip.frame(from, bytes); // a frame of the `ping` or `gossip` channel
 *     await gossip.leave(); // the others learn that this node leaves
 *     gossip.close();
 *
 * The core's `held` loops are not used. A full queue here belongs to one peer that does not read. A
 * stall of this process shows as a late timer, which the core is told.
 */
import { sleepAwareClock } from '../../base/environment.ts';
import { createGossip } from '../../gossip/index.ts';
import type {
  AliveUpdate,
  Details,
  GossipCore,
  GossipSettings,
  GossipStats,
  Member,
  MemberEffect,
  MemberId,
  MemberRole,
  PeerId,
  SendEffect,
} from '../../gossip/index.ts';
import type { Store } from '../../storage/types.ts';
import { DueTimer } from '../platform/due-timer.ts';
import type { Environment } from '../platform/env.ts';
import type { LinkPool } from '../peers/links.ts';
import type { NodeContext } from '../peers/node-context.ts';
import { Signatures } from '../identity/signatures.ts';
import { decodeGossip, encodeGossip } from './frames.ts';
import { loadRemembered, stageRemembered } from './remembered.ts';

export interface Contact {
  readonly peerId: PeerId;
  readonly addresses: readonly string[];
}

export interface GossipDriverOptions extends Pick<NodeContext, 'identity' | 'clusterId' | 'name' | 'http' | 'logger'> {
  readonly env: Pick<Environment, 'now' | 'wallTime' | 'random' | 'after'>;
  /**
   * Role, addresses and URL may change. They are read whenever the core is due, and at once by
   * `refresh`.
   */
  readonly role: () => MemberRole;
  /** Addresses at which others reach this node, the best first; none for a node that only dials. */
  readonly addresses: () => readonly string[];
  readonly metadata: Uint8Array;
  readonly links: Pick<LinkPool, 'send' | 'drop' | 'isLinked' | 'isRefusing' | 'onBroken'>;
  /** Returns true for a voter or learner of the configuration, which is never forgotten. */
  readonly isExpected?: (id: MemberId) => boolean;
  /** Authenticated peer id of a linked member; undefined without a link. */
  readonly peerIdOf: (id: MemberId) => PeerId | undefined;
  /** Store for the members that are remembered over a restart; null: none. */
  readonly store: Store | null;
  /** Something was staged for the next commit of `store`, which need not be synced. */
  readonly staged?: () => void;
  /** Called when another member has joined, left or changed its data. */
  readonly changed?: (effect: MemberEffect) => void;
  readonly settings?: Partial<GossipSettings>;
}

/**
 * A timer that is late by this much lowers the local health score, although the process did not
 * stall long enough for the core to notice.
 */
const LAG_MS = 250;
const REMEMBER_EVERY_MS = 5000;
/** Longest time that a closing node waits for the others to learn that it leaves. */
export const LEAVE_TIMEOUT_MS = 1000;
const MAX_CONTACTS = 256;

export class GossipDriver {
  readonly #options: GossipDriverOptions;
  readonly #core: GossipCore;
  readonly #signatures: Signatures;
  /** Addresses of members that have not told theirs yet. */
  readonly #contacts = new Map<MemberId, readonly string[]>();
  readonly #listeners = new Set<() => void>();
  #announced: Pick<Details, 'role' | 'addresses' | 'http'>;
  readonly #timer: DueTimer;
  #cancelRemember: (() => void) | null = null;
  /** Ends the wait of `leave`. */
  #left: (() => void) | null = null;
  readonly #sleepAwareNow: () => number;
  /** Time asleep that the core knows of. */
  #sleptMs = 0;
  #unsent = 0;
  #lags = 0;
  #suspicions = 0;
  #closed = false;

  constructor(options: GossipDriverOptions) {
    this.#options = options;
    const { env, identity, clusterId, name, metadata, store, settings = {} } = options;
    const signatures = new Signatures(identity.privateKey);
    this.#signatures = signatures;
    this.#sleepAwareNow = sleepAwareClock(
      () => env.now(),
      () => env.wallTime(),
    );
    this.#announced = { role: options.role(), addresses: options.addresses(), http: options.http() };
    this.#core = createGossip({
      ...settings,
      clusterId,
      self: {
        id: identity.id,
        peerId: identity.peerId,
        bootEpoch: identity.bootEpoch,
        name,
        metadata,
        ...this.#announced,
      },
      remembered: store === null ? [] : loadRemembered(store).filter(({ id }) => id !== identity.id),
      random: () => env.random(),
      sign: (bytes) => signatures.sign(bytes),
      verify: (peerId, bytes, signature) => signatures.verify(peerId, bytes, signature),
      idOf: (peerId) => signatures.idOf(peerId),
      isLinked: (id) => options.links.isLinked(id),
      isRefusing: (id) => options.links.isRefusing(id),
      // An unknown peer with a link would pass for a newcomer.
      isExpected: (id) => options.isExpected?.(id) === true || options.links.isLinked(id),
    });
    this.#timer = new DueTimer({
      env,
      due: () => this.#core.nextTickMs(),
      run: (lateMs) => this.#tick(lateMs),
    });
  }

  get incarnation(): number {
    return this.#core.incarnation;
  }

  /** Number of frames that were not sent, because there was no link or the queue was full. */
  get unsent(): number {
    return this.#unsent;
  }

  /** Number of late timers. */
  get lags(): number {
    return this.#lags;
  }

  /** Number of suspicions of other members. */
  get suspicions(): number {
    return this.#suspicions;
  }

  /** All known members, this node first. */
  members(): Member[] {
    return this.#core.members();
  }

  /** As `members`, but without those that are long gone. Frequent callers use this list. */
  activeMembers(): Member[] {
    return this.#core.activeMembers(this.#options.env.now());
  }

  /** Last updates of nodes that are not in the table, but may still run; the newest first. */
  formerMembers(): AliveUpdate[] {
    return this.#core.formerMembers();
  }

  member(id: MemberId): Member | undefined {
    return this.#core.member(id);
  }

  stats(): GossipStats {
    return this.#core.stats();
  }

  /** Calls `listener` after a change of `members`. Returns a function that ends this. */
  subscribe(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /** Starts with members that are known from elsewhere. */
  start(contacts: readonly Contact[]): void {
    for (const { peerId, addresses } of contacts.slice(0, MAX_CONTACTS)) {
      const id = this.#signatures.idOf(peerId);
      if (id !== null) this.#contacts.set(id, addresses);
    }
    const now = this.#options.env.now();
    const peers = contacts.map(({ peerId }) => peerId);
    this.#core.tick(now);
    this.#core.join(peers, now);
    this.#options.links.onBroken((id) => this.#linkBroke(id));
    this.#turn();
  }

  /** Compares tables with a linked peer, which answers if its process runs. */
  seed(peerId: PeerId): void {
    if (this.#closed) return;
    this.#core.join([peerId], this.#options.env.now());
    this.#turn();
  }

  /**
   * Takes a frame of an authenticated and admitted peer. Never throws: malformed frames are counted
   * and dropped.
   */
  frame(from: MemberId, bytes: Uint8Array): void {
    if (this.#closed) return;
    const peerId = this.#options.peerIdOf(from);
    if (peerId === undefined) return;
    const message = decodeGossip(bytes, (reason) => this.#core.refuse(reason));
    if (message === null) return;
    this.#noticeSleep();
    this.#core.receive(peerId, message, this.#options.env.now());
    if (message.type === 'ping') this.meet(peerId);
    this.#turn();
  }

  /** A link to this peer is open again. */
  reachable(id: MemberId): void {
    if (this.#closed) return;
    this.#core.reachable(id, this.#options.env.now());
    this.#turn();
  }

  /** A node of this cluster is linked, which gossip may not know. */
  meet(peerId: PeerId): void {
    this.#core.meet(peerId, this.#options.env.now());
  }

  /** Asks a member for a sign of life, and tells it if it is suspect or dead here. */
  ping(id: MemberId): void {
    if (this.#closed) return;
    this.#core.ping(id);
    this.#turn();
  }

  #linkBroke(id: MemberId): void {
    if (this.#closed) return;
    this.#core.linkBroke(id, this.#options.env.now());
    this.#turn();
  }

  /** Role, addresses or URL of this node may have changed. */
  refresh(): void {
    if (this.#closed) return;
    const { role, addresses, http } = this.#options;
    const announced = this.#announced;
    const now = { role: role(), addresses: addresses(), http: http() };
    const isSame =
      now.role === announced.role && now.http === announced.http && sameTexts(now.addresses, announced.addresses);
    if (isSame) return;
    this.#announced = now;
    this.#core.setDetails(now);
    this.#turn();
  }

  /**
   * Announces that this node leaves. Resolves when others know it, or after the timeout. The node
   * goes on answering until `close`.
   */
  leave(timeoutMs = LEAVE_TIMEOUT_MS): Promise<void> {
    if (this.#closed) return Promise.resolve();
    const { env } = this.#options;
    return new Promise((resolve) => {
      const before = this.#left;
      const cancel = env.after(timeoutMs, () => this.#left?.());
      this.#left = () => {
        this.#left = null;
        cancel();
        before?.();
        resolve();
      };
      this.#core.leave(env.now());
      this.#turn();
    });
  }

  close(): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#timer.cancel();
    this.#cancelRemember?.();
    this.#left?.();
    this.#listeners.clear();
  }

  // Time.

  #tick(lateMs: number): void {
    if (lateMs >= LAG_MS) {
      this.#lags++;
      this.#core.reportHealth(1);
    }
    this.refresh();
    this.#noticeSleep();
    this.#core.tick(this.#options.env.now());
    this.#turn();
  }

  /** A wall clock that is set forward looks like sleep too. That costs one push/pull. */
  #noticeSleep(): void {
    const ms = this.#sleepAwareNow() - this.#options.env.now() - this.#sleptMs;
    if (ms < LAG_MS) return;
    this.#sleptMs += ms;
    this.#core.reportSleep(ms);
  }

  // Effects of the core.

  #turn(): void {
    let changed = false;
    for (const effect of this.#core.takeEffects()) {
      if (effect.kind === 'send') this.#send(effect);
      else {
        changed = true;
        this.#member(effect);
      }
    }
    if (this.#left !== null) this.#lookWhetherLeft(this.#left);
    if (this.#closed) return;
    this.#timer.arm();
    if (!changed) return;
    this.#rememberLater();
    for (const listener of Array.from(this.#listeners)) listener();
  }

  #send({ to, channel, message }: SendEffect): void {
    const { links } = this.#options;
    const id = this.#signatures.idOf(to);
    if (id === null) return;
    for (const parts of encodeGossip(message)) {
      if (!links.send(id, channel, parts, () => this.#addressesOf(id))) this.#unsent++;
    }
  }

  #addressesOf(id: MemberId): readonly string[] {
    const gossiped = this.#core.member(id)?.addresses ?? [];
    if (gossiped.length > 0) return gossiped;
    const former = this.#core.formerMembers().find((update) => update.id === id);
    return [...(former?.addresses ?? []), ...(this.#contacts.get(id) ?? [])];
  }

  #member(effect: MemberEffect): void {
    const { links, logger, name, changed } = this.#options;
    const { event, id, by, incarnation } = effect;
    const member = this.#core.member(id);
    const fields = { node: name, member: member?.name ?? id, id, incarnation, ...(by === id ? {} : { by }) };
    switch (event) {
      case 'up':
        logger.info(fields, 'a member is there');
        break;
      case 'alive-again':
        logger.info(fields, 'a member is alive after all');
        break;
      case 'suspect':
        this.#suspicions++;
        logger.warn(fields, 'a member is suspected: it does not answer');
        break;
      case 'dead':
        logger.warn(fields, 'member declared dead');
        // An open link stays: the member may be alive after all. Without it, nothing would be sent
        // until the member is given up.
        links.drop(id);
        break;
      case 'left':
        logger.info(fields, 'a member has left');
        // The link stays: the leaving member may send more, and closes it itself.
        links.drop(id);
        break;
      case 'updated':
        logger.debug(fields, 'a member says something else of itself');
    }
    changed?.(effect);
  }

  #lookWhetherLeft(left: () => void): void {
    const { queued, alive, suspect } = this.#core.stats();
    // Without other members there is nobody to tell.
    if (queued === 0 || alive + suspect === 0) left();
  }

  #rememberLater(): void {
    const { env, store, staged } = this.#options;
    if (store === null || this.#cancelRemember !== null) return;
    this.#cancelRemember = env.after(REMEMBER_EVERY_MS, () => {
      this.#cancelRemember = null;
      stageRemembered(
        store,
        this.#core.members().filter(({ id }) => id !== this.#core.id),
        this.#core.formerMembers(),
      );
      staged?.();
    });
  }
}

function sameTexts(left: readonly string[], right: readonly string[]): boolean {
  return left.length === right.length && left.every((text, i) => text === right[i]);
}

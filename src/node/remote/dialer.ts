/**
 * Dialer of a client: connects to any number of nodes over their transport, and does not listen.
 * Its identity is a key made at the start, and its Hello says `client`. The credential is the
 * cluster secret or an access token.
 */
import { performance } from 'node:perf_hooks';
import { clearInterval, setInterval } from 'node:timers';
import { generateKeyPair } from '@libp2p/crypto/keys';
import { peerIdFromPrivateKey } from '@libp2p/peer-id';
import { ERRORS, KvorumError, type ErrorCode } from '../../errors.ts';
import type { Inflow } from '../../base/race.ts';
import { FEATURE_LEVEL } from '../../machine/feature-level.ts';
import { createLibp2pTransport } from '../../transport/libp2p/libp2p-transport.ts';
import { PROTOCOL_RANGE } from '../../transport/handshake/protocol-range.ts';
import { memberId } from '../../transport/libp2p/peer-id.ts';
import type { Channel, Credential, Hello, PeerEvent, Transport } from '../../transport/types.ts';
import { secretCredential } from '../options/secrets.ts';
import { ownVersions } from '../types/versions.ts';
import { malformed } from './protocol.ts';
import { RenewedSecret } from './renewed-secret.ts';
import { RenewedToken } from './renewed-token.ts';
import { Requester } from './requester.ts';

export interface DialerOptions {
  /** Secret of the cluster, or a function that returns it for each connection. */
  readonly secret?: string | (() => string) | undefined;
  /** Access token, for a client without the secret. The links follow the result of a function. */
  readonly token?: string | null | (() => string | null) | undefined;
  /** Name of this client in the logs of nodes. Default `client`. */
  readonly name?: string | undefined;
  /** Clock for `Dialer.inflowOf`. Default: `performance.now`. */
  readonly now?: (() => number) | undefined;
}

/** A node, by its address. */
interface Endpoint {
  readonly address: string;
  /** Id of the node at this address, once it is known. */
  id: string | null;
  /** Dialling has failed since the link was lost. */
  failed: boolean;
  /** Refusal of the last handshake, if the other side gave a reason. */
  refusal: KvorumError | null;
  /** The link, or the handshake in progress, may have a token that has been replaced. */
  isOutdated: boolean;
  readonly waiting: Set<Waiting>;
}

interface Waiting {
  readonly resolve: (requester: Requester) => void;
  readonly reject: (error: Error) => void;
}

/** Most calls that wait for one link. */
const MAX_WAITING = 10_000;
/** Interval at which a token is read again, since an idle link makes no call that would. */
const READ_TOKEN_EVERY_MS = 250;

/** Rejects with ERR_CONFIG for an invalid secret, token or name. */
export async function createDialer(options: DialerOptions): Promise<Dialer> {
  const { secret, token, name = 'client', now = () => performance.now() } = options;
  const readToken = typeof token === 'function' ? token : () => token ?? null;
  const renewed = secret === undefined ? new RenewedToken(readToken) : null;
  const credential = (): Credential =>
    renewed?.credential ?? secretCredential(typeof secret === 'function' ? secret() : secret!);
  const privateKey = await generateKeyPair('Ed25519');
  const peerId = peerIdFromPrivateKey(privateKey);
  const hello: Hello = {
    clusterId: null,
    id: memberId(peerId),
    name,
    peerId: peerId.toString(),
    bootEpoch: 1,
    address: '',
    http: '',
    pid: process.pid,
    protocol: PROTOCOL_RANGE[0],
    extra: { ...ownVersions(FEATURE_LEVEL), client: true },
  };
  const dialer = new Dialer(secret === undefined);
  dialer.transport = await createLibp2pTransport({
    privateKey,
    listen: null,
    credential,
    wallTime: Date.now,
    handlers: {
      hello: () => hello,
      admit: () => ({ ok: true }),
      frame: (from, channel, frame) => dialer.frame(from, channel, frame),
      arriving: (from) => dialer.arriving(from, now()),
      peer: (event) => dialer.peer(event),
      dialled: (address, id) => dialer.dialled(address, id),
    },
  });
  if (renewed !== null && typeof token === 'function') dialer.follow(renewed);
  if (typeof secret === 'function') dialer.follow(new RenewedSecret(secret));
  return dialer;
}

export class Dialer {
  /** Set once, before any event. */
  transport!: Transport;
  readonly #endpoints = new Map<string, Endpoint>();
  /** Requesters of the linked nodes, by node id. */
  readonly #requesters = new Map<string, Requester>();
  readonly #bearsToken: boolean;
  /** By address. */
  readonly #inflows = new Map<string, Inflow>();
  #closed = false;
  #timer: NodeJS.Timeout | undefined;

  /** `bearsToken`: it has an access token instead of the secret. */
  constructor(bearsToken: boolean) {
    this.#bearsToken = bearsToken;
  }

  /** Connects again whenever the credential is replaced: a link keeps that of its handshake. */
  follow(credential: Pick<RenewedToken, 'readAgain'>): void {
    this.#timer = setInterval(() => {
      const isReplaced = credential.readAgain();
      for (const endpoint of this.#endpoints.values()) {
        const { address, id } = endpoint;
        endpoint.isOutdated ||= isReplaced;
        if (endpoint.isOutdated && this.linked(address) !== null) {
          endpoint.isOutdated = false;
          this.transport.drop(id!, 'ERR_CLOSED', 'the client has a new credential');
        } else if (isReplaced && endpoint.failed) {
          // The node may have refused the former token, so the back-off ends.
          Object.assign(endpoint, { failed: false, refusal: null, isOutdated: false });
          this.transport.disconnect(address);
          this.transport.connect(address);
        }
      }
    }, READ_TOKEN_EVERY_MS).unref();
  }

  /** Returns the link to the node at this address, or null. */
  linked(address: string): Requester | null {
    const id = this.#endpoints.get(address)?.id ?? null;
    return id === null ? null : (this.#requesters.get(id) ?? null);
  }

  /** Name of the node at this address; null while it is not linked. */
  nameOf(address: string): string | null {
    const id = this.#endpoints.get(address)?.id ?? null;
    return id === null ? null : (this.transport.peer(id)?.name ?? null);
  }

  /** Progress of the large frames from this address. All answers of a link wait behind them. */
  inflowOf(address: string): Inflow {
    return this.#inflows.getOrInsert(address, { arrivedAt: -Infinity });
  }

  /**
   * Dials the address if nobody has, and keeps the link from then on. Rejects with ERR_UNAVAILABLE
   * (outcome none) at once while dialling fails, or with the code of a refusal.
   */
  link(address: string): Promise<Requester> {
    return new Promise((resolve, reject) => {
      if (this.#closed) {
        reject(new KvorumError('ERR_CLOSED', 'the client is closed'));
        return;
      }
      let endpoint = this.#endpoints.get(address);
      if (endpoint === undefined) {
        endpoint = { address, id: null, failed: false, refusal: null, isOutdated: false, waiting: new Set() };
        this.#endpoints.set(address, endpoint);
        this.transport.connect(address);
      }
      const requester = this.linked(address);
      if (requester !== null) resolve(requester);
      else if (endpoint.failed) reject(unavailable(endpoint));
      else if (endpoint.waiting.size >= MAX_WAITING) {
        reject(new KvorumError('ERR_OVERLOADED', `too many calls wait for the link to ${address}`));
      } else endpoint.waiting.add({ resolve, reject });
    });
  }

  /** Gives up the link to this address. */
  forget(address: string): void {
    this.#inflows.delete(address);
    const endpoint = this.#endpoints.get(address);
    if (endpoint === undefined) return;
    this.#endpoints.delete(address);
    this.transport.disconnect(address);
    for (const { reject } of endpoint.waiting) reject(new KvorumError('ERR_CLOSED', 'the client is closed'));
    const { id } = endpoint;
    if (id === null || [...this.#endpoints.values()].some((other) => other.id === id)) return;
    this.transport.drop(id, 'ERR_CLOSED', 'the client is closed');
  }

  /** Pending calls reject with ERR_CLOSED. */
  async close(): Promise<void> {
    this.#closed = true;
    clearInterval(this.#timer);
    for (const address of this.#endpoints.keys()) this.forget(address);
    for (const requester of this.#requesters.values()) {
      requester.close(new KvorumError('ERR_CLOSED', 'the client is closed'));
    }
    this.#requesters.clear();
    await this.transport.close();
  }

  // Events of the transport.

  frame(from: string, channel: Channel, frame: Uint8Array): void {
    if (channel !== 'client') throw malformed(`channel ${channel}`);
    this.#requesters.get(from)?.frame(frame);
  }

  arriving(from: string, now: number): void {
    for (const { address, id } of this.#endpoints.values()) if (id === from) this.inflowOf(address).arrivedAt = now;
  }

  dialled(address: string, id: string | null): void {
    const endpoint = this.#endpoints.get(address);
    if (endpoint === undefined) return;
    if (id !== null) {
      endpoint.id = id;
      this.#serve(endpoint);
      return;
    }
    endpoint.failed = true;
    for (const { reject } of endpoint.waiting) reject(unavailable(endpoint));
    endpoint.waiting.clear();
  }

  peer(event: PeerEvent): void {
    if (event.type === 'refused') {
      const endpoint = this.#endpoints.get(event.address);
      if (endpoint !== undefined) endpoint.refusal = refusal(event, this.#bearsToken);
      return;
    }
    const { id, name } = event.peer;
    if (event.type === 'lost') return;
    // Another connection has replaced the earlier one, whose calls get no answer.
    this.#requesters
      .get(id)
      ?.close(new KvorumError('ERR_UNAVAILABLE', `the link to ${name} was lost`, { outcome: 'unknown' }));
    this.#requesters.delete(id);
    if (event.type === 'down') {
      // The node is dialled again at once. Calls wait until this has failed.
      for (const endpoint of this.#endpoints.values()) if (endpoint.id === id) endpoint.failed = false;
      return;
    }
    this.#requesters.set(id, new Requester({ send: (parts) => this.transport.send(id, 'client', parts) }));
    for (const endpoint of this.#endpoints.values()) if (endpoint.id === id) this.#serve(endpoint);
  }

  #serve(endpoint: Endpoint): void {
    const requester = this.linked(endpoint.address);
    if (requester === null) return;
    endpoint.failed = false;
    endpoint.refusal = null;
    for (const { resolve } of endpoint.waiting) resolve(requester);
    endpoint.waiting.clear();
  }
}

function unavailable({ address, refusal: told }: Endpoint): KvorumError {
  return told ?? new KvorumError('ERR_UNAVAILABLE', `${address} cannot be reached`);
}

function refusal(
  { address, code, message }: Extract<PeerEvent, { type: 'refused' }>,
  bearsToken: boolean,
): KvorumError {
  if (bearsToken && code === 'ERR_WRONG_SECRET') {
    // Another node may have a secret.
    const text = `${address} accepts no access tokens, because it has no secret`;
    return new KvorumError('ERR_UNAVAILABLE', text);
  }
  const known = Object.hasOwn(ERRORS, code) ? (code as ErrorCode) : 'ERR_UNAVAILABLE';
  return new KvorumError(known, `${address}: ${message}`);
}

/**
 * Handshake is the admission handshake between two peers, without I/O. Each side proves that it has
 * the cluster secret or a token made with it. Then both exchange a Hello, and each tells the
 * other whether it admits it.
 *
 *     dialer                                   listener
 *       | -- challenge {nonceD, numberD} ----------> |
 *       | <---------- challenge {nonceL, numberL} -- |
 *       | -- proof HMAC(key, 'dialer' …) ----------> |   verified, or refused
 *       | <-------- proof HMAC(key, 'listener' …) -- |   verified, or refused
 *       | -- hello --------------------------------> |   checked
 *       | <----------------------- hello, verdict -- |   checked
 *       | -- verdict ------------------------------> |
 *
 * A wrong proof is refused with ERR_WRONG_SECRET, ERR_BAD_TOKEN or ERR_UNAUTHENTICATED. A Hello
 * without a common version of the protocol is refused with ERR_WRONG_PROTOCOL, so no later code
 * meets a peer of an unsupported release (ADR 0107).
 *
 * A proof covers the role, both nonces, and both peer ids as noise authenticated them. So it cannot
 * be reflected (another role), replayed (other nonces) or relayed (other peer ids). The key is
 * never sent. The dialer proves first, because it chose its peer, while any host can call a
 * listener. So a caller without the secret gets nothing from a listener that would help to guess
 * the secret.
 *
 * **The key** is the cluster secret if both sides have it. A side with a join token adds the
 * token's claims to its challenge, whether it dials or listens: `challenge {nonce, claims}`. It
 * uses the key of the token, and the other side derives the same key from the secret and the claims
 * (`join-token.ts`). So authentication is as mutual as with the secret.
 *
 * The claims are checked once the bearer has proved that they are genuine: cluster and expiry at
 * once, the role when its Hello asks for one. Two sides that both have only a token refuse each
 * other.
 *
 * An agent has the **agent key**, which is derived from the secret, and says so in its challenge:
 * `challenge {nonce, agentKey: true}`. Both sides then prove with that key, so a member knows that
 * its peer is only an agent.
 *
 * A client may have an **access token** instead of the secret. Its challenge has the claims:
 * `challenge {nonce, accessClaims}`. Both sides prove with the key of the token, as with a join
 * token, in a context of its own. Only a dialer may do so, and its Hello must be that of a client.
 * Another bearer of the same token could pose as a member.
 *
 * **The number** counts the handshakes of a side. The number of the side with the smaller peer id
 * identifies the connection: both sides use it to choose between duplicate connections.
 */
import { randomBytes, timingSafeEqual } from 'node:crypto';
import { isCount } from '../../base/count.ts';
import { accessTokenText } from './access-token.ts';
import { base64url, bytesOfBase64url, checkClaims, checkRole } from './join-token.ts';
import { MAX_CLAIMS_BYTES, MAX_CONTROL_BYTES } from '../limits.ts';
import { parseHello, parseRefusal } from './hello.ts';
import { NO_SECRET, otherBases, proof, proofBasis, type PeerClaim, type ProofBasis } from './proof.ts';
import { isTooOld, protocolRefusal, protocolWith } from './protocol-range.ts';
import type { AccessClaims, AdmissionResult, Credential, Hello, PeerCredential, PeerRefusal } from '../types.ts';

export interface HandshakeOptions {
  readonly role: 'dialer' | 'listener';
  /** Credential of this node; it does not change during the handshake. */
  readonly credential: Credential;
  /**
   * Handshake number of this node: an integer that grows, also across restarts unless the clock is
   * set back.
   */
  readonly number: number;
  /** Peer ids as noise authenticated them. */
  readonly ownPeerId: string;
  readonly remotePeerId: string;
  /** Member id that belongs to `remotePeerId`. */
  readonly remoteId: string;
  /** Milliseconds since the epoch, for the expiry of join tokens. */
  readonly wallTime: () => number;
  hello(): Hello;
  /** See `TransportHandlers`. */
  tokenIssuers?(): readonly string[];
  admit(hello: Hello, credential: PeerCredential): AdmissionResult;
  /** Called as soon as this side refuses the peer, whatever the peer does next. */
  refused?(refusal: Omit<PeerRefusal, 'host'>): void;
}

export type HandshakeOutcome =
  /**
   * `credential`: of the peer. `bearsToken`: this side authenticated with a join token. `number`:
   * assigned by the side with the smaller peer id.
   */
  | {
      readonly type: 'admitted';
      readonly hello: Hello;
      readonly credential: PeerCredential;
      readonly bearsToken: boolean;
      readonly number: number;
    }
  /** `by`: the side that refused. `hello`: of the peer, null if it was refused before its Hello. */
  | {
      readonly type: 'refused';
      readonly by: 'us' | 'them';
      readonly code: string;
      readonly message: string;
      readonly hello: Hello | null;
    }
  | { readonly type: 'malformed'; readonly reason: string };

export interface HandshakeStep {
  /** Messages to send, in order. A refusal has some too, so that the other side gets its reason. */
  readonly send: readonly Uint8Array[];
  readonly outcome: HandshakeOutcome | null;
}

interface Message {
  readonly t: 'challenge' | 'proof' | 'hello' | 'verdict';
  readonly [field: string]: unknown;
}

/** The Hello of the peer, and the verdict of this side on it. */
interface CheckedHello {
  readonly hello: Hello;
  readonly verdict: AdmissionResult;
}

const NONCE_BYTES = 32;
/** HMAC-SHA256. */
const PROOF_BYTES = 32;
const encoder = new TextEncoder();
const decoder = new TextDecoder('utf-8', { fatal: true });

export function encodeControl(message: object): Uint8Array {
  return encoder.encode(JSON.stringify(message));
}

/** Parses the JSON object in a message; returns undefined if there is none. */
export function decodeControl(bytes: Uint8Array): Record<string, unknown> | undefined {
  try {
    const value: unknown = JSON.parse(decoder.decode(bytes));
    return typeof value === 'object' && value !== null && !Array.isArray(value) ? { ...value } : undefined;
  } catch {
    return undefined; // neither JSON nor UTF-8: the caller closes the connection as malformed
  }
}

export class Handshake {
  readonly #options: HandshakeOptions;
  readonly #nonce = randomBytes(NONCE_BYTES);
  #remoteNonce: Uint8Array = new Uint8Array(0);
  #remoteNumber = 0;
  /** Known once the challenge of the other side has arrived. */
  #basis: ProofBasis | null = null;
  /** Listener only: other forms of the secret that the dialer may prove with. */
  #otherBases: readonly ProofBasis[] = [];
  #expects: 'challenge' | 'proof' | 'hello' | 'verdict' | 'nothing' = 'challenge';
  /** The other side has proved that it has the key. */
  #proved = false;
  /**
   * Listener only: the dialer's Hello and the verdict sent on it, until the dialer's verdict
   * arrives.
   */
  #pending: CheckedHello | null = null;

  constructor(options: HandshakeOptions) {
    this.#options = options;
  }

  /** Key that both sides prove; null until it is agreed. */
  get key(): string | Uint8Array | null {
    return this.#basis?.key ?? null;
  }

  /** Starts the handshake: returns the first message of a dialer, none for a listener. */
  start(): HandshakeStep {
    if (this.#options.role === 'listener') return { send: [], outcome: null };
    if (this.#options.credential === null) return this.#refuse(NO_SECRET);
    return { send: [this.#ownChallenge()], outcome: null };
  }

  receive(bytes: Uint8Array): HandshakeStep {
    const message = decodeControl(bytes);
    if (message?.['t'] === 'verdict' && message['ok'] === false && this.#expects !== 'nothing') {
      const refusal = parseRefusal(message);
      // Before it has proved anything, a peer may only refuse the proof itself.
      if (!this.#proved && !this.#isProofRefusal(refusal.code)) return this.#malformed('refusal before a proof');
      this.#expects = 'nothing';
      return { send: [], outcome: refusedByPeer(refusal, this.#pending) };
    }
    if (message?.['t'] !== this.#expects) return this.#malformed(`expected ${this.#expects}`);
    switch (this.#expects) {
      case 'challenge':
        return this.#challenge(message);
      case 'proof':
        return this.#proof(message);
      case 'hello':
        return this.#hello(message);
      case 'verdict':
        return this.#verdict(message);
      default:
        return this.#malformed('nothing more was expected');
    }
  }

  /**
   * Returns the outcome when the stream ended early: a refusal that this side had sent already, or
   * null.
   */
  ended(): HandshakeOutcome | null {
    if (this.#pending === null || this.#pending.verdict.ok) return null;
    return this.#outcomeOf(this.#pending.hello, this.#pending.verdict);
  }

  #challenge(message: Record<string, unknown>): HandshakeStep {
    const nonce = bytesOf(message['nonce']);
    if (nonce?.byteLength !== NONCE_BYTES) return this.#malformed('nonce');
    const { number } = message;
    if (!isCount(number)) return this.#malformed('number');
    const claims = claimsOf(message['claims']);
    if (claims === undefined) return this.#malformed('claims');
    const accessClaims = claimsOf(message['accessClaims']);
    // The bearer of an access token dials members, and does not listen.
    if (accessClaims === undefined || (accessClaims !== null && this.#options.role === 'dialer')) {
      return this.#malformed('access claims');
    }
    const theirs = claimed(message['agentKey'] === true, claims, accessClaims);
    const basis = proofBasis(this.#options.credential, theirs);
    if ('code' in basis) return this.#refuse(basis);
    this.#basis = basis;
    if (this.#options.role === 'listener') this.#otherBases = otherBases(this.#options.credential, theirs);
    this.#remoteNonce = nonce;
    this.#remoteNumber = number;
    this.#expects = 'proof';
    return { send: [this.#options.role === 'listener' ? this.#ownChallenge() : this.#ownProof(basis)], outcome: null };
  }

  #proof(message: Record<string, unknown>): HandshakeStep {
    const first = this.#basis;
    const mac = bytesOf(message['mac']);
    if (first === null) return this.#malformed('proof before a challenge');
    if (mac?.byteLength !== PROOF_BYTES) return this.#malformed('proof');
    const prover = this.#options.role === 'listener' ? 'dialer' : 'listener';
    const basis = [first, ...this.#otherBases].find((each) => timingSafeEqual(mac, this.#mac(each, prover)));
    if (basis === undefined) return this.#refuse(first.otherwise);
    // This side proves with the same form of the secret.
    this.#basis = basis;
    this.#proved = true;
    if (basis.bearer !== null) {
      const { clusterId } = this.#options.hello();
      const reason = checkClaims(basis.bearer, { wallMs: this.#options.wallTime(), clusterId });
      if (reason !== null) return this.#refuse({ code: 'ERR_BAD_TOKEN', message: reason });
    }
    if (basis.accessToken !== null) {
      const reason = this.#checkAccess(basis.accessToken.claims);
      if (reason !== null) return this.#refuse({ code: 'ERR_UNAUTHENTICATED', message: reason });
    }
    this.#expects = 'hello';
    if (this.#options.role === 'listener') return { send: [this.#ownProof(basis)], outcome: null };
    return { send: [this.#bounded({ t: 'hello', hello: this.#options.hello() })], outcome: null };
  }

  /** Returns why a genuine access token is not accepted, or null. As strict as over HTTP. */
  #checkAccess({ clusterId, expiresMs }: AccessClaims): string | null {
    const own = this.#options.hello().clusterId;
    if (own !== null && clusterId !== own && this.#options.tokenIssuers?.().includes(clusterId) !== true)
      return `the access token is for cluster ${clusterId}, this is cluster ${own}`;
    // This comparison also refuses the token if the clock returns NaN.
    if (expiresMs > this.#options.wallTime()) return null;
    return `the access token expired at ${new Date(expiresMs).toISOString()}, by the clock of the member`;
  }

  #hello(message: Record<string, unknown>): HandshakeStep {
    const hello = parseHello(message['hello']);
    if (hello === undefined) return this.#malformed('hello');
    if (hello.peerId !== this.#options.remotePeerId) return this.#malformed('wrong peer id');
    if (hello.id !== this.#options.remoteId) return this.#malformed('wrong member id');
    const verdict = this.#check(hello);
    if (!verdict.ok) this.#report(verdict, hello);
    if (this.#options.role === 'listener') {
      this.#expects = 'verdict';
      this.#pending = { hello, verdict };
      return {
        send: [this.#bounded({ t: 'hello', hello: this.#options.hello(), verdict })],
        outcome: null,
      };
    }
    // The dialer gets the listener's verdict together with its Hello, and sends its own verdict in
    // any case.
    this.#expects = 'nothing';
    const send = [encodeControl({ t: 'verdict', ...verdict })];
    const theirs = message['verdict'];
    if (typeof theirs !== 'object' || theirs === null || !('ok' in theirs)) return this.#malformed('verdict');
    if (theirs.ok !== true) return { send, outcome: refusedByPeer(parseRefusal(theirs), { hello, verdict }) };
    return { send, outcome: this.#outcomeOf(hello, verdict) };
  }

  #verdict(message: Record<string, unknown>): HandshakeStep {
    this.#expects = 'nothing';
    if (message['ok'] !== true || this.#pending === null) return this.#malformed('verdict');
    return { send: [], outcome: this.#outcomeOf(this.#pending.hello, this.#pending.verdict) };
  }

  #check(hello: Hello): AdmissionResult {
    // This check is the first, because nothing else in such a Hello can be relied on.
    if (protocolWith(hello) === null) return protocolRefusal(this.#options.hello(), hello);
    const bearer = this.#basis?.bearer ?? null;
    const reason = bearer === null ? null : checkRole(bearer, hello);
    if (reason !== null) return { ok: false, code: 'ERR_BAD_TOKEN', message: reason };
    if (this.#credential.type === 'accessToken' && hello.extra['client'] !== true) {
      const message = `an access token is for clients: ${hello.name} needs the secret of the cluster, or a join token`;
      return { ok: false, code: 'ERR_FORBIDDEN', message };
    }
    return this.#options.admit(hello, this.#credential);
  }

  #outcomeOf(hello: Hello, verdict: AdmissionResult): HandshakeOutcome {
    if (verdict.ok) {
      const { number: own, ownPeerId, remotePeerId } = this.#options;
      const number = ownPeerId < remotePeerId ? own : this.#remoteNumber;
      return { type: 'admitted', hello, credential: this.#credential, bearsToken: this.#bearsToken, number };
    }
    return { type: 'refused', by: 'us', code: verdict.code, message: verdict.message, hello };
  }

  get #bearsToken(): boolean {
    const { credential } = this.#options;
    return credential !== null && 'token' in credential;
  }

  get #bearsAccessToken(): boolean {
    const { credential } = this.#options;
    return credential !== null && 'accessToken' in credential;
  }

  /** Credential that the other side has proved to have. */
  get #credential(): PeerCredential {
    const { bearer = null, accessToken = null, isAgentKey = false } = this.#basis ?? {};
    if (isAgentKey) return AGENT_KEY;
    if (accessToken !== null) {
      return { type: 'accessToken', claims: accessToken.claims, token: accessTokenText(accessToken) };
    }
    return bearer === null ? SECRET : { type: 'token', role: bearer.role, expiresMs: bearer.expiresMs };
  }

  /**
   * Returns true for codes that refuse a proof. Codes about tokens are valid only if one side has a
   * token.
   */
  #isProofRefusal(code: string): boolean {
    if (code === 'ERR_WRONG_SECRET') return true;
    if (code === 'ERR_UNAUTHENTICATED') return this.#bearsAccessToken;
    // Sent if both sides have a token, or one has a token and the other the agent key.
    if (code === 'ERR_UNAVAILABLE') {
      const { credential } = this.#options;
      return credential !== null && !('secret' in credential);
    }
    return code === 'ERR_BAD_TOKEN' && (this.#bearsToken || (this.#basis?.bearer ?? null) !== null);
  }

  #ownChallenge(): Uint8Array {
    const { credential, number } = this.#options;
    const nonce = this.#nonce.toString('base64');
    if (credential === null || 'secret' in credential) return encodeControl({ t: 'challenge', nonce, number });
    if ('agentKey' in credential) return encodeControl({ t: 'challenge', nonce, number, agentKey: true });
    if ('accessToken' in credential) {
      const accessClaims = base64url(credential.accessToken.claimsBytes);
      return encodeControl({ t: 'challenge', nonce, number, accessClaims });
    }
    return encodeControl({ t: 'challenge', nonce, number, claims: base64url(credential.token.claimsBytes) });
  }

  #ownProof(basis: ProofBasis): Uint8Array {
    return encodeControl({ t: 'proof', mac: Buffer.from(this.#mac(basis, this.#options.role)).toString('base64') });
  }

  #mac(basis: ProofBasis, role: 'dialer' | 'listener'): Uint8Array {
    const { ownPeerId, remotePeerId } = this.#options;
    const own = { nonce: this.#nonce, peerId: ownPeerId };
    const remote = { nonce: this.#remoteNonce, peerId: remotePeerId };
    const [dialer, listener] = this.#options.role === 'dialer' ? [own, remote] : [remote, own];
    return proof(basis, role, { dialer, listener });
  }

  /**
   * Encodes the Hello of this node and checks its size. The other side would only report a
   * malformed peer.
   */
  #bounded(message: Message): Uint8Array {
    const bytes = encodeControl(message);
    if (bytes.byteLength > MAX_CONTROL_BYTES) throw new RangeError(`own Hello is too large: ${bytes.byteLength} bytes`);
    return bytes;
  }

  #report({ code, message }: { readonly code: string; readonly message: string }, hello: Hello | null): void {
    this.#options.refused?.({ code, message, hello, credential: this.#proved ? this.#credential : null });
  }

  /** Refuses the peer before its Hello has arrived. */
  #refuse({ code, message }: { readonly code: string; readonly message: string }): HandshakeStep {
    this.#expects = 'nothing';
    this.#report({ code, message }, null);
    const send = [encodeControl({ t: 'verdict', ok: false, code, message })];
    return { send, outcome: { type: 'refused', by: 'us', code, message, hello: null } };
  }

  #malformed(reason: string): HandshakeStep {
    this.#expects = 'nothing';
    return { send: [], outcome: { type: 'malformed', reason } };
  }
}

/** If the peer is too old, the reason of this side is shown: only it knows the way to upgrade. */
function refusedByPeer(theirs: { code: string; message: string }, checked: CheckedHello | null): HandshakeOutcome {
  const { code, message } = checked?.verdict.ok === false && isTooOld(checked.hello) ? checked.verdict : theirs;
  return { type: 'refused', by: 'them', code, message, hello: checked?.hello ?? null };
}

/** Returns the credential that a peer claims to have. */
function claimed(isAgentKey: boolean, claims: Uint8Array | null, accessClaims: Uint8Array | null): PeerClaim {
  if (claims !== null) return { claims };
  if (accessClaims !== null) return { accessClaims };
  return isAgentKey ? 'agentKey' : 'secret';
}

const SECRET: PeerCredential = { type: 'secret' };
const AGENT_KEY: PeerCredential = { type: 'agentKey' };

function bytesOf(value: unknown): Buffer | undefined {
  return typeof value === 'string' && value.length <= 100 ? Buffer.from(value, 'base64') : undefined;
}

/** Returns null if the peer sent no claims, which means that it has the secret. */
function claimsOf(value: unknown): Uint8Array | null | undefined {
  if (value === undefined) return null;
  return typeof value === 'string' && value.length <= 2 * MAX_CLAIMS_BYTES ? bytesOfBase64url(value) : undefined;
}

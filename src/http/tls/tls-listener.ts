/**
 * Listens for HTTPS beside the plain HTTP server, and passes the connections on to it. So both have
 * the same application, limits and time-outs.
 *
 * The certificate and the authorities of clients are read again regularly. The files are not
 * watched, because Kubernetes replaces links. A valid certificate is replaced only by a valid one.
 */
import type { Server as HttpServer } from 'node:http';
import type { AddressInfo, Socket } from 'node:net';
import { clearInterval, setInterval } from 'node:timers';
import { createServer, type Server } from 'node:tls';

import { stageOf, type CredentialEnd } from '../../base/credential-ends.ts';
import { closeServer, isExclusive } from '../further-addresses.ts';
import { KvorumError } from '../../errors.ts';
import type { Logger, TlsOptions } from '../../api/kvorum-node.ts';
import type { ConnectionTable } from '../load-control/connection-table.ts';
import { RefusalLog } from '../refusal-log.ts';
import {
  checkPair,
  endsOfCertificates,
  readPair,
  whyInvalid,
  type CertificatePair,
  type Validity,
} from './certificate.ts';
import { ClientCertificates } from './client-certificates.ts';

const DAY_MS = 86_400_000;
const READ_EVERY_MS = 10_000;
const HANDSHAKE_TIMEOUT_MS = 10_000;

export interface TlsListenerOptions extends TlsOptions {
  readonly logger: Logger | null;
  readonly connections: ConnectionTable;
  /** Returns the protocols for ALPN, the preferred one first. */
  readonly protocols: () => readonly string[];
  /** Called after the certificate or the authorities were replaced. */
  readonly reloaded?: () => void;
  /** Interval at which the files are read. Default 10,000 ms. */
  readonly readEveryMs?: number | undefined;
}

export class TlsListener {
  readonly #options: TlsListenerOptions;
  readonly #server: Server;
  /** Null if clients need no certificate. */
  readonly #clients: ClientCertificates | null;
  /** A socket takes a file before its handshake, when the HTTP server does not know it yet. */
  readonly #handshaking = new Map<string, Socket>();
  #pair: CertificatePair;
  #validity: Validity;
  /** Why the files cannot be used now; reported once. */
  #problem: string | null = null;
  #authorityProblem: string | null = null;
  /** Of the certificates in the files. */
  #ends: readonly CredentialEnd[] = [];
  #warnedAtMs = 0;
  readonly #timer: NodeJS.Timeout;

  /** Throws ERR_CONFIG if the certificate or the authorities cannot be used. */
  constructor(http: HttpServer, options: TlsListenerOptions) {
    this.#options = options;
    try {
      this.#pair = readPair(options);
      this.#validity = checkPair(this.#pair);
    } catch (cause) {
      const message = `TLS certificate ${options.certFile} with key ${options.keyFile}: ${(cause as Error).message}`;
      throw new KvorumError('ERR_CONFIG', message, { cause });
    }
    const clients = (this.#clients = clientCertificatesOf(options));
    const handshaking = this.#handshaking;
    // `accept` refuses a certificate. Node.js would close the connection without a reason.
    const verification = { requestCert: clients !== null, rejectUnauthorized: false, ...clients?.contextOptions };
    this.#server = createServer(
      {
        ...this.#pair,
        ...verification,
        ALPNCallback: ({ protocols }) => options.protocols().find((protocol) => protocols.includes(protocol)),
        handshakeTimeout: HANDSHAKE_TIMEOUT_MS,
        noDelay: true,
      },
      (socket) => {
        // A refused socket stays in the table of connections until it is closed.
        if (clients?.accept(socket) === false) return;
        const plain = handshaking.get(endsOf(socket));
        if (plain !== undefined) options.connections.forget(plain);
        handshaking.delete(endsOf(socket));
        http.emit('connection', socket);
      },
    );
    this.#server.on('connection', (socket: Socket) => {
      const ends = endsOf(socket);
      if (!options.connections.add(socket)) return;
      handshaking.set(ends, socket);
      socket.once('close', () => handshaking.get(ends) === socket && handshaking.delete(ends));
    });
    const failures = options.logger && new RefusalLog(options.logger, undefined, ['warn', 'TLS handshake failed']);
    // Clients that speak plain HTTP, do not trust the certificate, or say nothing.
    this.#server.on('tlsClientError', ({ code, message }: NodeJS.ErrnoException, socket) => {
      const address = socket.remoteAddress;
      // A probe of a load balancer connects and hangs up.
      if (code === 'ECONNRESET') options.logger?.debug({ address, error: message }, 'TLS handshake failed');
      else failures?.record(address, () => ({ reason: code ?? message }));
      // Node.js only reports the time-out of a handshake.
      socket.destroy();
    });
    this.#timer = setInterval(() => this.#readAgain(), options.readEveryMs ?? READ_EVERY_MS).unref();
    this.#noteEnds();
    this.#warnOfValidity();
  }

  /** Expiry time of the certificate, in milliseconds since the epoch. */
  get notAfterMs(): number {
    return this.#validity.notAfterMs;
  }

  /** Ends of the certificate, of the authorities, and of the client certificates in use. */
  get ends(): readonly CredentialEnd[] {
    return [...this.#ends, ...(this.#clients?.ends(Date.now()) ?? [])];
  }

  /** The files have another certificate, key or authority, which cannot be used. */
  get isReplacementRefused(): boolean {
    return this.#problem !== null || this.#authorityProblem !== null;
  }

  get address(): AddressInfo {
    return this.#server.address() as AddressInfo;
  }

  async listen(): Promise<void> {
    const { host = '127.0.0.1', port } = this.#options;
    await new Promise<void>((resolve, reject) => {
      this.#server.once('error', reject);
      this.#server.listen({ host, port, exclusive: isExclusive(port) }, resolve);
    });
  }

  async close(): Promise<void> {
    clearInterval(this.#timer);
    if (this.#server.listening) await closeServer(this.#server);
  }

  #readAgain(): void {
    const { logger, certFile } = this.#options;
    try {
      const pair = readPair(this.#options);
      if (pair.cert !== this.#pair.cert || pair.key !== this.#pair.key) this.#replace(pair);
      this.#problem = null;
    } catch (error) {
      const problem = (error as Error).message;
      if (problem !== this.#problem) {
        logger?.error({ certFile, problem }, 'new TLS certificate cannot be used, the former one stays');
      }
      this.#problem = problem;
    }
    this.#warnOfValidity();
    if (this.#clients !== null) this.#checkClients(this.#clients);
  }

  #checkClients(clients: ClientCertificates): void {
    const { logger, clientCaFile, reloaded } = this.#options;
    clients.checkOpen(Date.now());
    try {
      const change = clients.readAgain();
      this.#authorityProblem = null;
      if (change === null) return;
      this.#server.setSecureContext({ ...this.#pair, ...clients.contextOptions });
      this.#noteEnds();
      if (change === 'removed') {
        clients.closeAll();
        // A handshake goes on with the authorities of its beginning.
        for (const socket of this.#handshaking.values()) socket.destroy();
      }
      logger?.info({ clientCaFile, change }, 'TLS client authorities replaced');
      reloaded?.();
    } catch (error) {
      const problem = (error as Error).message;
      if (problem !== this.#authorityProblem) {
        logger?.error({ clientCaFile, problem }, 'new TLS client authorities cannot be used, the former ones stay');
      }
      this.#authorityProblem = problem;
    }
  }

  /** Throws if the pair cannot be used, or only the former certificate is valid now. */
  #replace(pair: CertificatePair): void {
    const validity = checkPair(pair);
    const now = Date.now();
    const problem = whyInvalid(validity, now);
    if (problem !== null && whyInvalid(this.#validity, now) === null) throw new Error(problem);
    this.#server.setSecureContext({ ...pair, ...this.#clients?.contextOptions });
    this.#pair = pair;
    this.#validity = validity;
    this.#noteEnds();
    const { logger, certFile, reloaded } = this.#options;
    logger?.info({ certFile, notAfter: new Date(validity.notAfterMs) }, 'TLS certificate replaced');
    reloaded?.();
  }

  #noteEnds(): void {
    this.#ends = endsOfCertificates(this.#pair, this.#clients?.authorities ?? []);
    this.#warnedAtMs = 0;
  }

  /** Warns once a day of a certificate that clients refuse, and of those that end soon. */
  #warnOfValidity(): void {
    const now = Date.now();
    const problem = whyInvalid(this.#validity, now);
    const due = this.#ends.filter((end) => stageOf(end, now) !== 'valid');
    if ((problem === null && due.length === 0) || now - this.#warnedAtMs < DAY_MS) return;
    this.#warnedAtMs = now;
    const { logger, certFile } = this.#options;
    if (problem !== null) {
      const fields = { certFile, notAfter: new Date(this.notAfterMs), problem };
      logger?.error(fields, 'TLS certificate is not valid now: clients refuse it');
    }
    for (const { kind, name, notAfterMs } of due) {
      if (kind === 'certificate' && problem !== null) continue;
      const fields = { ...(kind === 'certificate' && { certFile }), subject: name, notAfter: new Date(notAfterMs) };
      logger?.warn(fields, `TLS ${kind} ${notAfterMs > now ? 'expires soon' : 'has expired'}`);
    }
  }
}

function clientCertificatesOf({ clientCaFile, logger }: TlsListenerOptions): ClientCertificates | null {
  try {
    return clientCaFile === undefined ? null : new ClientCertificates(clientCaFile, logger);
  } catch (cause) {
    const message = `TLS client authorities ${clientCaFile}: ${(cause as Error).message}`;
    throw new KvorumError('ERR_CONFIG', message, { cause });
  }
}

/** Identifies a TCP connection, both by its plain socket and by the TLS socket around it. */
function endsOf({ localAddress, remoteAddress, remotePort }: Socket): string {
  return `${localAddress} ${remoteAddress} ${remotePort}`;
}

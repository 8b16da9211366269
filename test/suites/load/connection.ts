/**
 * Connection is one client of a member. It drops answers without decoding them, so that the members
 * get the processor, and it can read slowly or not at all.
 */
import http from 'node:http';
import http2 from 'node:http2';
import type { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';

import { RawCall } from '../../etcd/wire/served.ts';
import { CALL_TIMEOUT_S, type Request } from './requests.ts';
import type { Delay } from './steps.ts';

/** Outcome of a call that has its whole answer. Any other outcome is the code of a failure. */
export const DONE = 'done';

/** Pause of a slow reader after each chunk of up to 64 KiB. */
const TRICKLE_MS = 100;
/** Silence after which a call gives up: longer than its time-out and any delay of its reader. */
const SILENCE_MS = (CALL_TIMEOUT_S + 15) * 1000;

export interface Reader {
  readonly delay?: Delay | undefined;
  readonly onData?: (chunk: Buffer) => void;
}

export class Connection {
  readonly #url: string;
  readonly #agent = new http.Agent({ keepAlive: true });
  #session: http2.ClientHttp2Session | null = null;

  constructor(url: string) {
    this.#url = url;
  }

  /** Resolves with the outcome when the answer has ended. */
  async send(request: Request, reader: Reader = {}): Promise<string> {
    return 'rpc' in request ? await this.#sendGrpc(request, reader) : await this.#sendHttp(request, reader);
  }

  close(): void {
    this.#agent.destroy();
    this.#session?.destroy();
  }

  async #sendGrpc({ rpc, body }: Extract<Request, { rpc: string }>, reader: Reader): Promise<string> {
    if (this.#session === null || this.#session.closed || this.#session.destroyed) {
      // Node's default of 10 MB for a session would fail a burst of large requests in the client.
      const options = { maxSessionMemory: 1024, settings: { enablePush: false, initialWindowSize: 2 ** 20 } };
      const session = http2.connect(this.#url, options, () => session.destroyed || session.setLocalWindowSize(2 ** 22));
      // The calls report the end of the connection.
      this.#session = session.on('error', () => undefined);
    }
    const isStream = rpc === 'Watch';
    const { stream, outcome } = new RawCall(
      this.#session,
      rpc,
      isStream ? {} : { 'grpc-timeout': `${CALL_TIMEOUT_S}S` },
    );
    if (isStream) stream.write(body);
    else stream.end(body);
    stream.setTimeout(SILENCE_MS, () => stream.close(http2.constants.NGHTTP2_CANCEL));
    read(stream, reader);
    const { status, message } = await outcome;
    // The trailers may arrive while the reader still has data to take.
    if (status === 0 && !stream.closed) await new Promise((resolve) => stream.on('close', resolve));
    return status === 0 ? DONE : etcdCode(status, decodeURIComponent(message));
  }

  async #sendHttp({ method, path, body }: Extract<Request, { path: string }>, reader: Reader): Promise<string> {
    const headers = {
      ...(body === undefined ? {} : { 'content-type': 'application/json', 'content-length': body.length }),
      ...(path.startsWith('/v3/kv/') ? { 'grpc-timeout': `${CALL_TIMEOUT_S}S` } : {}),
    };
    return await new Promise((resolve) => {
      const fail = (error: NodeJS.ErrnoException): void => resolve(error.code ?? error.message);
      const outgoing = http.request(this.#url + path, { method, headers, agent: this.#agent }, (incoming) => {
        if (incoming.statusCode !== 200) {
          text(incoming).then((problem) => resolve(codeOf(problem, incoming.statusCode)), fail);
          return;
        }
        incoming.on('error', fail).on('end', () => resolve(DONE));
        read(incoming, reader);
      });
      outgoing.setTimeout(SILENCE_MS, () => outgoing.destroy(new Error('no answer')));
      outgoing.on('error', fail).end(body);
    });
  }
}

function read(stream: Readable, { delay, onData }: Reader): void {
  const until = performance.now() + (delay?.forMs ?? 0);
  const wait = (ms: number): void => {
    stream.pause();
    setTimeout(() => stream.resume(), ms).unref();
  };
  // A stalled reader takes the first chunk, which tells it that a watch is open.
  stream.on('data', (chunk: Buffer) => {
    onData?.(chunk);
    const leftMs = until - performance.now();
    if (delay !== undefined && leftMs > 0) wait(delay.pace === 'slow' ? TRICKLE_MS : leftMs);
  });
}

function codeOf(problem: string, status: number | undefined): string {
  if (!problem.startsWith('{')) return `HTTP ${status}`;
  const { code, message = '' } = JSON.parse(problem) as { code?: string | number; message?: string };
  return typeof code === 'number' ? etcdCode(code, message) : (code ?? `HTTP ${status}`);
}

/** One status has many causes, so the code includes the start of the message, without numbers. */
function etcdCode(status: number | string, message: string): string {
  const cause = message.replace('etcdserver: ', '').replaceAll(/\d+/g, 'N').slice(0, 48);
  return cause === '' ? `gRPC ${status}` : `gRPC ${status} (${cause})`;
}

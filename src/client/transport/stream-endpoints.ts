/**
 * Endpoints `kvorum://HOST:PEERPORT`. Their code needs parts of Node.js, so the first call loads
 * it. Invariant: this is the only `import()` of the client, since a deploy may remove its files.
 */
import { invalid } from '../../errors.ts';
import { currentOf } from '../credential-file.ts';
import type { ClientTransport } from './api.ts';
import { forwardingTransport } from './forwarding-transport.ts';
import type { openStreams, StreamOptions, Streams } from '../stream/open.ts';

const PREFIX = 'kvorum://';

let code: { readonly openStreams: typeof openStreams } | undefined;

async function loadCode(): Promise<NonNullable<typeof code>> {
  return (code ??= await import('../stream/open.ts'));
}

/** For a client that may need the code only when its HTTP endpoints fail, days after its start. */
export function preloadStreams(): void {
  // A call to such an endpoint loads again, and gets the error.
  loadCode().catch(() => undefined);
}

export function isStreamEndpoint(endpoint: string): boolean {
  return endpoint.slice(0, PREFIX.length).toLowerCase() === PREFIX;
}

/**
 * Opens transports, one for each endpoint, that share a key. The last one to close ends their
 * common parts.
 */
export class StreamEndpoints {
  readonly #options: StreamOptions;
  #loading: Promise<Streams> | null = null;
  #open = 0;

  /** Throws ERR_INVALID_ARGUMENT without a secret and an access token. */
  constructor(options: StreamOptions) {
    const { secret, token, name } = options;
    if (name !== undefined && (name === '' || name.length > 63)) throw invalid('name must have 1 to 63 characters');
    if (secret === undefined && !currentOf(token)?.startsWith('kva')) {
      throw invalid('kvorum:// endpoints need the secret of the cluster or an access token');
    }
    this.#options = options;
  }

  /** Throws ERR_INVALID_ARGUMENT for a malformed endpoint. */
  open(endpoint: string): ClientTransport {
    const address = peerAddressOf(endpoint);
    this.#open++;
    let transport: ClientTransport | null = null;
    let closing: Promise<void> | null = null;
    const reach = async (): Promise<ClientTransport> => {
      const streams = await this.#load();
      return (transport ??= streams.open(address));
    };
    return forwardingTransport({
      endpoint: PREFIX + address,
      close: () => (closing ??= this.#close(transport)),
      servedBy: () => transport?.servedBy ?? null,
      call: (_, forward) => (transport === null ? reach().then(forward) : forward(transport)),
    });
  }

  #load(): Promise<Streams> {
    this.#loading ??= loadCode().then((loaded) => loaded.openStreams(this.#options));
    return this.#loading;
  }

  async #close(transport: ClientTransport | null): Promise<void> {
    await transport?.close();
    if (--this.#open > 0 || this.#loading === null) return;
    // After a failed load its callers have the error, and there is nothing to close.
    const streams = await this.#loading.catch(() => null);
    await streams?.close();
  }
}

/** Returns the endpoint of a peer address. */
export function streamEndpoint(address: string): string {
  return PREFIX + address;
}

/** Returns HOST:PEERPORT. Throws ERR_INVALID_ARGUMENT for a malformed endpoint. */
export function peerAddressOf(endpoint: string): string {
  const address = endpoint.slice(PREFIX.length).replace(/\/$/u, '');
  const match = /^(?:\[[0-9a-f:.]+\]|[^\s:/?#@[\]]+):(\d{1,5})$/iu.exec(address);
  if (match !== null && Number(match[1]) > 0 && Number(match[1]) < 65_536) return address;
  throw invalid(`an endpoint such as kvorum://127.0.0.1:7201 names a peer port; ${JSON.stringify(endpoint)} does not`);
}

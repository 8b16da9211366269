/** Downloads long answers of the HTTP API, which do not fit into memory. */
import { KvorumError } from '../../src/errors.ts';
import { open, type Connection } from './client.ts';

/** Time without any bytes, after which the node counts as gone. */
const STALLED_MS = 60_000;

/**
 * Requests `path` from one endpoint, and returns the body as it arrives. If the node ends it early,
 * the iteration throws.
 * @throws KvorumError with the node's code, or ERR_UNAVAILABLE
 */
export async function download(
  connection: Connection,
  endpoint: URL,
  path: string,
): Promise<AsyncIterable<Uint8Array>> {
  return brokenAsUnavailable((await open(connection, endpoint, { method: 'GET', path })).parts(STALLED_MS));
}

async function* brokenAsUnavailable(parts: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array, void, undefined> {
  try {
    yield* parts;
  } catch (error) {
    throw new KvorumError('ERR_UNAVAILABLE', (error as Error).message, { cause: error });
  }
}

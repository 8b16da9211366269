/** Outcomes of calls and streams, as values that a test can examine. */
import { KvorumError } from '../../src/errors.ts';

/** Returns the KvorumError with which the promise rejects. */
export async function failure(promise: Promise<unknown>): Promise<KvorumError> {
  try {
    await promise;
  } catch (error) {
    if (KvorumError.is(error)) return error;
    throw error;
  }
  throw new Error('it succeeded');
}

/** Reads a stream until it ends. */
export function consume<T>(stream: AsyncIterable<T>): { items: T[]; error: unknown } {
  const result = { items: [] as T[], error: null as unknown };
  const read = async (): Promise<void> => {
    for await (const item of stream) result.items.push(item);
  };
  read().catch((error: unknown) => (result.error = error));
  return result;
}

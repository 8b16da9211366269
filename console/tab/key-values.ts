/** Reads many keys with one request. It needs a quorum, but no entry in the log. */
import type { PageReader } from '../../src/kit/browser-tools.ts';
import { connection } from './live.ts';
import type { Entry } from '../state/types.ts';

interface Answer {
  readonly responses: readonly { readonly get: Entry | null }[];
}

export function valuesReader(signal: AbortSignal): PageReader['values'] {
  return async (keys) => {
    const request = { method: 'POST', path: '/v1/txn', json: { then: keys.map((key) => ({ get: { key } })) } } as const;
    const { data } = await connection.call<Answer>(request, { signal, isRead: true });
    return data.responses.map(({ get }) => get?.value);
  };
}

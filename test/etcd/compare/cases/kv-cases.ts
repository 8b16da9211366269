/** Cases of Put, Range, DeleteRange and Compact. */
import type { Case } from '../side.ts';

export const KV_CASES: readonly Case[] = [
  {
    name: 'KV: a new cluster',
    async run(side) {
      await side.call('KV.Range', { key: 'a' });
      await side.call('KV.Put', { key: 'a', value: '1' });
      await side.call('KV.Range', { key: 'a' });
    },
  },
];

import { expect, test } from 'vitest';

import { needs, program } from '../support/needs.ts';
import { ADVICE, Terminal, type Stage } from './transcripts.ts';

const STAGES: readonly Stage[] = [{ command: /\/readyz/u, varies: /\d+ of \d+/gu, awaits: /passed/u }];

test(
  'real nodes give the answers of docs/reference/http-api.md',
  { ...needs('posix', program('curl')), timeout: 240_000 },
  async () => {
    const terminal = await Terminal.open();
    expect(await terminal.follow('docs/reference/http-api.md', STAGES), ADVICE).toEqual([]);
  },
);

/** The manual names exactly what the model of flows excuses. */
import { readFileSync } from 'node:fs';

import { expect, test } from 'vitest';

import { EXCUSES } from './excuses.ts';

test('the limits in the manual are the excuses of the model', () => {
  const page = readFileSync(new URL('../../../../docs/reference/edge-cases-of-flows.md', import.meta.url), 'utf8');
  const section = page.split('\n## ').find((each) => each.startsWith('Limits\n'))!;
  expect(Array.from(section.matchAll(/^- \*\*(.*?)\.\*\*/gmu), ([, limit]) => limit)).toEqual(EXCUSES);
});

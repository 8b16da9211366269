/** Writes the generated reference into docs/api/, and llms.txt: `npm run docs:api`. */
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { llmsText } from './api-reference/llms-text.ts';
import { metricsPageOfNewNode } from './api-reference/metrics-page.ts';
import { makeReference } from './api-reference/reference.ts';

const folder = join(import.meta.dirname, '../docs/api');
const { pages, undocumented } = makeReference();
mkdirSync(folder, { recursive: true });
for (const [name, content] of pages) writeFileSync(join(folder, name), content);
writeFileSync(join(folder, 'metrics.md'), await metricsPageOfNewNode());
writeFileSync(join(import.meta.dirname, '../llms.txt'), llmsText());
for (const place of undocumented) console.error(`${place} is exported, and has no doc comment`);
if (undocumented.length > 0) process.exitCode = 1;

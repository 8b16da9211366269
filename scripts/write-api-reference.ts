/** Writes the reference of the TypeScript API into docs/api/: `npm run docs:api`. */
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { makeReference } from './api-reference/reference.ts';

const folder = join(import.meta.dirname, '../docs/api');
const { pages, undocumented } = makeReference();
mkdirSync(folder, { recursive: true });
for (const [name, content] of pages) writeFileSync(join(folder, name), content);
for (const place of undocumented) console.error(`${place} is exported, and has no doc comment`);
if (undocumented.length > 0) process.exitCode = 1;

/**
 * Bundles the lab as CommonJS, for `require('kvorum/lab')` in loaders without ES modules,
 * such as Jest's. The bundle lies in lab/, because the paths of package-files.ts are relative.
 */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { build } from 'rolldown';

const LAB = join(import.meta.dirname, '..', 'dist', 'src', 'lab');

export async function bundleLab(): Promise<void> {
  await build({
    input: join(import.meta.dirname, '..', 'src', 'lab', 'index.ts'),
    platform: 'node',
    tsconfig: false,
    output: { file: join(LAB, 'index.cjs'), format: 'cjs', comments: false, strict: true },
  });
  writeFileSync(
    join(LAB, 'index.d.cts'),
    `import type * as Lab from './index.js' with { 'resolution-mode': 'import' };
export type * from './index.js' with { 'resolution-mode': 'import' };
export declare const faultLab: typeof Lab.faultLab;
`,
  );
}

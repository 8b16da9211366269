/** The command line as it ships. Drills that measure memory or pauses run it. */
import { existsSync } from 'node:fs';
import path from 'node:path';

export function builtProgram(): string {
  const file = path.join(import.meta.dirname, '../../../dist/cmd/kvorum.js');
  if (!existsSync(file)) throw new RangeError('dist/ is missing: run `npm run build`');
  return file;
}

/** Loads the shipped core with `#field` renamed to `$field`, so that states can be compared. */
import path from 'node:path';
import { compileFunction } from 'node:vm';
import { build } from 'rolldown';
import type { createRaft } from '../../../src/raft/raft.ts';

const input = path.join(import.meta.dirname, '../../../src/raft/raft.ts');
const { output } = await build({ input, write: false, output: { format: 'cjs' } });
const source = `${output[0].code.replaceAll(/#(?=[a-z])/gu, '$')}\nreturn exports.createRaft;`;

export const createOpenRaft = compileFunction(source, ['exports']).call(null, {}) as typeof createRaft;

/**
 * `npm run architecture`: prints every place in src/, cmd/, bench/ and console/ that breaks an
 * architecture rule, comments in all sources that are too wide or hide their subject, and test
 * files whose name does not say their kind.
 */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { checkComments, MAX_CLAUSES } from './comments.ts';
import { checkModules, unusedDependencies, type Manifest } from './rules.ts';
import { readSources, ROOT } from './sources.ts';
import { misnamedTests } from './test-kinds.ts';

const declared = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8')) as {
  name: string;
  dependencies: Record<string, string>;
  devDependencies: Record<string, string>;
};
const manifest: Manifest = {
  name: declared.name,
  dependencies: new Set(Object.keys(declared.dependencies)),
  devDependencies: new Set(Object.keys(declared.devDependencies)),
};

const sources = readSources('{src,cmd,bench,console}/**/*.{ts,tsx}');
const violations = [...checkModules(sources, manifest), ...unusedDependencies(sources, manifest)];
for (const { file, line, rule, message } of violations) console.error(`${file}:${line}  ${rule}  ${message}`);
if (violations.length > 0) {
  console.error(
    `\n${violations.length} of the architecture rules broken (docs/internals/architecture.md, scripts/architecture/modules.ts)`,
  );
}

const { sentences, wide, clauses } = checkComments(readSources('{src,cmd,bench,console,scripts,test}/**/*.{ts,tsx}'));
const tooMany = clauses.length > MAX_CLAUSES * sentences;
const faults = tooMany ? [...wide, ...clauses] : wide;
for (const { file, line, message } of faults) console.error(`${file}:${line}  comment  ${message}`);
if (tooMany) console.error(`\n${clauses.length} of ${sentences} sentences in comments begin with a clause`);

const misnamed = misnamedTests(readSources('{test,examples}/**/*.ts'));
for (const { file, expectedName, imports } of misnamed) {
  const reason = imports.length === 0 ? 'it imports no node, socket or process' : `it imports ${imports.join(' → ')}`;
  console.error(`${file}:1  test-kind  rename it to ${expectedName}: ${reason}`);
}

if ([violations, faults, misnamed].some(({ length }) => length > 0)) process.exitCode = 1;
else console.log(`architecture: ${sources.size} files keep to the layers`);

/**
 * `prepare` of package.json: builds dist/ for `npm pack`, `npm install` and users who install from
 * a git URL. `npm ci` needs no build. This file is JavaScript, because it also runs on a Node.js
 * that cannot strip types.
 */
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';

const { devDependencies } = JSON.parse(readFileSync(new URL('../package.json', import.meta.url), 'utf8'));
const wanted = Number(/\d+/.exec(devDependencies.node)[0]);

// The package `node` is linked against glibc. Where it cannot start, as on Alpine, the shell takes
// the next `node` in the PATH without a message.
if (Number.parseInt(process.versions.node, 10) < wanted) {
  console.log(
    `The Node.js ${wanted} in node_modules does not run here, so npm scripts use ${process.version} ` +
      `(${process.execPath}). Kvorum needs Node.js ${wanted}.`,
  );
}

if (process.env.npm_command !== 'ci') {
  execFileSync(process.execPath, [fileURLToPath(new URL('build.ts', import.meta.url))], { stdio: 'inherit' });
}

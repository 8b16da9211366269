/**
 * `npm run test:package` tests the package as users get it. It packs the package, installs it in an
 * empty project, and runs it on each supported line of Node (import, require, `npx kvorum`), and on
 * Bun and Deno. It checks the types (types.ts), and a cluster with the newest libp2p
 * (newest-libp2p.ts). Then it installs the package with pnpm, with Yarn's Plug'n'Play, and without
 * optional dependencies, and the last commit from a git URL. It also runs publint and attw, and
 * measures the size of the installation. Needs the npm registry, and takes some minutes.
 *
 * It does the like for `kvorum-client` (small-client.ts), and runs the samples for frameworks with
 * both packages (samples.ts).
 *
 * With `--quick`, as in `.ci/run`, it only packs, installs with npm, runs on this Node, and runs
 * publint and attw. The argument `peers`, `billing`, `samples` or `types` selects one step.
 */
import { spawnSync } from 'node:child_process';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { delimiter, dirname, join } from 'node:path';
import { parseArgs } from 'node:util';

import { BUN, DENO } from '../../integration/runtimes/runtimes.ts';
import { canRun } from '../../support/needs.ts';
import { checkGeneratedClient } from './generated-client.ts';
import { checkLibraryBundle } from './library-bundle.ts';
import { checkNewestLibp2p } from './newest-libp2p.ts';
import { checkSamples } from './samples.ts';
import { checkSmallClient, packClient } from './small-client.ts';
import { checkTypes } from './types.ts';
import { folder, makeProject, root, run, step, TIMEOUT_MS, weigh } from './workspace.ts';

const OLDEST_NODE = '26.0.0';
const REFUSED_NODES = ['22', '24'];
const bin = join(root, 'node_modules', '.bin');

try {
  const { values, positionals } = parseArgs({
    options: { quick: { type: 'boolean', default: false } },
    allowPositionals: true,
  });
  await check(values.quick, positionals[0]);
} finally {
  rmSync(folder, { recursive: true, force: true });
}

async function check(isQuick: boolean, only: string | undefined): Promise<void> {
  if (![undefined, 'peers', 'billing', 'samples', 'types'].includes(only))
    throw new Error(`${only} is no step: give peers, billing, samples or types`);
  step('pack');
  const packed = JSON.parse(run('npm', ['pack', '--json', '--pack-destination', folder], root)) as
    | { filename: string; size: number; unpackedSize: number; files: { path: string }[] }[]
    | Record<string, { filename: string; size: number; unpackedSize: number; files: { path: string }[] }>;
  const pack = Object.values(packed)[0];
  if (pack === undefined) throw new Error('npm pack made nothing');
  const tarball = join(folder, pack.filename);
  const strays = pack.files
    .map(({ path }) => path)
    .filter(
      (path) =>
        /node_modules|__pycache__|^examples\/go\/worker$|^docs\/(?:adr|internals)\//.test(path) ||
        !/^(?:dist\/(?:src|client|cmd|console|examples)\/|(?:docs|examples|ops)\/|package\.json$|llms\.txt$|[A-Z]+(?:\.md)?$)/.test(
          path,
        ),
    );
  if (strays.length > 0) throw new Error(`the package has files that it should not: ${strays.join(', ')}`);
  for (const needed of [
    'dist/src/index.js',
    'dist/src/index.d.ts',
    'dist/cmd/kvorum.js',
    'docs/operate/running-a-cluster.md',
    'docs/images/cluster.svg',
    'examples/go/go.mod',
    'examples/python/kvorum.py',
    'examples/shop/README.md',
    'llms.txt',
    'README.md',
    'LICENSE',
  ]) {
    if (!pack.files.some(({ path }) => path === needed)) throw new Error(`the package lacks ${needed}`);
  }

  const clientTarball = packClient();
  if (only === 'samples') return checkSamples(tarball, clientTarball);
  if (only === 'types') return checkTypes(tarball, clientTarball);

  step('install in an empty project');
  const project = makeProject('project');
  run('npm', ['install', '--no-audit', '--no-fund', tarball], project);
  if (only === 'peers') return checkPeers(project);
  if (only === 'billing') return checkBilling(tarball);

  writePrograms(project);
  tryOn(process.execPath, project);
  checkLibraryBundle(project);
  checkSmallClient(clientTarball, project);

  step('publint and attw');
  for (const each of [tarball, clientTarball]) run(join(bin, 'publint'), ['run', each, '--strict'], root);
  run(join(bin, 'attw'), [clientTarball], root);
  if (isQuick) return;
  run(join(bin, 'attw'), [tarball, '--profile', 'esm-only'], root);
  run(join(bin, 'attw'), [tarball, '--entrypoints', 'client', 'lab'], root);

  tryOn(installNode(OLDEST_NODE), project);
  for (const version of REFUSED_NODES) refuseOn(version, project);

  tryOnOtherRuntimes(project);
  checkPeers(project);
  checkBilling(tarball);

  checkTypes(tarball, clientTarball);
  await checkSamples(tarball, clientTarball);
  checkNewestLibp2p(tarball);
  checkGeneratedClient(tarball);

  installWithPnpm(tarball);
  installWithYarn(tarball);
  installWithoutOptional(tarball);
  installFromGit();

  const installed = weigh(project);
  const mib = (bytes: number): string => `${(bytes / 1024 / 1024).toFixed(1)} MiB`;
  console.log(
    `package ${mib(pack.size)} packed, ${mib(pack.unpackedSize)} unpacked; ` +
      `installed with its dependencies: ${mib(installed.bytes)}, ${installed.packages} packages`,
  );
}

function checkPeers(project: string): void {
  step('examples/peers');
  const said = run(process.execPath, ['node_modules/kvorum/dist/examples/peers/demo.js'], project);
  if (!said.includes('The books are right')) throw new Error(`the demo said: ${said}`);
}

function checkBilling(tarball: string): void {
  step('examples/billing');
  const project = makeProject('billing');
  run('npm', ['install', '--no-audit', '--no-fund', tarball, 'zod'], project);
  const said = run(process.execPath, ['node_modules/kvorum/dist/examples/billing/demo.js', '200'], project);
  if (!said.includes('Each seller was paid once')) throw new Error(`the demo said: ${said}`);
}

/** Installs a version of Node, and returns the path of its program. */
function installNode(version: string): string {
  step(`install Node ${version}`);
  const home = makeProject(`node-${version}`, { allowScripts: { node: true } });
  run('npm', ['install', '--no-audit', '--no-fund', `node@${version}`], home);
  return join(home, 'node_modules', 'node', 'bin', 'node');
}

function installWithPnpm(tarball: string): void {
  step('install with pnpm');
  const tools = makeProject('tools');
  run('npm', ['install', '--no-audit', '--no-fund', 'pnpm'], tools);
  const project = makeProject('pnpm-project');
  // As in docs/reference/frameworks-and-build-tools.md.
  const allowed = ['--allow-build=classic-level', '--allow-build=msgpackr-extract'];
  run(join(tools, 'node_modules', '.bin', 'pnpm'), ['add', tarball, ...allowed], project);
  writePrograms(project);
  tryOn(process.execPath, project);
}

/** Plug'n'Play keeps packages in archives, without `node_modules`, and replaces parts of Node. */
function installWithYarn(tarball: string): void {
  step("install with Yarn's Plug'n'Play");
  const tools = makeProject('yarn-tools');
  run('npm', ['install', '--no-audit', '--no-fund', '@yarnpkg/cli-dist'], tools);
  const project = makeProject('yarn-project');
  const settings = {
    nodeLinker: 'pnp',
    enableTelemetry: false,
    npmRegistryServer: run('npm', ['config', 'get', 'registry'], project).trim(),
  };
  // JSON is YAML.
  writeFileSync(join(project, '.yarnrc.yml'), JSON.stringify(settings));
  writeFileSync(join(project, 'yarn.lock'), '');
  const yarn = join(tools, 'node_modules', '.bin', 'yarn');
  run(yarn, ['add', `kvorum@file:${tarball}`], project);
  writePrograms(project);
  for (const program of ['esm.mjs', 'cjs.cjs']) {
    step(`${program} with Yarn`);
    const said = run(yarn, ['node', program, join(project, `data-${program}`)], project);
    if (!said.startsWith(`${process.version} revision `)) throw new Error(`${program} said: ${said}`);
  }
  step('yarn kvorum');
  run(yarn, ['kvorum', '--version'], project);
}

function installWithoutOptional(tarball: string): void {
  step('install without optional dependencies');
  const project = makeProject('required-project');
  run('npm', ['install', '--no-audit', '--no-fund', '--omit=optional', tarball], project);
  writePrograms(project);
  tryOn(process.execPath, project);
}

function installFromGit(): void {
  step('install the last commit from a git URL');
  const project = makeProject('git-project');
  run('npm', ['install', '--no-audit', '--no-fund', `git+file://${root}`], project);
  checkLibraryBundle(project);
  writePrograms(project);
  tryOn(process.execPath, project);
}

/** An import on an old Node fails with a message that names its version. */
function refuseOn(version: string, project: string): void {
  const node = installNode(version);
  for (const entry of ['kvorum', 'kvorum/client', 'kvorum/kit', 'kvorum/testing', 'kvorum/lab']) {
    step(`import ${entry} on Node ${version}`);
    const program = `import ${JSON.stringify(entry)}`;
    const { status, stderr } = spawnSync(node, ['--input-type=module', '--eval', program], {
      cwd: project,
      encoding: 'utf8',
      timeout: TIMEOUT_MS,
    });
    if (status === 0 || !stderr.includes(`this runtime is Node.js/${version}`))
      throw new Error(`exit code ${status}: ${stderr}`);
  }
}

function writePrograms(project: string): void {
  const body = `
    const secret = crypto.randomUUID() + crypto.randomUUID();
    const node = await startNode({ dataDir: process.argv[2], listen: '127.0.0.1:0', http: { port: 0 }, secret });
    const { revision } = await node.put('greeting', 'hello');
    const { entry } = await node.get('greeting');
    if (new TextDecoder().decode(entry.value) !== 'hello' || entry.modRevision !== revision) throw new Error('read something else');
    for (const endpoint of [node.url, 'kvorum://' + node.address]) {
      const client = connect(endpoint, { secret });
      if ((await client.get('greeting')).value !== 'hello') throw new Error('read something else at ' + endpoint);
      await client.close();
    }
    const orders = service('orders', { cluster: node.url });
    const checkout = orders.flow('checkout', (run, total) => run.step('charge', () => total));
    await orders.start();
    if ((await orders.execute(checkout, 'order-1', 1290)) !== 1290) throw new Error('the run has another result');
    await orders.close();
    await node.close();
    const cluster = await simCluster({ seed: 1 });
    await cluster.run(cluster.node('n1').call((one) => one.put('greeting', 'hello')));
    cluster.close();
    console.log(process.version, 'revision', revision);`;
  const entries = Object.entries({
    startNode: 'kvorum',
    connect: 'kvorum/client',
    service: 'kvorum/kit',
    simCluster: 'kvorum/testing',
  });
  const imports = entries.map(([name, entry]) => `import { ${name} } from '${entry}';\n`).join('');
  const requires = entries.map(([name, entry]) => `const { ${name} } = require('${entry}');\n`).join('');
  writeFileSync(join(project, 'esm.mjs'), `${imports}${body}\n`);
  writeFileSync(join(project, 'cjs.cjs'), `${requires}(async () => {${body}\n})();\n`);
}

function tryOn(node: string, project: string): void {
  const version = run(node, ['--version'], project).trim();
  const env = { ...process.env, PATH: `${dirname(node)}${delimiter}${process.env['PATH'] ?? ''}` };
  for (const program of ['esm.mjs', 'cjs.cjs']) {
    step(`${program} on ${version}`);
    const said = run(node, [program, join(project, `data-${program}-${version}`)], project, env);
    if (!said.startsWith(`${version} revision `)) throw new Error(`${program} said: ${said}`);
  }
  step(`npx kvorum on ${version}`);
  const help = run('npx', ['--no-install', 'kvorum', '--help'], project, env);
  for (const command of ['local', 'start', 'put', 'get']) {
    if (!new RegExp(`^ +${command}\\b`, 'm').test(help))
      throw new Error(`kvorum --help does not show ${command}:\n${help}`);
  }
  const { version: ours } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as { version: string };
  const shown = run('npx', ['--no-install', 'kvorum', '--version'], project, env);
  if (!shown.includes(ours)) throw new Error(`kvorum --version says ${shown}`);
}

/** The project has the newest dependencies of libp2p, unlike the checkout. */
function tryOnOtherRuntimes(project: string): void {
  for (const { name, command } of [BUN, DENO]) {
    const obstacle = command === null ? `${name} is not in the PATH, nor has .ci/setup got it` : null;
    if (canRun({ name, obstacle })) step(`the client, the kit and a node on ${name}`);
  }
  const path = `${dirname(process.execPath)}${delimiter}${process.env['PATH'] ?? ''}`;
  const env = { ...process.env, KVORUM_TEST_PROJECT: project, PATH: path };
  run(join(bin, 'vitest'), ['run', 'test/integration/runtimes'], root, env);
}

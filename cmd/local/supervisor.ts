/**
 * Starts, watches and stops the nodes of `kvorum local`.
 *
 * The nodes are in the process group of this process, so Ctrl-C also reaches them. Standard input
 * of each node is a pipe from this process. A node stops when the pipe ends, so it also stops if
 * this process is killed. Unlike a second signal, the end of the pipe never forces an exit.
 */
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import path from 'node:path';

import { formatCells } from '../../src/client/cells/cell-tools.ts';
import { Child, entryPoint, type Ready } from './child.ts';
import { EXIT, reportError, type ExitCode } from '../exit.ts';
import {
  checkPorts,
  claimCluster,
  nodesByCell,
  prepareCluster,
  releaseCluster,
  type LocalCluster,
  type LocalNode,
  type LocalRequest,
} from './local-dir.ts';
import { initLocalCells } from './local-cells.ts';
import type { LogLevel } from '../commands/log.ts';
import { listenForStop } from '../process/shutdown.ts';

export interface LocalOptions extends LocalRequest {
  readonly logLevel: LogLevel;
  readonly json: boolean;
}

/** Time for a graceful stop, before a child is killed: its drain, and slack for a busy machine. */
const STOP_TIMEOUT_MS = 10_000;
const STILL_WAITING_MS = 10_000;
const TAIL_POLL_MS = 200;
const LAST_LINES = 5;
/**
 * Delay before an exit with code 0 is reported. Such a child was stopped by a Ctrl-C, which is
 * about to reach this process as well.
 */
const CTRL_C_SKEW_MS = 250;

export async function runLocal(options: LocalOptions): Promise<ExitCode> {
  const cluster = prepareCluster(options);
  await checkPorts(cluster);
  if (cluster.nodes % 2 === 0) {
    const { nodes } = cluster;
    say(`${nodes} nodes tolerate no more failures than ${nodes - 1}, and need one more for a majority`);
  }
  const cells = nodesByCell(cluster);
  const fresh = cells.flat().every(({ name }) => !existsSync(path.join(cluster.home, name)));
  claimCluster(cluster);

  const stop = new AbortController();
  let failed = false;
  let announced = false;
  const children: Child[] = [];
  const ask = listenForStop({
    stop: () => stop.abort(),
    force: () => {
      say('killing all nodes');
      for (const child of children) child.kill();
      process.exit(EXIT.failure);
    },
  });
  const childrenByCell = cells.map((members) =>
    members.map((node) => new Child(node.name, cluster.home, startArguments(cluster, members, node, options))),
  );
  children.push(...childrenByCell.flat());

  const onExit = (child: Child, how: string): void => {
    if (stop.signal.aborted) return;
    const cell = childrenByCell.findIndex((members) => members.includes(child));
    const living = childrenByCell[cell]!.filter(({ alive }) => alive).length;
    say(`${child.name} ${how}; last lines of ${relative(child.logFile)}:`);
    for (const line of child.lastLines(LAST_LINES)) console.error(`  ${line}`);
    // The other nodes go on, unless a new cluster has not formed yet: it needs all its nodes.
    if (!children.some(({ alive }) => alive) || (fresh && !announced)) {
      failed = true;
      ask('a failed node');
      return;
    }
    const enough = living > cluster.nodes / 2 ? '' : ', too few for a majority: writes fail';
    const nodes = cluster.cells === undefined ? 'nodes' : `nodes of cell ${cell}`;
    say(
      `${living} of ${cluster.nodes} ${nodes} are running${enough}; to restart ${child.name}, press Ctrl-C and start again`,
    );
  };
  for (const child of children) {
    void child.exited.then((how) => {
      if (how === 'stopped') setTimeout(() => onExit(child, how), CTRL_C_SKEW_MS);
      else onExit(child, how);
    });
  }
  const tail = setInterval(() => {
    for (const child of children) {
      for (const line of child.newWarnings()) {
        // Not shown while nodes start or stop, because they miss each other then.
        if (announced && !stop.signal.aborted) console.error(line);
      }
    }
  }, TAIL_POLL_MS);
  const stillWaiting = setTimeout(() => {
    for (const child of children.filter(({ alive, info }) => alive && info === null)) {
      say(`still waiting for ${child.name}; its log is ${relative(child.logFile)}`);
    }
  }, STILL_WAITING_MS);
  void Promise.all(children.map(async (child) => await Promise.race([child.ready, child.exited]))).then(async () => {
    clearTimeout(stillWaiting);
    const ready = children.map(({ alive, info }) => (alive ? info : null)).filter((info) => info !== null);
    if (stop.signal.aborted || ready.length === 0) return;
    try {
      if (cluster.cells !== undefined) await initLocalCells(urlsByCell(cluster), stop.signal);
    } catch (error) {
      if (stop.signal.aborted) return;
      reportError(error);
      failed = true;
      ask('a failed start of the cells');
    }
    if (stop.signal.aborted) return;
    announced = true;
    announce(cluster, ready, options.json);
  });

  if (!stop.signal.aborted) await once(stop.signal, 'abort');
  clearTimeout(stillWaiting);
  say('stopping …');
  for (const child of children) child.askToStop();
  const killer = setTimeout(() => {
    for (const child of children.filter(({ alive }) => alive)) {
      say(`${child.name} did not stop within ${STOP_TIMEOUT_MS / 1000} s and is killed`);
      failed = true;
      child.kill();
    }
  }, STOP_TIMEOUT_MS);
  await Promise.all(children.map(async (child) => await child.exited));
  clearTimeout(killer);
  clearInterval(tail);
  for (const child of children) child.close();
  releaseCluster(cluster);
  say(`all nodes have stopped; their data is in ${relative(cluster.home)}`);
  return failed ? EXIT.failure : EXIT.ok;
}

function startArguments(
  cluster: LocalCluster,
  members: readonly LocalNode[],
  { name, http, peer }: LocalNode,
  options: LocalOptions,
): string[] {
  const peers = members.map((member) => `${member.name}=${member.peer}`);
  return [
    ['--name', name],
    ['--data-dir', path.join(cluster.home, name)],
    ['--listen', peer],
    ['--http', http],
    ['--initial-cluster', peers.join(',')],
    cluster.cells === undefined ? [] : ['--cells', formatCells(urlsByCell(cluster))],
    ['--secret-file', cluster.secretFile],
    ['--backup-to', 'off'],
    ['--log-level', options.logLevel],
    ['--log-format', 'json'],
    ['--output', 'json'],
    ['--stop-on-stdin-end'],
  ].flat();
}

function urlsByCell(cluster: LocalCluster): string[][] {
  return nodesByCell(cluster).map((members) => members.map(({ http }) => `http://${http}`));
}

function announce(cluster: LocalCluster, ready: readonly Ready[], json: boolean): void {
  const cells = cluster.cells === undefined ? undefined : formatCells(urlsByCell(cluster));
  if (json) {
    console.log(JSON.stringify({ event: 'ready', dataDir: cluster.home, nodes: ready, cells }));
    return;
  }
  const first = ready[0]?.url ?? '';
  const last = ready.at(-1)?.url ?? '';
  const kvorum = invocation();
  const endpoints = ready.map(({ url }) => url).join(',');
  const ofCluster: [string, string][] = [
    [`curl -X PUT ${first}/v1/kv/hello -d world`, 'write through one node'],
    [`curl ${last}/v1/kv/hello`, 'read through another'],
    ...(cluster.httpPort === 7101 && cluster.nodes === 3
      ? []
      : [[`export KVORUM_ENDPOINTS=${endpoints}`, ''] as [string, string]]),
    [`${kvorum} put hello again`, 'the same from the command line'],
    [`${kvorum} get hello`, ''],
    [`${kvorum} status`, 'leader, and health of each node'],
    [`${kvorum} watch`, 'changes as they happen; put something meanwhile'],
    [`${kvorum} lock demo -- sleep 20`, 'a command under a lock; try it twice'],
    [`kill -9 ${ready[0]?.pid}`, 'kill a node, then write and read again'],
  ];
  const lines: [string, string][] =
    cells === undefined
      ? ofCluster
      : [
          [`export KVORUM_CELLS='${cells}'`, ''],
          [`${kvorum} status --cells`, 'one line for each cell'],
          [`${kvorum} doctor`, 'checks all cells'],
          [`kill -9 ${ready.at(-1)?.pid}`, 'kill a node, then look again'],
        ];
  const width = Math.max(...lines.filter(([line]) => line.length < 72).map(([line]) => line.length));
  console.log(`
${ready.length === 1 ? 'One node is' : `${ready.length} nodes are`} ready:

${ready.map(({ name, url, pid }) => `  ${name}  ${url}  (pid ${pid})`).join('\n')}

Try, in another terminal:

${lines.map(([line, what]) => `  ${line.padEnd(width)}  ${what === '' ? '' : `# ${what}`}`.trimEnd()).join('\n')}

Web console: ${first}/
HTTP API: ${first}/docs    Logs: ${relative(cluster.home)}/*.log    Ctrl-C stops all nodes.
`);
}

/** Command by which the user can run this program: through npm in a checkout, else by its name. */
function invocation(): string {
  if (process.env['npm_package_name'] === 'kvorum' && process.env['npm_lifecycle_event'] === 'start')
    return 'npm run -s kvorum --';
  if (!import.meta.filename.endsWith('.ts')) return process.env['npm_command'] === 'exec' ? 'npx kvorum' : 'kvorum';
  const entry = entryPoint();
  return process.cwd() === path.dirname(path.dirname(entry)) ? 'npm run -s kvorum --' : `node ${entry}`;
}

/** Returns the path relative to the working directory if the file is below it. */
function relative(file: string): string {
  const short = path.relative('', file);
  return short.startsWith('..') ? file : short;
}

function say(message: string): void {
  console.error(`kvorum: ${message}`);
}

/**
 * Files of `kvorum local` beside the data of the nodes: the layout of the cluster and its secret.
 */
import { randomBytes } from 'node:crypto';
import { existsSync, linkSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import net from 'node:net';
import path from 'node:path';

import { KvorumError } from '../../src/errors.ts';

export interface LocalCluster extends Layout {
  /**
   * Directory with all files of the cluster. It is below the data directory, because `startNode()`
   * without options keeps a cluster of one in `.kvorum/n1`, which is not a member of this cluster.
   */
  readonly home: string;
  readonly secretFile: string;
}

export interface LocalRequest {
  readonly dataDir: string;
  /** Undefined: the value of the existing cluster, or the default. */
  readonly nodes: number | undefined;
  readonly cells: number | undefined;
  readonly httpPort: number | undefined;
  readonly peerPort: number | undefined;
}

interface Layout {
  /** Nodes of the cluster, or of each cell. */
  readonly nodes: number;
  /** Undefined for a cluster that is not a cell. */
  readonly cells?: number | undefined;
  readonly httpPort: number;
  readonly peerPort: number;
}

export interface LocalNode {
  readonly name: string;
  /** HOST:PORT */
  readonly http: string;
  readonly peer: string;
}

const DEFAULT_LAYOUT: Layout = { nodes: 3, httpPort: 7101, peerPort: 7201 };
const HOST = '127.0.0.1';

/**
 * Finds or creates the directory of the cluster. The numbers of nodes and cells and the peer ports
 * cannot change later, because the members know each other by them.
 * @throws KvorumError ERR_CONFIG
 */
export function prepareCluster(request: LocalRequest): LocalCluster {
  const home = path.join(request.dataDir, 'local');
  const found = readLayout(home);
  if (found !== null && request.cells !== undefined && request.cells !== found.cells) {
    const held = found.cells === undefined ? 'a cluster without cells' : `a set of ${found.cells}`;
    throw new KvorumError(
      'ERR_CONFIG',
      `--cells ${request.cells}: ${home} holds ${held}; leave the option out, or give another --data-dir`,
    );
  }
  for (const key of ['nodes', 'peerPort'] as const) {
    if (found !== null && request[key] !== undefined && request[key] !== found[key]) {
      const what = key === 'nodes' ? '--nodes' : '--peer-port';
      throw new KvorumError(
        'ERR_CONFIG',
        `${what}: ${home} holds a cluster of ${found.nodes} with peer ports from ${found.peerPort}, not ${request[key]}; ` +
          'leave the option out, or give another --data-dir',
      );
    }
  }
  const base = found ?? DEFAULT_LAYOUT;
  const layout: Layout = {
    nodes: request.nodes ?? base.nodes,
    cells: request.cells ?? base.cells,
    httpPort: request.httpPort ?? base.httpPort,
    peerPort: request.peerPort ?? base.peerPort,
  };
  const ports = nodeCount(layout);
  checkPortRange('--http-port', layout.httpPort, ports);
  checkPortRange('--peer-port', layout.peerPort, ports);
  if (Math.abs(layout.httpPort - layout.peerPort) < ports) {
    throw new KvorumError(
      'ERR_CONFIG',
      `--http-port ${layout.httpPort} and --peer-port ${layout.peerPort} overlap: each needs ${ports} ports in a row`,
    );
  }
  try {
    mkdirSync(home, { recursive: true, mode: 0o700 });
  } catch (error) {
    throw new KvorumError('ERR_CONFIG', `--data-dir: ${(error as Error).message}`, { cause: error });
  }
  return { home, ...layout, secretFile: path.join(home, 'secret') };
}

/** Returns the nodes of each cell, or of the only cluster. All ports are in a row. */
export function nodesByCell({ nodes, cells, httpPort, peerPort }: LocalCluster): LocalNode[][] {
  return Array.from({ length: cells ?? 1 }, (_, cell) =>
    Array.from({ length: nodes }, (_node, index) => ({
      name: `${cells === undefined ? '' : `c${cell}-`}n${index + 1}`,
      http: `${HOST}:${httpPort + cell * nodes + index}`,
      peer: `${HOST}:${peerPort + cell * nodes + index}`,
    })),
  );
}

function nodeCount({ nodes, cells = 1 }: Layout): number {
  return nodes * cells;
}

/** Writes the layout, the process id and the secret. Called after all checks have passed. */
export function claimCluster(cluster: LocalCluster): void {
  const { nodes, cells, httpPort, peerPort } = cluster;
  const file = layoutFile(cluster.home);
  writeFileSync(`${file}.new`, `${JSON.stringify({ nodes, cells, httpPort, peerPort })}\n`);
  renameSync(`${file}.new`, file);
  writeFileSync(pidFile(cluster.home), `${process.pid}\n`);
  if (existsSync(cluster.secretFile)) return;
  const fresh = `${cluster.secretFile}.${process.pid}`;
  writeFileSync(fresh, `${randomBytes(32).toString('base64url')}\n`, { mode: 0o600 });
  try {
    // A link does not overwrite: if two processes start at the same time, both use the first
    // secret.
    linkSync(fresh, cluster.secretFile);
  } catch {
    // Some file systems have no links, such as exFAT and the shared folders of virtual machines.
    if (!existsSync(cluster.secretFile)) renameSync(fresh, cluster.secretFile);
  } finally {
    rmSync(fresh, { force: true });
  }
}

export function releaseCluster(cluster: LocalCluster): void {
  if (runningPid(cluster.home) === process.pid) rmSync(pidFile(cluster.home), { force: true });
}

/**
 * Checks all ports before the nodes start, so that the error can name the option.
 * @throws KvorumError ERR_DATA_DIR_IN_USE, ERR_ADDRESS_IN_USE
 */
export async function checkPorts(cluster: LocalCluster): Promise<void> {
  for (const [flag, first] of [
    ['--http-port', cluster.httpPort],
    ['--peer-port', cluster.peerPort],
  ] as const) {
    for (let port = first; port < first + nodeCount(cluster); port++) {
      const problem = await tryPort(port);
      if (problem === null) continue;
      // The ports of a directory are fixed. So a port in use means a second start if the last owner
      // is alive. The process id alone proves nothing: after a crash another process may have it.
      const pid = runningPid(cluster.home);
      if (pid !== null && problem.code === 'EADDRINUSE') {
        throw new KvorumError('ERR_DATA_DIR_IN_USE', `${cluster.home} is in use by another kvorum local, pid ${pid}`);
      }
      throw new KvorumError(
        problem.code === 'EADDRINUSE' ? 'ERR_ADDRESS_IN_USE' : 'ERR_CONFIG',
        `${flag}: port ${port} ${problem.code === 'EADDRINUSE' ? 'is taken' : `cannot be used (${problem.code})`}; ` +
          `choose another ${flag}` +
          (flag === '--peer-port' ? ' with another --data-dir' : ''),
        { cause: problem },
      );
    }
  }
}

async function tryPort(port: number): Promise<NodeJS.ErrnoException | null> {
  return await new Promise((resolve) => {
    const server = net.createServer();
    server.once('error', resolve);
    server.listen({ host: HOST, port, exclusive: true }, () => server.close(() => resolve(null)));
  });
}

function checkPortRange(flag: string, first: number, nodes: number): void {
  if (first + nodes - 1 <= 65_535) return;
  throw new KvorumError('ERR_CONFIG', `${flag}: ${nodes} ports from ${first} go beyond 65535`);
}

function layoutFile(home: string): string {
  return path.join(home, 'cluster.json');
}

function pidFile(home: string): string {
  return path.join(home, 'pid');
}

function readLayout(home: string): Layout | null {
  let text: string;
  try {
    text = readFileSync(layoutFile(home), 'utf8');
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return null;
    throw new KvorumError('ERR_CONFIG', `--data-dir: ${(error as Error).message}`, { cause: error });
  }
  try {
    const layout = JSON.parse(text) as Layout;
    const { nodes, cells = 1, httpPort, peerPort } = layout;
    if ([nodes, cells, httpPort, peerPort].every((number) => Number.isSafeInteger(number))) return layout;
  } catch {
    // Not JSON: reported below.
  }
  throw new KvorumError('ERR_CORRUPT', `${layoutFile(home)} is damaged: not a layout that kvorum local has written`);
}

/** Returns the process id of the last owner, null if that process has ended. */
function runningPid(home: string): number | null {
  try {
    const pid = Number(readFileSync(pidFile(home), 'utf8').trim());
    if (!Number.isSafeInteger(pid) || pid <= 0) return null;
    process.kill(pid, 0);
    return pid;
  } catch {
    // No file, or no such process.
    return null;
  }
}

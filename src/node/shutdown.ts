/** Steps of a graceful shutdown, each with a time limit. */
import { GOODBYE_MS } from '../api/limits.ts';
import { warn as emitWarning } from '../base/warning.ts';
import { KvorumError } from '../errors.ts';
import type { Store } from '../storage/types.ts';
import { LEAVE_TIMEOUT_MS } from './gossip/driver.ts';
import type { JoinedNode } from './joined-node.ts';
import { silent } from './options/options.ts';
import type { PeerRuntime } from './peers/peer-runtime.ts';
import type { Environment } from './platform/env.ts';
import type { RemoteServer } from './remote/server.ts';
import type { Loop } from './replica/loop.ts';
import type { Replica } from './replica/replica.ts';
import type { Transfer } from './replica/transfer.ts';
import type { Startup } from './startup/startup.ts';
import type { MemberPart } from './types/member-part.ts';
import { nodeClosed } from './types/node-closed.ts';

const LOOK_MS = 5;
/** Bytes of applied state flushed in one batch. */
const FLUSH_BYTES = 4 * 1024 * 1024;

/** Longest wait for one write. It is below the 30 s that Kubernetes gives a pod to end. */
const WRITE_TIMEOUT_MS = 20_000;
const LOOK_AT_DISK_MS = 200;

/** The parts of a `Lifecycle`. They are read again after each wait, since they can change. */
interface ClosingNode {
  readonly runtime: PeerRuntime;
  readonly loop: Loop;
  readonly startup: Startup;
  readonly remote: RemoteServer;
  readonly leaving: AbortController;
  readonly joined: JoinedNode | null;
  readonly parts: readonly MemberPart[];
  readonly failure: KvorumError | null;
  readonly rejoining: Promise<void> | null;
  readonly isTentative: boolean;
}

/** Closes a node. Calls that have begun get `drainTimeoutMs` to end. */
export async function shutDown(node: ClosingNode, drainTimeoutMs: number): Promise<void> {
  if (node.rejoining !== null) {
    node.leaving.abort();
    await node.rejoining;
  }
  const aborting = node.startup.abort();
  const isRunning = node.startup.stage === 'running' && !node.isTentative;
  if (node.joined?.members.movesVotes === true && node.failure === null && isRunning)
    await sayGoodbye(node.runtime, node.joined, () => node.failure !== null);
  else if (node.joined !== null && node.failure === null && !node.isTentative)
    reportEarlyStop(node.runtime, node.joined);
  const deadline = node.runtime.env.now() + drainTimeoutMs;
  const left = (): number => Math.max(0, deadline - node.runtime.env.now());
  const server = node.runtime.server;
  server?.stopAccepting();
  for (const part of node.parts) part.stop?.();
  if (node.failure === null) node.joined?.keptPolicy.tick();
  node.leaving.abort();
  node.joined?.members.abort(nodeClosed());
  const env = node.runtime.env;
  const warn = (error: unknown, message: string): void =>
    node.runtime.options.logger.warn({ node: node.runtime.options.name, err: error }, message);
  const [joined, parts] = [node.joined, node.parts];
  const leaving = joined?.discovery.leave(Math.min(LEAVE_TIMEOUT_MS, left()));
  if (joined !== null && node.failure === null && isRunning) {
    const { replica, transfer } = joined;
    await handOver(replica, transfer, Math.min(left(), node.runtime.options.timing.electionTimeoutMs), warn);
    await until(env, () => replica.idle || node.failure !== null, left());
  }
  try {
    await server?.close({ drainTimeoutMs: left() });
    await leaving;
  } finally {
    // Port and directory are free when this ends, even if closing the server fails.
    for (const part of parts) part.close?.();
    node.loop.stop(nodeClosed());
    const { store } = node.runtime;
    await withDisk(env, store, async (hung) => {
      if (joined !== null && node.failure === null) await Promise.race([flushApplied(store, warn), hung]);
      node.remote.close();
      await node.runtime.closePeers();
      if (node.isTentative) await node.startup.markGuard!.withdraw();
      await aborting;
      await store.close();
    });
  }
}

export type Warn = (error: unknown, message: string) => void;

/**
 * Waits until the vote of this member has moved, until the leader lets it keep the vote, or until
 * it has stored the final backup as the last ephemeral voter.
 */
async function sayGoodbye(
  { env, options }: PeerRuntime,
  { backups, finalBackup, members: { ownVote: vote } }: JoinedNode,
  hasFailed: () => boolean,
): Promise<void> {
  const { ephemeral, logger, name: node } = options;
  vote.sayGoodbye();
  if (ephemeral) {
    backups?.stop();
    finalBackup.begin(GOODBYE_MS);
  }
  await until(env, () => vote.reason === null || vote.isStranded || finalBackup.isOver || hasFailed(), GOODBYE_MS);
  if (vote.reason !== null && !finalBackup.isOver)
    logger.warn({ node }, `stopping without the leader's consent: ${vote.reason}`);
  if (!vote.endsMajority) return;
  if (!ephemeral) {
    const advice = 'If the disks end with the instances, set the option ephemeral';
    return logger.warn(
      { node },
      `this stop leaves no majority: writes wait until voters return with their disks. ${advice}`,
    );
  }
  if (finalBackup.loss !== null) reportLoss(options, finalBackup.loss);
}

/** A node that closes before it serves does not lead, and can store no final backup. */
function reportEarlyStop({ options }: PeerRuntime, { replica }: JoinedNode): void {
  const { id, configuration } = replica.core.status();
  if (!options.ephemeral || configuration.voters.join() !== id) return;
  reportLoss(options, 'it has stopped during its start, so the writes since the last backup end with its disk');
}

function reportLoss({ logger, name: node }: PeerRuntime['options'], loss: string): void {
  const message = `the cluster has ended with this voter: ${loss}`;
  if (logger === silent) emitWarning(message);
  else logger.error({ node }, message);
}

/** Transfers the leadership of a closing leader to another member. */
async function handOver(replica: Replica, transfer: Transfer, timeoutMs: number, warn: Warn): Promise<void> {
  if (replica.softState.role !== 'leader' || replica.core.status().progress.length === 0) return;
  if (replica.holdsBack === 'all') return;
  try {
    await transfer.transfer(null, timeoutMs);
  } catch (error) {
    // There is no other voter, or the transfer took too long. The others elect a leader by
    // themselves.
    warn(error, 'leadership was not handed over');
  }
}

/** Waits for a condition, for at most `timeoutMs`. */
export function until(env: Environment, condition: () => boolean, timeoutMs: number): Promise<void> {
  const deadline = env.now() + timeoutMs;
  return new Promise((resolve) => {
    if (condition()) {
      resolve();
      return;
    }
    const stop = env.every(LOOK_MS, () => {
      if (!condition() && env.now() < deadline) return;
      stop();
      resolve();
    });
  });
}

/**
 * Runs steps that wait for the disk. Rejects with ERR_TIMEOUT if one write takes too long; `hung`
 * resolves then. The steps go on, because a write cannot be cancelled.
 */
async function withDisk(env: Environment, store: Store, steps: (hung: Promise<void>) => Promise<void>): Promise<void> {
  const hung = Promise.withResolvers<void>();
  // Looks are counted, so that a pause of the process is not blamed on the disk.
  let waitedMs = 0;
  const stop = env.every(LOOK_AT_DISK_MS, () => {
    waitedMs = Math.min(store.stats().pendingWriteMs, waitedMs + LOOK_AT_DISK_MS);
    if (waitedMs >= WRITE_TIMEOUT_MS) hung.resolve();
  });
  const isDone = await Promise.race([steps(hung.promise).then(() => true), hung.promise.then(() => false)]).finally(
    stop,
  );
  if (isDone) return;
  throw new KvorumError(
    'ERR_TIMEOUT',
    `the disk has not finished a write for ${WRITE_TIMEOUT_MS / 1000} s: the node has stopped, but its data directory stays in use until the write ends`,
  );
}

/**
 * Flushes applied state, so that the next start has less to apply. The log has it all, so a failure
 * here loses nothing.
 */
async function flushApplied(store: Store, warn: Warn): Promise<void> {
  const { state } = store;
  try {
    while (state.stageFlush(FLUSH_BYTES) > 0) {
      await new Promise<void>((resolve, reject) => {
        store.commitAll((error) => (error === null ? resolve() : reject(error)));
      });
    }
  } catch (error) {
    warn(error, 'the applied state was not flushed, the next start applies it again');
  }
}

/**
 * Makes a new member of a node that its cluster has refused, if it has the option `voters`. The
 * cluster has removed it for its silence, or its data directory is a copy.
 *
 * Its key may have voted elsewhere since, so it asks to join under a new one. That key stays in
 * memory until a leader of the same cluster has added it. Only then is the old data put aside:
 * without such a leader, it may be the best data that is left. With `backup.resume`, the node also
 * stops asking if its cluster has ended, because the final backup has all that data.
 */
import { openMemoryStore } from '../../storage/memory/memory-store.ts';
import type { Store } from '../../storage/types.ts';
import { copyAddresses } from '../identity/addresses.ts';
import { commit, openIdentity } from '../identity/identity.ts';
import { ownRecord } from '../identity/own-record.ts';
import type { ResolvedOptions } from '../options/options.ts';
import { PeerRuntime } from '../peers/peer-runtime.ts';
import { loadClusterMap, stageClusterMap, type ClusterMap } from '../records/cluster-map.ts';
import { loadContacts, loadSecret, stageCaughtUpAt, stageContacts, stageSecret } from '../records/join-records.ts';
import { EndWatch } from './founding/end-watch.ts';
import { StartOver } from './founding/start-over.ts';
import { JoinClient } from './join-client.ts';
import { voteFields } from './votes/vote-frames.ts';

const TICK_MS = 200;

/**
 * Resolves with the runtime of the new member, on the same data directory. The peer port of
 * `former` must be closed, and its store open. Rejects as `JoinClient.run`. If the cluster has
 * ended, the runtime is that of a node without data.
 */
export async function readmit(former: PeerRuntime, options: ResolvedOptions): Promise<PeerRuntime> {
  const { env, platform } = former;
  const openStore = async (): Promise<Store> => {
    const store = await openMemoryStore({ schedule: (task) => void env.after(0, task), now: () => env.now() });
    copyContacts(former.store, store);
    return store;
  };
  // A member that a person has demoted stays without a vote.
  const record = ownRecord(former.store, former.identity);
  const role = record?.isVoter === false && record.wants === undefined ? 'learner' : options.role;
  const applicant = await PeerRuntime.open({ ...options, role }, platform, openStore, former);
  let next: StartOver | null = null;
  try {
    const map = await apply(applicant, loadClusterMap(former.store)!);
    await platform.replaceStore!(former.store, options.dataDir, async (store) => {
      await openIdentity(store, () => Promise.resolve(applicant.identity.privateKey), applicant.process);
      stageClusterMap(store, map);
      stageCaughtUpAt(store.node, null);
      copyContacts(applicant.store, store);
      await commit(store);
    });
  } catch (error) {
    next = StartOver.only(error);
  } finally {
    await applicant.closePort();
    await applicant.store.close();
  }
  if (next === null) return await PeerRuntime.open(options, platform, undefined, former);
  options.logger.info({ node: options.name }, `node starts over: ${next.message}`);
  return await next.reopen(former, options);
}

async function apply(runtime: PeerRuntime, cluster: ClusterMap): Promise<ClusterMap> {
  const { addresses, env, options, store } = runtime;
  const [{ backup: plan, role, signal }, { clusterId }] = [options, cluster];
  const contacts = [...addresses.contacts, ...loadContacts(store)];
  const client = JoinClient.of(runtime, { clusterId, addresses: contacts, replaces: null });
  await runtime.listen(
    {
      hello: () => runtime.hello(null, { join: role, role, ...voteFields(options, false) }),
      admit: (hello) => client.judge(hello),
      frame: (from, channel, frame) => void client.frame(from, channel, frame),
      peer: (event) => client.peer(event),
      dialled: (address, id, failure) => client.dialled(address, id, failure),
    },
    { isKept: () => true, mayWait: () => false, unreached: () => undefined },
  );
  if (!plan || !plan.resume) return await client.run(runtime.transport, { signal });
  const end = new AbortController();
  const ended = (): void => end.abort(new StartOver(`cluster ${clusterId} has ended with a final backup`));
  const watch = new EndWatch({ runtime, plan, cluster, hasLeader: () => false, ended });
  const stopTicks = env.every(TICK_MS, () => watch.tick(env.now()));
  try {
    return await client.run(runtime.transport, { signal: AbortSignal.any([end.signal, ...(signal ? [signal] : [])]) });
  } finally {
    stopTicks();
    watch.stop();
  }
}

/** Stages the records by which a node reaches its peers. */
function copyContacts(from: Store, to: Store): void {
  const secret = loadSecret(from);
  if (secret !== null) stageSecret(to, secret);
  stageContacts(to, loadContacts(from));
  copyAddresses(from, to);
}

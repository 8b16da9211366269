/**
 * Makes a new member of a node that its cluster has refused, if it has the option `voters`. The
 * cluster has removed it for its silence, or its data directory is a copy.
 *
 * Its key may have voted elsewhere since, so it asks to join under a new one. That key stays in
 * memory until a leader of the same cluster has added it. Only then is the old data put aside:
 * without such a leader, it may be the best data that is left.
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
import { JoinClient } from './join-client.ts';
import { voteFields } from './votes/vote-frames.ts';

/**
 * Resolves with the runtime of the new member, on the same data directory. The peer port of
 * `former` must be closed, and its store open. Rejects as `JoinClient.run`.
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
  try {
    const map = await apply(applicant, loadClusterMap(former.store)!.clusterId);
    await platform.replaceStore!(former.store, options.dataDir, async (store) => {
      await openIdentity(store, () => Promise.resolve(applicant.identity.privateKey), applicant.process);
      stageClusterMap(store, map);
      stageCaughtUpAt(store.node, null);
      copyContacts(applicant.store, store);
      await commit(store);
    });
  } finally {
    await applicant.closePort();
    await applicant.store.close();
  }
  return await PeerRuntime.open(options, platform, undefined, former);
}

async function apply(runtime: PeerRuntime, clusterId: string): Promise<ClusterMap> {
  const { addresses, options, store } = runtime;
  const { role, signal } = options;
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
  return await client.run(runtime.transport, { signal });
}

/** Stages the records by which a node reaches its peers. */
function copyContacts(from: Store, to: Store): void {
  const secret = loadSecret(from);
  if (secret !== null) stageSecret(to, secret);
  stageContacts(to, loadContacts(from));
  copyAddresses(from, to);
}

/** Saves and restores snapshots of simulated clusters. */
import { createClusterFrom, type NewCluster, type Origin } from '../../src/node/backup/new-cluster.ts';
import type { SnapshotSource } from '../../src/api/snapshot.ts';
import { MemoryDisk, openMemoryStore } from '../../src/storage/memory/memory-store.ts';
import { SnapshotReader } from '../../src/storage/snapshot-file/snapshot-reader.ts';
import { SimCluster, type SimNode } from '../../src/testing/index.ts';
import { seededKey } from '../../src/testing/seeded-key.ts';

/** The clocks of the simulator begin in 2023, and numbers count from 2026. */
export const FORWARD_MS = 4 * 366 * 86_400_000;

/** Starts a cluster whose clocks are right. */
export async function clusterOfToday(seed: number): Promise<SimCluster> {
  const cluster = new SimCluster({ seed });
  for (const node of cluster.nodes) node.jumpClock(FORWARD_MS);
  await cluster.start();
  return cluster;
}

/** Adds a node whose clock is right. */
export function addNode(cluster: SimCluster, name: string, options: SimNode['options'] = {}): SimNode {
  const node = cluster.add(name);
  node.jumpClock(FORWARD_MS);
  const { join: _, ...own } = node.options;
  node.options = { ...own, ...options };
  return node;
}

/** Returns the snapshot file that this node sends. */
export async function save(cluster: SimCluster, name: string): Promise<Buffer> {
  const saving = cluster.node(name).call(async (node) => {
    const { file, close } = await (node as unknown as SnapshotSource).snapshot();
    const parts: Buffer[] = [];
    for await (const part of file) parts.push(part);
    close();
    return Buffer.concat(parts);
  });
  return await cluster.run(saving);
}

export async function originOf(file: Buffer): Promise<Origin & Pick<SnapshotReader, 'header'>> {
  async function* source(): AsyncGenerator<Uint8Array> {
    yield file;
  }
  const reader = await SnapshotReader.open(source());
  const { header } = reader;
  const { index, term } = header;
  return {
    header,
    position: { index, term },
    cluster: header,
    records: reader.chunks(),
    entries: [],
    committed: index,
  };
}

/** Returns a disk with a new cluster, as a restore writes it. */
export function restoreDisk(...args: Parameters<typeof restoring>): ReturnType<typeof restoring> {
  return args[0].run(restoring(...args));
}

/** As `restoreDisk`, but the caller lets the time pass. */
export async function restoring(
  cluster: SimCluster,
  name: string,
  origin: Origin,
  above: number | null = null,
  address = `${name}:1`,
): Promise<{ readonly disk: MemoryDisk; readonly founded: NewCluster }> {
  const { time, random } = cluster;
  const disk = new MemoryDisk({ schedule: (task) => void time.schedule(0.3, task), now: () => time.now });
  const clock = time.process(() => random.float());
  const wallTime = (): number => clock.wallTime() + FORWARD_MS;
  const creating = openMemoryStore({ disk }).then(async (store) => {
    const founded = await createClusterFrom(store, origin, {
      name,
      address,
      above,
      wallTime,
      startId: name,
      createKey: () => Promise.resolve(seededKey(random.bytes(32))),
    });
    await store.close();
    return founded;
  });
  return { disk, founded: await creating };
}

/** Makes a new cluster in the simulated world of the old one, and starts its only node. */
export async function begin(
  cluster: SimCluster,
  name: string,
  origin: Origin,
  above: number | null = null,
): Promise<{ readonly node: SimNode; readonly founded: NewCluster }> {
  const { disk, founded } = await restoreDisk(cluster, name, origin, above);
  const node = addNode(cluster, name);
  node.copyFrom({ disk });
  void node.start();
  await cluster.until(() => node.failure !== null || (node.state === 'running' && node.node.readiness().ready), name);
  if (node.failure !== null) throw node.failure;
  return { node, founded };
}

/**
 * Peers with a DHT only, on virtual time and network: the driver and its links, as members and
 * agents have them.
 */
import type { PrivateKey } from '@libp2p/interface';
import { peerIdFromPrivateKey } from '@libp2p/peer-id';
import { recordBytes } from '../../../src/dht/record.ts';
import type { DhtMessage, DhtTuning, RecordKind, SignedRecord } from '../../../src/dht/index.ts';
import { DhtDriver } from '../../../src/node/dht/driver.ts';
import { encodeNamedValue } from '../../../src/node/dht/named-value.ts';
import { encodeDht } from '../../../src/node/dht/frames.ts';
import { ServicePublisher } from '../../../src/node/dht/service-publisher.ts';
import { MovedPeers } from '../../../src/node/dht/moved-peers.ts';
import { keyOf } from '../../../src/node/dht/names.ts';
import { DhtApi } from '../../../src/node/dht/dht-api.ts';
import { LinkPool } from '../../../src/node/peers/links.ts';
import { Signatures } from '../../../src/node/identity/signatures.ts';
import { Random } from '../../../src/testing/random.ts';
import { seededKey } from '../../../src/testing/seeded-key.ts';
import { VirtualTime, type VirtualProcess } from '../../../src/testing/virtual-time.ts';
import { MemoryNetwork } from '../../../src/transport/memory-transport.ts';
import { memberId } from '../../../src/transport/libp2p/peer-id.ts';
import type { Hello, Transport } from '../../../src/transport/types.ts';

const SECRET = 'a secret that all peers share';
export const CLUSTER = '4711';
const HOUR_MS = 3_600_000;

const SILENT = { debug: () => {}, info: () => {}, warn: () => {}, error: () => {} };

export class Peers {
  readonly time = new VirtualTime();
  readonly random: Random;
  readonly network: MemoryNetwork;
  readonly all: TestPeer[] = [];

  constructor(seed: number) {
    this.random = new Random(seed);
    this.network = new MemoryNetwork({
      schedule: (delayMs, task) => this.time.schedule(delayMs, task),
      delayMs: () => 1,
    });
  }

  /** Adds a peer without starting it. */
  add(name: string): TestPeer {
    const peer = new TestPeer(this, name, seededKey(this.random.bytes(32)));
    this.all.push(peer);
    return peer;
  }

  /**
   * Starts so many peers, which know only the first one, and runs until each has joined the DHT.
   */
  async meet(count: number): Promise<TestPeer[]> {
    const peers = Array.from({ length: count }, (_, i) => this.add(`p${i + 1}`));
    for (const peer of peers) peer.start(peer === peers[0] ? [] : [peers[0]!]);
    await this.until(() => peers.every(({ driver }) => driver.stats().joined), 'all have joined');
    return peers;
  }

  async until(condition: () => boolean, what: string, limitMs = 60_000): Promise<void> {
    try {
      await this.time.run(condition, limitMs);
    } catch (cause) {
      throw new Error(`${what}: ${String(cause)}`, { cause });
    }
  }

  run<T>(promise: Promise<T>): Promise<T> {
    return this.time.settle(promise, 120_000);
  }

  close(): void {
    for (const peer of this.all) peer.crash();
  }
}

export class TestPeer {
  readonly name: string;
  readonly key: PrivateKey;
  readonly id: string;
  readonly peerId: string;
  address: string;
  driver!: DhtDriver;
  dht!: DhtApi;
  hosting!: ServicePublisher;
  moved!: MovedPeers;
  links!: LinkPool;
  transport!: Transport;
  process: VirtualProcess | null = null;
  readonly #peers: Peers;

  constructor(peers: Peers, name: string, key: PrivateKey) {
    this.#peers = peers;
    this.name = name;
    this.key = key;
    this.address = `${name}:1`;
    const peerId = peerIdFromPrivateKey(key);
    this.peerId = peerId.toString();
    this.id = memberId(peerId);
  }

  hello(): Hello {
    const { id, name, peerId, address } = this;
    return { clusterId: CLUSTER, id, name, peerId, bootEpoch: 1, address, http: '', pid: 1, protocol: 5, extra: {} };
  }

  start(contacts: readonly TestPeer[], tuning: Partial<DhtTuning> = {}): void {
    const { time, random, network } = this.#peers;
    const env = time.process(() => random.float());
    this.process = env;
    const transport = network.createTransport({
      address: this.address,
      credential: () => ({ secret: SECRET }),
      wallTime: () => time.now,
      process: env,
      handlers: {
        hello: () => this.hello(),
        admit: () => ({ ok: true }),
        frame: (from, channel, frame) => {
          if (channel === 'dht') this.driver.frame(from, frame);
        },
        peer: (event) => {
          if (event.type === 'up') this.links.up(event.peer);
          if (event.type === 'down') this.links.down(event.peer.id);
        },
      },
    });
    this.transport = transport;
    this.links = new LinkPool({
      env,
      transport,
      isKept: () => false,
      unreached: (id, tried) => this.moved.look(id, tried),
    });
    const { links } = this;
    this.driver = new DhtDriver({
      env,
      identity: { id: this.id, peerId: this.peerId, privateKey: this.key, bootEpoch: 1, starts: [] },
      clusterId: CLUSTER,
      links,
      peer: (id) => transport.peer(id),
      tuning,
    });
    const { driver } = this;
    this.hosting = new ServicePublisher({ env, driver, logger: SILENT });
    const { hosting } = this;
    this.dht = new DhtApi((action) => action({ driver, hosting }));
    this.moved = new MovedPeers({ env, driver, links, logger: SILENT, isAgent: () => false, mayLook: () => true });
    for (const peer of contacts) this.knows(peer);
  }

  /** Gives this peer the current address of another one. */
  knows({ peerId, name, address }: TestPeer): void {
    this.driver.addContact({ peerId, name, addresses: [address] });
  }

  /** Record signed by this peer. With `forged`, `change` is applied after the signature. */
  record(name: string, body: Uint8Array | string, change: Partial<SignedRecord> = {}): SignedRecord {
    const kind: RecordKind = name.startsWith('group/') || name.startsWith('service/') ? 'provider' : 'value';
    const wallMs = this.process!.wallTime();
    const unsigned = {
      kind,
      key: keyOf(name),
      value: encodeNamedValue({ name, body: Buffer.from(body) }),
      seq: wallMs,
      notAfter: wallMs + HOUR_MS,
      peerId: this.peerId,
      ...change,
    };
    return { signature: new Signatures(this.key).sign(recordBytes(CLUSTER, unsigned)), ...unsigned };
  }

  /** Sends a message that no driver would send. Needs a link. */
  send(to: TestPeer, message: DhtMessage): void {
    if (!this.transport.send(to.id, 'dht', encodeDht(message))) throw new Error(`no link to ${to.name}`);
  }

  /** Ends the peer as SIGKILL does. */
  crash(): void {
    if (this.process === null) return;
    this.process.stop();
    this.process = null;
    this.#peers.network.crash(this.address);
  }
}

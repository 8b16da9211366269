/** Comparison runs cases on a real etcd and on Kvorum, each a cluster of three. */
import { setTimeout as delay } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';

import { Cluster } from '../../support/processes/node-cluster.ts';
import { startEtcdServers, type Servers } from '../etcd-server.ts';
import { DIFFERENCES, type Difference } from './differences.ts';
import { GrpcClient, type CallOptions, type Message } from './grpc-client.ts';
import { Side, type Case, type Step } from './side.ts';

const MEMBERS = 3;
/**
 * A busy machine must not cause an election, whose errors only one side would record. But etcd
 * derives its shortest TTL from this timeout, so the slow cases need the default.
 */
const PATIENT_ETCD = ['--election-timeout', '5000'];
const KVORUM_ARGS = ['--election-timeout', '5s'];
const ALL_KEYS = { key: '\0', range_end: '\0' };
const MAX_ATTEMPTS = 100;
const SHED_STREAM = 'the event loop of this node is overloaded';
const MAX_SHOWN = 700;

export interface Verdict {
  readonly steps: readonly Step[];
  readonly intended: readonly Difference[];
  /** Descriptions of the differences that are not intended. */
  readonly faults: readonly string[];
}

interface Compared {
  readonly kind: Side['kind'];
  readonly servers: Servers;
  readonly clients: readonly GrpcClient[];
}

export class Comparison {
  readonly #clusters: readonly Compared[];
  #runs = 0;

  private constructor(clusters: readonly Compared[]) {
    this.#clusters = clusters;
  }

  /** `program`: the reference etcd. */
  static async start(program: string, { hasSlowCases }: { readonly hasSlowCases: boolean }): Promise<Comparison> {
    const started = await Promise.allSettled([
      startEtcdServers({ program, members: MEMBERS, args: hasSlowCases ? [] : PATIENT_ETCD }),
      Cluster.launch({ nodes: MEMBERS, args: KVORUM_ARGS }).then((own) => ({
        urls: own.urls,
        stop: () => own.destroy(),
      })),
    ]);
    const running = started.flatMap((result) => (result.status === 'fulfilled' ? [result.value] : []));
    for (const result of started) {
      if (result.status === 'fulfilled') continue;
      await Promise.all(running.map((servers) => servers.stop()));
      throw result.reason;
    }
    return new Comparison(
      running.map((servers, at) => ({
        kind: at === 0 ? 'etcd' : 'kvorum',
        servers,
        clients: servers.urls.map((url) => new PatientClient(url)),
      })),
    );
  }

  /** Runs a case. The members take turns in serving the cases. */
  async run(subject: Case): Promise<Verdict> {
    const verdict = await this.#runOnce(subject);
    // On a busy machine a node may refuse a stream, which only a new run of the case can repeat.
    return verdict.faults.some((fault) => fault.includes(SHED_STREAM)) ? await this.#runOnce(subject) : verdict;
  }

  async #runOnce(subject: Case): Promise<Verdict> {
    const member = this.#runs++ % MEMBERS;
    const sides = this.#clusters.map(({ kind, servers, clients }) => new Side(kind, servers.urls, clients, member));
    // The first case sees the clusters as they have started.
    if (this.#runs > 1) await reset(sides);
    const failures = await Promise.all(sides.map((side) => runOn(side, subject)));
    const verdict = judge(subject.name, sides[0]!.steps, sides[1]!.steps, DIFFERENCES);
    return { ...verdict, faults: [...verdict.faults, ...failures.flat()] };
  }

  async stop(): Promise<void> {
    for (const { clients } of this.#clusters) for (const client of clients) client.close();
    await Promise.all(this.#clusters.map(({ servers }) => servers.stop()));
  }
}

/** On a busy machine a node sheds load. A shed call has no effect, so it is repeated. */
class PatientClient extends GrpcClient {
  override async call(name: string, request?: Message, options?: CallOptions): Promise<Message> {
    for (let attempt = 1; ; attempt++) {
      const answer = await super.call(name, request, options);
      if (answer['error']?.text !== 'etcdserver: too many requests' || attempt === MAX_ATTEMPTS) return answer;
      await delay(100);
    }
  }
}

async function runOn(side: Side, subject: Case): Promise<string[]> {
  try {
    await subject.run(side);
    return [];
  } catch (error) {
    const last = side.steps.at(-1)?.what ?? 'the start';
    return [`the case failed on ${side.kind} after ${shorten(last)}: ${(error as Error).stack}`];
  } finally {
    side.closeStreams();
  }
}

/** Removes all keys and leases, and brings all members of both sides to the same revision. */
async function reset(sides: readonly Side[]): Promise<void> {
  const revisions = await Promise.all(
    sides.map(async ({ client }) => {
      await must(client.call('KV.DeleteRange', ALL_KEYS));
      const { leases = [] } = await must(client.call('Lease.LeaseLeases'));
      // A lease may expire meanwhile.
      await Promise.all((leases as Message[]).map((lease) => client.call('Lease.LeaseRevoke', lease)));
      return (await must(client.call('KV.Range', { key: 'reset' })))['header'].revision as number;
    }),
  );
  const highest = Math.max(...revisions);
  for (const [at, { client, clients }] of sides.entries()) {
    if (revisions.some((revision) => revision < highest)) {
      for (let next = revisions[at]!; next <= highest; next++) await must(client.call('KV.Put', { key: 'reset' }));
      await must(client.call('KV.DeleteRange', ALL_KEYS));
    }
    await Promise.all(clients.map((each) => must(each.call('KV.Range', { key: 'reset' }))));
  }
}

async function must(call: Promise<Message>): Promise<Message> {
  const answer = await call;
  if ('error' in answer) throw new Error(`cannot reset a cluster: ${JSON.stringify(answer['error'])}`);
  return answer;
}

/** Compares the steps of a case. A listed difference that does not appear is a fault too. */
export function judge(
  name: string,
  etcd: readonly Step[],
  kvorum: readonly Step[],
  all: readonly Difference[],
): Verdict {
  const listed = all.filter((difference) => difference.case === name);
  const intended = new Set<Difference>();
  const faults: string[] = [];
  for (let at = 0; at < Math.max(etcd.length, kvorum.length); at++) {
    const [expected, actual] = [etcd[at], kvorum[at]];
    if (isDeepStrictEqual(expected?.outcome, actual?.outcome)) continue;
    const [left, right] = [
      JSON.stringify(expected?.outcome) ?? 'no step',
      JSON.stringify(actual?.outcome) ?? 'no step',
    ];
    const difference = listed.find((each) => each.etcd.test(left) && each.kvorum.test(right));
    if (difference !== undefined) intended.add(difference);
    else faults.push(describe((expected ?? actual)!.what, left, right));
  }
  for (const difference of listed) {
    if (!intended.has(difference)) faults.push(`a listed difference did not appear: ${difference.reason}`);
  }
  return { steps: etcd, intended: [...intended], faults };
}

/** Shows long outcomes from shortly before their first difference. */
function describe(what: string, etcd: string, kvorum: string): string {
  let same = 0;
  while (same < etcd.length && etcd[same] === kvorum[same]) same++;
  const from = same < MAX_SHOWN / 2 ? 0 : same - MAX_SHOWN / 4;
  const show = (text: string): string => (from === 0 ? '' : '…') + shorten(text.slice(from));
  return `${shorten(what)}\n    etcd:   ${show(etcd)}\n    Kvorum: ${show(kvorum)}`;
}

export function shorten(text: string): string {
  return text.length <= MAX_SHOWN ? text : `${text.slice(0, MAX_SHOWN)}…`;
}

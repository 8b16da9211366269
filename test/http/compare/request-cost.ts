/** Compares the CPU time of requests in two versions. They take turns, so load affects both. */
import type { ServedVersion } from './served-version.ts';

const WARM_UP_REQUESTS = 10_000;
/** Many short rounds, so that a burst of load spoils few of them. */
const ROUNDS = 201;
const REQUESTS_PER_ROUND = 400;

function requestOf(route: string, type: string, body: string): Buffer {
  const head = `Host: 127.0.0.1\r\nContent-Type: ${type}\r\nContent-Length: ${body.length}`;
  return Buffer.from(`${route} HTTP/1.1\r\n${head}\r\n\r\n${body}`);
}

const LOCK = '{"ttl":15000,"wait":5000,"owner":{"pid":7},"mode":"write"}';

const REQUESTS = {
  put: requestOf('PUT /v1/kv/bench/key-000123', 'application/octet-stream', 'x'.repeat(256)),
  'counters.add': requestOf('POST /v1/counters/c/add', 'application/json', '{"delta":2}'),
  'locks.acquire': requestOf('POST /v1/locks/orders%2F42/acquire', 'application/json', LOCK),
};

/** Gives the node prepared answers, so that only HTTP is measured. */
function prepareAnswers({ node }: ServedVersion): void {
  const revision = 100_000;
  node.put = () => Promise.resolve({ revision, created: false });
  node.counters.add = (name) => Promise.resolve({ revision, name, value: 5 });
  node.locks.acquire = (name) => Promise.resolve({ revision, name, token: 7, lease: '5', ttlMs: 15_000 });
}

/** Sends a request `count` times, one after the other. Returns the CPU microseconds of each. */
async function costOf(version: ServedVersion, request: Buffer, count: number): Promise<number> {
  const { promise, resolve } = Promise.withResolvers<void>();
  let left = count;
  const socket = version.connect(() => (--left === 0 ? resolve() : setImmediate(() => socket.push(request))));
  const start = process.cpuUsage();
  socket.push(request);
  await promise;
  const { user, system } = process.cpuUsage(start);
  socket.destroy();
  return (user + system) / count;
}

function median(values: readonly number[]): number {
  return values.toSorted((a, b) => a - b)[values.length >> 1]!;
}

/** Prints a line for each kind of request. The ratio is the median of the ratios of the rounds. */
export async function compareCosts(before: ServedVersion, after: ServedVersion): Promise<void> {
  for (const version of [before, after]) prepareAnswers(version);
  for (const [name, request] of Object.entries(REQUESTS)) {
    for (const version of [before, after]) {
      const answer = await version.ask(request);
      if (!answer.startsWith('HTTP/1.1 200')) throw new Error(`${name} is refused:\n${answer}`);
      await costOf(version, request, WARM_UP_REQUESTS);
    }
    const old: number[] = [];
    const now: number[] = [];
    for (let round = 0; round < ROUNDS; round++) {
      for (const version of round % 2 === 0 ? [before, after] : [after, before]) {
        (version === before ? old : now).push(await costOf(version, request, REQUESTS_PER_ROUND));
      }
    }
    const ratio = median(now.map((cost, round) => cost / old[round]!));
    const costs = `${median(old).toFixed(1)} µs before, ${median(now).toFixed(1)} µs now`;
    console.log(`${name}: ${costs}, ratio ${ratio.toFixed(2)}`);
  }
}

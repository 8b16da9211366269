/** The entry points of the package, and the topics by which their pages are divided. */

export interface Topic {
  readonly title: string;
  /** Page of the manual that explains the topic, in docs/. */
  readonly guide: string;
  /** Matches `FILE#NAME` of the declarations. The first topic that matches gets a name. */
  readonly pattern: RegExp;
}

export interface EntryPoint {
  readonly specifier: string;
  readonly file: string;
  /** In docs/api/. */
  readonly page: string;
  readonly summary: string;
  /** Names that no topic matches go to the first one. */
  readonly topics: readonly Topic[];
}

const topic = (title: string, guide: string, pattern: RegExp): Topic => ({ title, guide, pattern });

const ERRORS = topic('Error handling', 'reference/errors.md', /^src\/errors\.ts/u);

export const ENTRY_POINTS: readonly EntryPoint[] = [
  {
    specifier: 'kvorum/client',
    file: 'src/client/index.ts',
    page: 'client.md',
    summary: 'calls a cluster: keys, watches, locks, elections, services and shards',
    topics: [
      topic('Connecting', 'coordinate/keys-and-watches.md', /#(?:connect|Client|ConnectOptions|CallOptions)$/u),
      topic(
        'Keys and values',
        'coordinate/keys-and-watches.md',
        /client\/(?:client|options|entry)\.ts|#(?:Key|Consistency)$/u,
      ),
      topic('Codecs and schemas', 'coordinate/keys-and-watches.md', /codec\.ts/u),
      topic('Transactions', 'coordinate/transactions.md', /txn\.ts|transact/u),
      topic('Watches', 'coordinate/keys-and-watches.md', /(?:watch|subscription)\.ts/u),
      topic('Locks, leases and elections', 'coordinate/locks.md', /\/locks\/|(?:coordination|counter)\.ts|#LockMode$/u),
      topic('Fences in SQL databases', 'coordinate/locks.md', /\/fence\//u),
      topic('Service registry', 'coordinate/service-discovery.md', /\/services\//u),
      topic('Sharding', 'coordinate/sharding.md', /\/shards\b|#Entit/u),
      topic('Members and cells', 'operate/cells.md', /members\.ts|\/cells\/|#ClusterInfo$/u),
      ERRORS,
    ],
  },
  {
    specifier: 'kvorum/kit',
    file: 'src/kit/index.ts',
    page: 'kit.md',
    summary: 'builds services: durable flows, transactions with an outbox, events, calls and settings',
    topics: [
      topic('Services', 'workflows/running-a-service.md', /kit\/service\b/u),
      topic(
        'Flows',
        'workflows/flows.md',
        /\/flow\/(?!record|repair|stored\/run-description|api\/cancelled-error)|non-retryable-error/u,
      ),
      topic('Look-up and repair of runs', 'workflows/stuck-runs.md', /\/flow\//u),
      topic('Transactions and databases', 'workflows/events.md', /\/(?:tx|database)\//u),
      topic('Events', 'workflows/events.md', /\/(?:topic|schema)\//u),
      topic(
        'Calls, rate limits, caches and settings',
        'workflows/running-a-service.md',
        /\/(?:calls|cache|http|rate-limit|setting)\//u,
      ),
      ERRORS,
    ],
  },
  {
    specifier: 'kvorum',
    file: 'src/index.ts',
    page: 'node.md',
    summary: 'runs a node inside your process',
    topics: [
      topic(
        'Starting a node',
        'coordinate/embedding.md',
        /^src\/index\.ts|#(?:KvorumNode|(?:Http|Store)Options|StoreSettings|Limits|Timing|Logger|Readiness)$/u,
      ),
      topic('Keys and values', 'coordinate/embedding.md', /(?:kvorum-node|calls|types)\.ts#(?!ClusterInfo)|#KeySpan$/u),
      topic('Transactions and watches', 'coordinate/embedding.md', /#(?:Txn|Watch)/u),
      topic('Locks, leases and elections', 'coordinate/locks.md', /coordination\.ts/u),
      topic('The cluster and its members', 'operate/running-a-cluster.md', /(?:members|inspect)\.ts|#ClusterInfo$/u),
      topic('The DHT', 'coordinate/embedding.md', /dht\.ts/u),
      topic('Tracing', 'operate/running-a-cluster.md', /tracing\.ts/u),
      ERRORS,
    ],
  },
  {
    specifier: 'kvorum/testing',
    file: 'src/testing/index.ts',
    page: 'testing.md',
    summary: 'tests your services on a simulated cluster, with crashes at every point',
    topics: [
      topic('Simulated clusters', 'coordinate/testing-your-service.md', /testing\/sim-/u),
      topic('Simulated processes', 'coordinate/testing-your-service.md', /\/processes\//u),
      topic('Crash tests and replays', 'workflows/tutorial.md', /(?:crash-everywhere|check-replay)\.ts/u),
      topic('Checking histories', 'coordinate/testing-your-service.md', /\/checker\//u),
    ],
  },
  {
    specifier: 'kvorum/lab',
    file: 'src/lab/index.ts',
    page: 'lab.md',
    summary: 'tests your services as real processes under faults',
    topics: [
      topic('The lab and its services', 'coordinate/fault-tests.md', /#(?:faultLab|FaultLab|LabService|FaultTarget)/u),
      topic('Runs and faults', 'coordinate/fault-tests.md', /\/lab\//u),
    ],
  },
];

/** Metrics of the DHT, for nodes and agents. */
import type { Registry } from 'prom-client';
import { LiveMetrics } from '../../base/live-metrics.ts';
import { STORE_REFUSALS, type DhtStats, type DhtRefusal } from '../../dht/index.ts';
import type { DhtDriver } from './driver.ts';
import type { MovedPeers } from './moved-peers.ts';
import { OBJECTIONS } from './rules.ts';

const REFUSALS: readonly DhtRefusal[] = [
  ...STORE_REFUSALS,
  'forged-contact',
  'unsolicited',
  'wrong-answer',
  'wrong-key',
  'own',
  'overloaded',
];

/** Registers the metrics, named `kvorum_dht_…`. */
export function registerDhtMetrics(registry: Registry, driver: DhtDriver, moved: MovedPeers): void {
  const metrics = new LiveMetrics(registry);
  const gauge = (name: string, help: string, value: (stats: DhtStats) => number): void => {
    metrics.gauge(name, help, () => value(driver.stats()));
  };
  gauge('kvorum_dht_joined', '1 while other nodes answer this one.', ({ joined }) => (joined ? 1 : 0));
  gauge('kvorum_dht_contacts', 'Peers in the routing table.', ({ contacts }) => contacts);
  gauge(
    'kvorum_dht_contacts_failing',
    'Peers in the routing table that did not answer the last request.',
    ({ failing }) => failing,
  );
  gauge('kvorum_dht_owned', 'Records that this node publishes.', ({ owned }) => owned);
  gauge('kvorum_dht_queries', 'Queries under way.', ({ queries, upkeepQueries }) => queries + upkeepQueries);
  gauge('kvorum_dht_pending_requests', 'Requests without an answer yet.', ({ pendingRequests }) => pendingRequests);
  const kept = (name: string, help: string, of: (stats: DhtStats) => readonly [number, number]): void => {
    metrics.gauges(name, help, ['kind'], (report) => {
      const [value, provider] = of(driver.stats());
      report({ kind: 'value' }, value);
      report({ kind: 'provider' }, provider);
    });
  };
  kept('kvorum_dht_records', 'Records kept, by kind: value, provider.', ({ records, providers }) => [
    records,
    providers,
  ]);
  kept('kvorum_dht_record_bytes', 'Bytes of the values of the kept records.', ({ recordBytes, providerBytes }) => [
    recordBytes,
    providerBytes,
  ]);

  const total = (name: string, help: string, value: (stats: DhtStats) => number): void => {
    metrics.total(name, help, () => value(driver.stats()));
  };
  total('kvorum_dht_requests_total', 'Requests sent.', ({ requestsSent }) => requestsSent);
  total('kvorum_dht_answers_total', 'Answers to requests of others.', ({ answersSent }) => answersSent);
  total('kvorum_dht_timeouts_total', 'Requests that got no answer.', ({ timeouts }) => timeouts);
  total(
    'kvorum_dht_evicted_total',
    'Peers that were dropped from the routing table for others.',
    ({ evicted }) => evicted,
  );
  total('kvorum_dht_verifications_total', 'Signatures verified.', ({ signaturesChecked }) => signaturesChecked);
  total('kvorum_dht_unsent_total', 'Messages dropped: no connection, or a full queue.', () => driver.unsent);
  total('kvorum_dht_moved_total', 'Peers dialled at a new address that the DHT gave.', () => moved.found);

  const reasons = (name: string, help: string, of: () => Readonly<Record<string, number>>): void => {
    metrics.totals(name, help, ['reason'], (report) => {
      for (const [reason, count] of Object.entries(of())) report({ reason }, count);
    });
  };
  // Every reason has a series, because an alert on a missing series never fires.
  reasons(
    'kvorum_dht_refused_total',
    'Messages and records refused, by reason, such as malformed, bad-signature, forged-contact, unsolicited, ' +
      'older, full, peer-limit, not-accepted.',
    () => ({
      ...zeros(REFUSALS),
      ...driver.stats().refused,
      malformed: driver.malformed,
    }),
  );
  reasons(
    'kvorum_dht_not_accepted_total',
    'Records that their signer may not write, by reason: wrong-key, not-its-own, bad-card, bad-envelope, ' +
      'unknown-name, wrong-kind, seq-ahead.',
    () => ({
      ...zeros(OBJECTIONS),
      ...driver.objections,
    }),
  );
}

function zeros(reasons: readonly string[]): Record<string, number> {
  return Object.fromEntries(reasons.map((reason) => [reason, 0]));
}

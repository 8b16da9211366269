/** Metrics of gossip, for nodes and agents. */
import type { Registry } from 'prom-client';
import { LiveMetrics } from '../../base/live-metrics.ts';
import type { MemberRole, MemberState } from '../../gossip/index.ts';
import type { AgentGate } from '../peers/agent-gate.ts';
import type { LinkPool } from '../peers/links.ts';
import type { GossipDriver } from './driver.ts';

const STATES: readonly MemberState[] = ['alive', 'suspect', 'dead', 'left'];
const ROLES: readonly MemberRole[] = ['voter', 'learner', 'agent'];

export interface GossipMetricsSources {
  readonly links: LinkPool;
  /** Set on a node with a replica. */
  readonly agents?: AgentGate;
}

/** Registers the metrics, named `kvorum_gossip_…`, and those of the links. */
export function registerGossipMetrics(
  registry: Registry,
  gossip: GossipDriver,
  { links, agents }: GossipMetricsSources,
): void {
  const metrics = new LiveMetrics(registry);
  metrics.gauges(
    'kvorum_gossip_members',
    'Members that gossip knows, with this node and recently removed ones, by state (alive, suspect, dead, ' +
      'left) and role (voter, learner, agent).',
    ['state', 'role'],
    (report) => {
      const counts = new Map<string, number>();
      for (const { state, role } of gossip.members()) {
        const key = `${state} ${role}`;
        counts.set(key, (counts.get(key) ?? 0) + 1);
      }
      // Every state has a series, because an alert on a missing series never fires.
      for (const state of STATES) {
        for (const role of ROLES) report({ state, role }, counts.get(`${state} ${role}`) ?? 0);
      }
    },
  );
  metrics.gauge('kvorum_gossip_health_score', 'How slow this node itself is, from 0 (best) to 7.', () => {
    return gossip.stats().health;
  });
  metrics.gauge('kvorum_gossip_incarnation', 'Incarnation of this node.', () => gossip.incarnation);
  metrics.gauge('kvorum_gossip_queue', 'Updates that wait to be passed on.', () => gossip.stats().queued);
  metrics.gauge('kvorum_links_on_demand', 'Connections opened only because a message was waiting.', () => links.size);

  metrics.total('kvorum_gossip_probes_total', 'Members pinged.', () => gossip.stats().probes);
  metrics.total(
    'kvorum_gossip_failed_probes_total',
    'Pings without any answer, direct or indirect.',
    () => gossip.stats().failedProbes,
  );
  metrics.total('kvorum_gossip_suspicions_total', 'Members that became suspect.', () => gossip.suspicions);
  metrics.total('kvorum_gossip_refutations_total', 'Suspicions of this node that it has refuted.', () => {
    return gossip.stats().refutations;
  });
  metrics.total(
    'kvorum_gossip_stalls_total',
    'Times that this process stood still for a second or more.',
    () => gossip.stats().stalls,
  );
  metrics.total('kvorum_gossip_lags_total', 'Times that this process was late.', () => gossip.lags);
  metrics.total('kvorum_gossip_verifications_total', 'Signatures verified.', () => gossip.stats().verifications);
  metrics.total('kvorum_gossip_unsent_total', 'Messages dropped: no connection, or a full queue.', () => gossip.unsent);
  if (agents !== undefined) {
    metrics.total(
      'kvorum_agent_frames_refused_total',
      'Raft frames from agents, which have no part in Raft.',
      () => agents.refused,
    );
  }
  metrics.totals(
    'kvorum_gossip_refused_total',
    'Messages and updates refused, by reason: malformed, overLimits, wrongCluster, badIdentity, badSignature, ' +
      'unknownSubject, unknownAuthor, tableFull, tooManyRelays, tooManySyncs.',
    ['reason'],
    (report) => {
      for (const [reason, count] of Object.entries(gossip.stats().refused)) report({ reason }, count);
    },
  );
}

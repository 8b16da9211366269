/** Registers the metrics of all parts of a member. */
import { registerGossipMetrics } from './gossip/metrics.ts';
import type { JoinedNode } from './joined-node.ts';
import { registerMetrics } from './metrics.ts';
import type { AgentGate } from './peers/agent-gate.ts';
import type { PeerRuntime } from './peers/peer-runtime.ts';
import { registerSecretUsers } from './peers/secret-users.ts';
import type { RemoteServer } from './remote/server.ts';
import type { Startup } from './startup/startup.ts';

export function registerMemberMetrics(
  joined: JoinedNode,
  runtime: PeerRuntime,
  startup: Startup,
  remote: RemoteServer,
  agents: AgentGate,
): void {
  const { store, transport, links } = runtime;
  const { backup, registry } = runtime.options;
  const secrets = (): readonly string[] => runtime.credentials.secrets;
  registerSecretUsers(registry, { secrets, transport, tokenUses: () => joined.services.access.tokenUses() });
  registerMetrics(registry, { ...joined, store, transport, remote, credentials: runtime.credentials, backup });
  registerGossipMetrics(registry, joined.discovery.gossip, { links, agents });
  joined.discovery.dht.register(registry);
  joined.health.register();
  startup.others.register(registry);
  joined.backups?.register(registry);
}

/**
 * Reports who uses which secret while a member has several. `kvorum doctor` names from this the
 * callers that the deletion of an old secret would lock out.
 */
import type { Registry } from 'prom-client';
import type { Transport } from '../../transport/types.ts';
import { secretFingerprint } from '../options/secrets.ts';
import { LiveMetrics } from '../../base/live-metrics.ts';
import { isAgent, isClient } from './hello-fields.ts';
import { wantsSecret } from './secret-updates.ts';

/** Limit on the series of one secret and kind. Clients choose their own names. */
const MAX_USERS = 100;

export interface SecretUsersOptions {
  /** Secrets that this node accepts. */
  readonly secrets: () => readonly string[];
  readonly transport: Pick<Transport, 'peersWithSecret'>;
  readonly tokenUses: () => readonly { readonly secret: string; readonly principal: string; readonly idleMs: number }[];
}

export function registerSecretUsers(registry: Registry, { secrets, transport, tokenUses }: SecretUsersOptions): void {
  new LiveMetrics(registry).gauges(
    'kvorum_secret_idle_seconds',
    'While the secret is changed: time since each secret was last used, by kind: principal, client, node (always 0).',
    ['fingerprint', 'kind', 'name'],
    (report) => {
      const accepted = secrets();
      if (accepted.length < 2) return;
      const uses = tokenUses().toSorted((one, other) => one.idleMs - other.idleMs);
      for (const secret of accepted) {
        const fingerprint = secretFingerprint(secret);
        // Tells a node without users from a node of a version that does not report them.
        report({ fingerprint, kind: 'node', name: '' }, 0);
        for (const { principal, idleMs } of uses.filter((use) => use.secret === secret).slice(0, MAX_USERS)) {
          report({ fingerprint, kind: 'principal', name: principal }, Math.max(0, idleMs) / 1000);
        }
        // Members report their own secrets, and send each new one to the agents that ask for it.
        const clients = transport
          .peersWithSecret(secret)
          .filter(({ hello }) => isClient(hello) || (isAgent(hello) && !wantsSecret(hello)));
        for (const name of [...new Set(clients.map((client) => client.name))].slice(0, MAX_USERS)) {
          report({ fingerprint, kind: 'client', name }, 0);
        }
      }
    },
  );
}

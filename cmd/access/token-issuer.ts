/** TokenIssuer makes access tokens on this machine with the cluster secret, as members do. */
import { KvorumError } from '../../src/errors.ts';
import { parsePolicy, PRINCIPAL_NAME } from '../../src/machine/access/policy.ts';
import { checkSecrets, secretsIn } from '../../src/node/options/secrets.ts';
import {
  DEFAULT_TOKEN_TTL_MS,
  newAccessToken,
  type NewAccessToken,
} from '../../src/transport/handshake/access-token.ts';
import { call, jsonOf, type Answer } from '../requests/client.ts';
import { readSecret } from '../commands/secret.ts';
import { connectionOf, type CLIENT_OPTIONS } from '../requests/connection.ts';
import { UsageError } from '../exit.ts';
import type { Values } from '../parsing/options.ts';

/** Lifetime of a token for one request. It covers the attempts at all endpoints. */
const REQUEST_TOKEN_TTL_MS = 300_000;

type ClientValues = Values<typeof CLIENT_OPTIONS>;

interface Cluster {
  readonly id: string;
  /** Time at which tokens begin. They expire by the clock of the cluster. */
  readonly nowMs: number;
}

export class TokenIssuer {
  readonly #file: string;
  readonly #secret: string;
  readonly #cluster: Cluster;

  private constructor(file: string, secret: string, cluster: Cluster) {
    this.#file = file;
    this.#secret = secret;
    this.#cluster = cluster;
  }

  /** `cluster`: id of the cluster, or the nodes to ask for it. */
  static async open(file: string, cluster: string | ClientValues): Promise<TokenIssuer> {
    const text = readSecret(file, {});
    checkSecrets(text);
    const [secret = ''] = [text].flat().flatMap(secretsIn);
    const found = typeof cluster === 'string' ? { id: cluster, nowMs: Date.now() } : await readCluster(cluster);
    return new TokenIssuer(file, secret, found);
  }

  issue(name: string, ttlMs = DEFAULT_TOKEN_TTL_MS): NewAccessToken {
    if (!PRINCIPAL_NAME.test(name)) throw new UsageError(`${JSON.stringify(name)} is no name of a principal`);
    const { id, nowMs } = this.#cluster;
    return newAccessToken(this.#secret, { clusterId: id, name, expiresMs: nowMs + ttlMs }, ttlMs);
  }

  /**
   * Sends a new policy with the token of one of its admins. The present policy must have this admin
   * too, so the admins are tried in turn.
   */
  async asAdmin<T>(policy: unknown, send: (token: string) => Promise<T>): Promise<T> {
    const { principals } = parsePolicy(policy);
    const admins = Object.keys(principals).filter((name) => principals[name]?.roles?.includes('admin'));
    if (admins.length === 0) {
      throw new UsageError('--secret-file needs an admin in the policy: add "root": { "roles": ["admin"] }');
    }
    for (const name of admins) {
      try {
        return await send(this.issue(name, REQUEST_TOKEN_TTL_MS).token);
      } catch (error) {
        if (!KvorumError.is(error)) throw error;
        const { permission, principal } = error.details;
        const lacksRole = error.code === 'ERR_FORBIDDEN' && permission === 'admin';
        // Without a policy, a node takes the bearer of a wrong token for an anonymous caller.
        if (error.code === 'ERR_UNAUTHENTICATED' || (lacksRole && principal !== name)) {
          const message = `the cluster has refused the token: check that ${this.#file} has its secret`;
          throw new KvorumError('ERR_UNAUTHENTICATED', message, { cause: error });
        }
        if (!lacksRole) throw error;
      }
    }
    const message = `the present policy gives the role admin to none of ${admins.join(', ')}: keep one of its admins`;
    throw new KvorumError('ERR_FORBIDDEN', message);
  }
}

/** Asks a node for the id and the time of its cluster. It answers without a leader, too. */
async function readCluster(values: ClientValues): Promise<Cluster> {
  try {
    return await askForCluster(values);
  } catch (error) {
    if (!KvorumError.is(error)) throw error;
    const advice = 'the token needs the id of the cluster: pass it as --cluster';
    throw new KvorumError(error.code, `${error.message}; ${advice}`, { cause: error });
  }
}

/**
 * Asks without a token first. The operator's token may be the one that is to be replaced: expired,
 * or in a file that the shell has just emptied for the new one.
 */
async function askForCluster(values: ClientValues): Promise<Cluster> {
  const request = { method: 'GET', path: '/v1/cluster' } as const;
  try {
    return clusterIn(
      await call({ ...connectionOf({ ...values, httpTokenFile: undefined }), token: undefined }, request),
    );
  } catch (error) {
    if (!KvorumError.is(error, 'ERR_UNAUTHENTICATED')) throw error;
    // A member without an HTTP token names both in its refusal.
    const { tokenIssuer: id, nowMs } = error.details;
    if (typeof id === 'string' && typeof nowMs === 'number') return { id, nowMs };
    return clusterIn(await call(connectionOf(values), request));
  }
}

function clusterIn(answer: Answer): Cluster {
  const { clusterId, lineId } = jsonOf(answer) as { readonly clusterId: string; readonly lineId?: string };
  return { id: lineId ?? clusterId, nowMs: Date.parse(answer.headers.get('date') ?? '') || Date.now() };
}
